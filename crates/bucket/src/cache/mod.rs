//! A read-through cache of block files in memory and on local disk.
//!
//! Files are divided into aligned pages. Files are immutable and block IDs are never reused, so a
//! cached page is never stale, even after a restart. Adjacent missing pages are fetched with one
//! request, and concurrent readers of a page share one fetch.
//!
//! Only the block reader knows a page's checksum. It discards the pages that fail verification, so
//! one damaged response is never served twice.

mod disk;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use foyer::{HybridCache, HybridCacheBuilder, Source};
use futures::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use varve_block::{BlockEntry, BlockError, BlockFiles};
use varve_model::TenantId;
use varve_runtime::config::ByteSize;

use crate::catalog::BlockKey;
use crate::files::BlockObjects;
use crate::paths::ObjectPath;
use crate::{Bucket, BucketError, Result};

/// Settings for the block file cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CacheConfig {
    /// Maximum memory for caching block files. Files are cached in pages of `page_size`.
    pub memory_size: ByteSize,
    /// Directory for pages that were evicted from memory. Defaults to `cache` in `data_dir`.
    pub disk_dir: Option<PathBuf>,
    /// Maximum disk space used for cached pages. 0 means 10% of the disk, up to 10 GiB.
    pub disk_size: ByteSize,
    /// Size of a cache page. Smaller pages fetch less unneeded data for scattered reads. Larger
    /// pages need fewer requests.
    pub page_size: ByteSize,
    /// Maximum amount of data fetched by one request. Larger reads are split into concurrent
    /// requests.
    pub max_fetch_size: ByteSize,
}

impl Default for CacheConfig {
    fn default() -> Self {
        Self {
            memory_size: ByteSize::memory_share(4),
            disk_dir: None,
            disk_size: ByteSize(0),
            page_size: ByteSize(64 << 10),
            max_fetch_size: ByteSize(4 << 20),
        }
    }
}

/// A block that could not be read even after its pages were fetched again.
pub type Suspect = (TenantId, BlockKey);

/// An in-flight fetch of a run of consecutive pages, which several readers can await.
type Fetch = Shared<BoxFuture<'static, Result<Bytes, Arc<BucketError>>>>;

/// The block file cache of a process. Clones share the same cache.
#[derive(Clone)]
pub struct FileCache(Arc<Inner>);

struct Inner {
    bucket: Bucket,
    config: CacheConfig,
    pages: HybridCache<String, Bytes>,
    /// The in-flight fetches, by page key. Each value holds the number of the first page that the
    /// fetch reads, and the fetch itself.
    fetching: Mutex<HashMap<String, (u64, Fetch)>>,
    suspects: OnceLock<mpsc::Sender<Suspect>>,
}

impl FileCache {
    /// Opens the cache, reusing any pages that a previous process left on disk.
    pub fn open(bucket: Bucket, config: CacheConfig) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let fail =
                |detail: String| BucketError::Config { url: "file cache".to_owned(), detail };
            if config.page_size.0 < 4096 || config.max_fetch_size.0 < config.page_size.0 {
                let (page, fetch) = (config.page_size.0, config.max_fetch_size.0);
                return Err(fail(format!(
                    "store_gateway.cache.page_size ({page}) must be at least 4KiB and at most \
                     store_gateway.cache.max_fetch_size ({fetch})"
                )));
            }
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
            let pages = built.map_err(|e| fail(e.to_string()))?;
            let (fetching, suspects) = Default::default();
            Ok(Self(Arc::new(Inner { bucket, config, pages, fetching, suspects })))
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

#[async_trait]
impl BlockFiles for CachedFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        let (path, size) = self.objects.find(file, &range)?;
        let read = self.cache.clone().read(path, size, range).await;
        read.map_err(|error| BlockError::read(file, error.kind(), error))
    }

    fn discard(&self, file: &str, range: Range<u64>) {
        let Ok((path, _)) = self.objects.find(file, &range) else { return };
        let page = self.cache.config.page_size.0;
        for number in range.start / page..range.end.div_ceil(page) {
            self.cache.pages.remove(&key(&path, number));
        }
    }

    fn report_damage(&self) {
        self.cache.suspects.get().iter().for_each(|s| drop(s.try_send(self.block.clone())));
    }
}

