//! A read-through cache of block files in memory and on local disk.
//!
//! Files are divided into aligned pages. Files are immutable and block IDs are never reused, so a
//! cached page is never stale, even after a restart. `fetch.rs` reads the missing pages from the
//! bucket, and `warm_up.rs` loads footers before they are needed.
//!
//! Only the block reader knows a page's checksum. It discards the pages that fail verification, so
//! one damaged response is never served twice.

mod disk;
mod fetch;
mod warm_up;
mod wipe;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use foyer::{HybridCache, HybridCacheBuilder, Source};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use varve_block::{BlockEntry, BlockError, BlockFiles};
use varve_model::TenantId;
use varve_runtime::config::ByteSize;
use varve_runtime::memory::MemoryUse;
use varve_runtime::{FairSemaphore, Opaque};

use self::fetch::Fetch;
use crate::catalog::BlockKey;
use crate::files::BlockObjects;
use crate::paths::ObjectPath;
use crate::{Bucket, BucketError, Result};

/// Settings for the block file cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CacheConfig {
    /// Maximum memory for caching block files. Files are cached in pages of `page_size`.
    pub memory_size: ByteSize,
    /// Directory for footers and for pages that were evicted from memory. Defaults to `cache` in
    /// `data_dir`.
    pub disk_dir: Option<PathBuf>,
    /// Maximum disk space used for cached pages. 0 means 10% of the disk, up to 10 GiB.
    pub disk_size: ByteSize,
    /// Size of a cache page. Smaller pages fetch less unneeded data for scattered reads. Larger
    /// pages need fewer requests.
    #[serde(deserialize_with = "ByteSize::of_message")]
    pub page_size: ByteSize,
    /// Maximum amount of data fetched by one request. Larger reads are split into concurrent
    /// requests.
    #[serde(deserialize_with = "ByteSize::of_message")]
    pub max_fetch_size: ByteSize,
    /// Maximum number of concurrent requests for block files. Other requests are queued fairly per
    /// tenant. Each request may need its own connection.
    pub max_concurrent_fetches: usize,
}

impl Default for CacheConfig {
    fn default() -> Self {
        Self {
            memory_size: MemoryUse::FileCache.default_size(),
            disk_dir: None,
            disk_size: ByteSize(0),
            page_size: ByteSize(64 << 10),
            max_fetch_size: ByteSize(4 << 20),
            max_concurrent_fetches: 256,
        }
    }
}

impl CacheConfig {
    /// Validates the settings.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        let (page, fetch) = (self.page_size.0, self.max_fetch_size.0);
        if page < 4096 || fetch < page {
            return Err(format!(
                "store_gateway.cache.page_size ({page}) must be at least 4KiB and at most \
                 store_gateway.cache.max_fetch_size ({fetch})"
            ));
        }
        if self.max_concurrent_fetches == 0 {
            return Err("store_gateway.cache.max_concurrent_fetches must be at least 1".to_owned());
        }
        Ok(())
    }
}

/// A block that could not be read even after its pages were fetched again.
pub type Suspect = (TenantId, BlockKey);

/// The block file cache of a process. Clones share the same cache.
#[derive(Clone)]
pub struct FileCache(Arc<Inner>);

struct Inner {
    bucket: Bucket,
    config: CacheConfig,
    pages: Opaque<HybridCache<String, Bytes>>,
    /// The queued and in-flight fetches, by page key.
    fetching: Mutex<HashMap<String, Arc<Fetch>>>,
    /// The queue for requests to the bucket.
    requests: Arc<FairSemaphore>,
    suspects: OnceLock<mpsc::Sender<Suspect>>,
}

impl FileCache {
    /// Opens the cache, reusing any pages that a previous process left on disk.
    pub fn open(bucket: Bucket, config: CacheConfig) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let fail =
                |detail: String| BucketError::Config { url: "file cache".to_owned(), detail };
            config.validate().map_err(fail)?;
            let memory = HybridCacheBuilder::new()
                .with_name("varve-block-files")
                .memory(config.memory_size.as_usize())
                .with_weighter(|key: &String, page: &Bytes| key.len() + page.len())
                .storage();
            let built = match &config.disk_dir {
                None => memory.build().await,
                Some(dir) => {
                    let engine = disk::open(dir, config.disk_size.as_usize());
                    let engine = engine
                        .map_err(|e| fail(format!("failed to open {}: {e}", dir.display())))?;
                    memory.with_engine_config(engine).build().await
                }
            };
            let pages = Opaque::new(built.map_err(|e| fail(e.to_string()))?);
            let (fetching, suspects) = Default::default();
            // Each queued fetch has a reader, so the queue's length needs no limit.
            let requests = FairSemaphore::new(config.max_concurrent_fetches, usize::MAX);
            Ok(Self(Arc::new(Inner { bucket, config, pages, fetching, requests, suspects })))
        })
    }

    /// Returns a reader for the files of one block that reads through this cache.
    pub fn files(&self, tenant: &TenantId, entry: &BlockEntry) -> CachedFiles {
        let (objects, block) = (BlockObjects::new(tenant, entry), (tenant.clone(), entry.into()));
        CachedFiles { cache: self.0.clone(), objects, block }
    }

    /// Sends each block that readers fail to read to `suspects`, unless that channel is full. Only
    /// the first call has an effect.
    pub fn report_suspects(&self, suspects: mpsc::Sender<Suspect>) {
        let _ = self.0.suspects.set(suspects);
    }

    /// Flushes the in-memory pages to disk and closes the cache.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.0.pages.close().await {
                tracing::warn!(%error, "failed to close the block file cache");
            }
        })
    }
}