impl Inner {
    async fn read(
        self: Arc<Self>,
        path: ObjectPath,
        size: u64,
        range: Range<u64>,
    ) -> Result<Bytes, Arc<BucketError>> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let page = self.config.page_size.0;
        let page_range = range.start / page..range.end.div_ceil(page);
        let mut pages: BTreeMap<u64, Bytes> = BTreeMap::new();
        for number in page_range.clone() {
            if let Some(bytes) = self.cached(&path, number, size).await {
                pages.insert(number, bytes);
            }
        }
        let missing: Vec<u64> = page_range.clone().filter(|n| !pages.contains_key(n)).collect();
        let fetches = self.fetch(&path, size, &missing);
        let fetched = futures::future::join_all(fetches.iter().map(|(.., f)| f.clone())).await;
        for ((first, numbers, _), bytes) in fetches.iter().zip(fetched) {
            let bytes = bytes?;
            for number in numbers {
                pages.insert(*number, slice_of(&bytes, *first, *number, page));
            }
        }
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

    async fn cached(&self, path: &ObjectPath, number: u64, size: u64) -> Option<Bytes> {
        let entry = match self.pages.get(&key(path, number)).await {
            Ok(entry) => entry?,
            Err(error) => {
                tracing::debug!(%error, "failed to read page from the block file cache");
                return None;
            }
        };
        let start = number * self.config.page_size.0;
        let length = self.config.page_size.0.min(size - start);
        if entry.value().len() as u64 != length {
            return None;
        }
        let result = if entry.source() == Source::Disk { "disk" } else { "memory" };
        self.bucket.metrics().cache_pages.with_label_values(&[result]).inc();
        Some(entry.value().clone())
    }

    /// Starts or joins fetches that cover the `missing` pages. Returns each fetch with its first
    /// page number and the page numbers needed from it.
    fn fetch(
        self: &Arc<Self>,
        path: &ObjectPath,
        size: u64,
        missing: &[u64],
    ) -> Vec<(u64, Vec<u64>, Fetch)> {
        let max_pages = self.config.max_fetch_size.0 / self.config.page_size.0;
        let mut fetching = self.fetching.lock();
        let mut out: Vec<(u64, Vec<u64>, Fetch)> = Vec::new();
        let mut run: Option<Range<u64>> = None;
        let mut runs = Vec::new();
        for &number in missing {
            if let Some((first, fetch)) = fetching.get(&key(path, number)) {
                out.push((*first, vec![number], fetch.clone()));
                continue;
            }
            // The page may have been cached since the lookup.
            if let Some(page) = self.pages.memory().get(&key(path, number)) {
                let page = std::future::ready(Ok(page.value().clone())).boxed();
                out.push((number, vec![number], page.shared()));
                continue;
            }
            match &mut run {
                Some(r) if r.end == number && r.end - r.start < max_pages => r.end += 1,
                _ => runs.extend(run.replace(number..number + 1)),
            }
        }
        runs.extend(run);
        for run in runs {
            let fetch = self.start(path.clone(), size, run.clone());
            for number in run.clone() {
                fetching.insert(key(path, number), (run.start, fetch.clone()));
            }
            out.push((run.start, run.collect(), fetch));
        }
        out
    }

    /// Starts fetching a run of pages. The fetch runs in its own task, so that canceling one reader
    /// does not affect the others.
    fn start(self: &Arc<Self>, path: ObjectPath, size: u64, run: Range<u64>) -> Fetch {
        let (inner, object) = (self.clone(), path.clone());
        let task = tokio::spawn(async move {
            let page = inner.config.page_size.0;
            let range = run.start * page..(run.end * page).min(size);
            let metrics = inner.bucket.metrics();
            metrics.cache_pages.with_label_values(&["miss"]).inc_by(run.end - run.start);
            metrics.cache_fetched_bytes.inc_by(range.end - range.start);
            let result = inner.bucket.get_range(&path, range).await.map_err(Arc::new);
            if let Ok(bytes) = &result {
                for number in run.clone() {
                    // Copy the page, so that it does not keep the whole run's buffer alive.
                    let page_data = slice_of(bytes, run.start, number, page);
                    inner.pages.insert(key(&path, number), Bytes::copy_from_slice(&page_data));
                }
            }
            let mut fetching = inner.fetching.lock();
            for number in run {
                fetching.remove(&key(&path, number));
            }
            drop(fetching);
            result
        });
        let ended = move |error| Err(Arc::new(BucketError::task_failed(&object, error)));
        task.map(|result| result.unwrap_or_else(ended)).boxed().shared()
    }
}

/// Extracts page `number` from `run`, a buffer of consecutive pages that starts at page `first`.
fn slice_of(run: &Bytes, first: u64, number: u64, page: u64) -> Bytes {
    let start = ((number - first) * page) as usize;
    run.slice(start..(start + page as usize).min(run.len()))
}

fn key(path: &ObjectPath, number: u64) -> String {
    format!("{path}#{number}")
}

#[cfg(test)]
mod tests;