impl std::fmt::Debug for FileCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("FileCache").field(&self.0.config).finish()
    }
}

/// The files of one block, read through the cache.
#[derive(Clone)]
pub struct CachedFiles {
    cache: Arc<Inner>,
    objects: BlockObjects,
    block: Suspect,
}

impl CachedFiles {
    fn object(&self, file: &str, range: &Range<u64>) -> Result<Object<'_>, BlockError> {
        let (path, size) = self.objects.find(file, range)?;
        Ok(Object { tenant: &self.block.0, path, size })
    }
}

/// One file of a block.
struct Object<'a> {
    tenant: &'a TenantId,
    path: ObjectPath,
    size: u64,
}

#[async_trait]
impl BlockFiles for CachedFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        let read = self.cache.read(&self.object(file, &range)?, range).await;
        read.map_err(|error| BlockError::read(file, error.kind(), error))
    }

    async fn prefetch(&self, file: &str, range: Range<u64>) -> Result<(), BlockError> {
        let object = self.object(file, &range)?;
        let is_missing = |number: &u64| !self.cache.pages.contains(&key(&object.path, *number));
        let missing: Vec<u64> = self.cache.pages_of(&range).filter(is_missing).collect();
        let fetched = self.cache.fetch(&object, &missing).await;
        fetched.map(drop).map_err(|error| BlockError::read(file, error.kind(), error))
    }

    fn discard(&self, file: &str, range: Range<u64>) {
        let Ok((path, _)) = self.objects.find(file, &range) else { return };
        for number in self.cache.pages_of(&range) {
            let key = key(&path, number);
            self.cache.pages.remove(&key);
            // A page that is queued for the disk cannot be removed. An empty page hides it, and
            // counts as a miss.
            self.cache.pages.insert(key, Bytes::new());
        }
    }

    fn report_damage(&self) {
        self.cache.suspects.get().iter().for_each(|s| drop(s.try_send(self.block.clone())));
    }
}

impl Inner {
    async fn read(
        self: &Arc<Self>,
        object: &Object<'_>,
        range: Range<u64>,
    ) -> Result<Bytes, Arc<BucketError>> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let (page, page_range) = (self.config.page_size.0, self.pages_of(&range));
        let lookups = page_range.clone().map(|number| self.cached(object, number));
        let (mut pages, mut missing) = (BTreeMap::new(), Vec::new());
        for (number, cached) in page_range.clone().zip(join_all(lookups).await) {
            match cached {
                Some(bytes) => drop(pages.insert(number, bytes)),
                None => missing.push(number),
            }
        }
        pages.extend(self.fetch(object, &missing).await?);
        self.bucket.metrics().cache_memory_bytes.set(self.pages.memory().usage() as i64);
        let skip = (range.start - page_range.start * page) as usize;
        let length = (range.end - range.start) as usize;
        if pages.len() == 1
            && let Some(only) = pages.values().next()
        {
            return Ok(only.slice(skip..skip + length));
        }
        let mut all = BytesMut::with_capacity((pages.len() as u64 * page) as usize);
        pages.values().for_each(|bytes| all.extend_from_slice(bytes));
        Ok(all.freeze().slice(skip..skip + length))
    }

    /// Returns the numbers of the pages that hold `range`.
    fn pages_of(&self, range: &Range<u64>) -> Range<u64> {
        range.start / self.config.page_size.0..range.end.div_ceil(self.config.page_size.0)
    }

    /// Returns whether a cached page has the length that the size of its file implies.
    fn is_complete(&self, object: &Object<'_>, number: u64, page: &Bytes) -> bool {
        let size = self.config.page_size.0;
        page.len() as u64 == size.min(object.size - number * size)
    }

    async fn cached(&self, object: &Object<'_>, number: u64) -> Option<Bytes> {
        let entry = match self.pages.get(&key(&object.path, number)).await {
            Ok(entry) => entry?,
            Err(error) => {
                tracing::debug!(%error, "failed to read page from the block file cache");
                return None;
            }
        };
        if !self.is_complete(object, number, entry.value()) {
            return None;
        }
        let result = if entry.source() == Source::Disk { "disk" } else { "memory" };
        self.bucket.metrics().cache_pages.with_label_values(&[result]).inc();
        Some(entry.value().clone())
    }
}

fn key(path: &ObjectPath, number: u64) -> String {
    format!("{path}#{number}")
}

#[cfg(test)]
mod tests;
