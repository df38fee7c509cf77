//! The `Bucket` client: reads, writes, listings and deletes, with metrics, timeouts and retries.
//!
//! The client uses only features that behave the same on S3, Azure, GCS, a local directory and
//! memory. It therefore does not use conditional updates or reads of an object's last N bytes
//! (which Azure lacks), and does not rely on the order of listings. File uploads are in
//! `upload.rs`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use object_store::{Attributes, ObjectStoreExt, PutMode, PutOptions, PutPayload};
use object_store::{Error as StoreError, GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore};
use prometheus::Registry;
use tokio::sync::Mutex;
use varve_disk::Disk;
use varve_runtime::trace::Span;
use xxhash_rust::xxh3::xxh3_64;

use crate::health::Health;
use crate::hedge::Hedger;
use crate::local::LocalStore;
use crate::metrics::Metrics;
use crate::open::{StorePair, is_remote, open};
use crate::paths::ObjectPath;
use crate::retry::within;
use crate::suitability::{CREATE_PROBE_AGE, DELETE_PROBE_AGE, Suitability};
use crate::{BucketConfig, BucketError, Result, storage_class};

/// Maximum duration of one attempt to list a directory, in addition to `bucket.client.timeout`.
const LIST_DIR_TIMEOUT: Duration = Duration::from_secs(60);
/// The first-byte timeout is at least this multiple of the usual latency.
const FIRST_BYTE_FACTOR: u32 = 4;

/// The outcome of [`Bucket::put_if_absent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutOutcome {
    /// The object did not exist and was created with the given bytes.
    Created,
    /// The object already existed and was not changed.
    Exists,
}

/// Metadata of an object, as returned by a listing or [`Bucket::head`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The object's path.
    pub path: ObjectPath,
    /// Size in bytes.
    pub size: u64,
    /// Last modification time according to the store's clock, in milliseconds since the epoch.
    pub modified_ms: i64,
    /// A hash of the entity tag, which changes with the content, or 0 if the store has no tags.
    pub tag: u64,
}

/// The result of a non-recursive listing.
#[derive(Clone, Debug, Default)]
pub struct DirListing {
    /// The objects directly in the directory, sorted by path.
    pub objects: Vec<ObjectInfo>,
    /// Names (last path segments) of the subdirectories, sorted. Some servers still list a
    /// subdirectory for a while after its last object was deleted.
    pub dirs: Vec<String>,
}

/// A handle to a bucket. Clones share the connection pool and the metrics.
#[derive(Clone)]
pub struct Bucket(pub(crate) Arc<Inner>);

#[derive(Clone)]
pub(crate) struct Inner {
    pub(crate) plain: Arc<dyn ObjectStore>,
    pub(crate) retrying: Arc<dyn ObjectStore>,
    pub(crate) config: BucketConfig,
    pub(crate) metrics: Metrics,
    pub(crate) health: Arc<Health>,
    pub(crate) url: String,
    /// `None` for a local directory, memory and wrapped stores.
    pub(crate) remote: Option<Arc<Remote>>,
    /// Whether the modification times of objects come from a clock outside this process.
    pub(crate) has_clock: bool,
    /// Number of missing periods that were recorded through this handle.
    pub(crate) recorded_missing: Arc<AtomicU64>,
}

/// The state that only a bucket on a server needs.
pub(crate) struct Remote {
    hedger: Hedger,
    pub(crate) suitability: Suitability,
    /// The number of the last intent, if the process is the single writer.
    intents: Mutex<u64>,
}

impl Remote {
    pub(crate) fn new(config: &BucketConfig) -> Self {
        let hedger = Hedger::new(config.max_hedged_percent);
        Self { hedger, suitability: Suitability::default(), intents: Mutex::default() }
    }
}

impl Bucket {
    /// Opens the bucket at `url`, which has one of these forms:
    ///
    /// - `file:///path` or a plain path. The directory is created if missing, and every write is
    ///   synced together with its directory.
    /// - `memory://name`, shared by name within the process.
    /// - `s3://bucket/prefix`, `az://container/prefix` or `gs://bucket/prefix`.
    ///
    /// Makes no request to a remote store. A local directory is scanned for files left by crashed
    /// uploads.
    pub fn open(url: &str, config: &BucketConfig, registry: &Registry) -> Result<Self> {
        Self::open_with(url, config, Metrics::new(registry))
    }

    /// Opens a bucket like [`Bucket::open`], but records into existing metrics.
    pub fn open_with(url: &str, config: &BucketConfig, metrics: Metrics) -> Result<Self> {
        let StorePair { plain, retrying } = open(url, config)?;
        let (config, url) = (config.clone(), url.to_owned());
        let remote = is_remote(&url).then(|| Arc::new(Remote::new(&config)));
        let health = Arc::default();
        let has_clock = !url.starts_with("memory://");
        Ok(Self(Arc::new(Inner {
            plain,
            retrying,
            config,
            metrics,
            health,
            url,
            remote,
            has_clock,
            recorded_missing: Arc::default(),
        })))
    }

    /// Opens a directory on `disk` as a bucket, like [`Bucket::open`] with a path. Performs
    /// blocking I/O.
    pub fn in_dir(
        disk: Arc<dyn Disk>,
        dir: &std::path::Path,
        config: &BucketConfig,
        metrics: Metrics,
    ) -> Result<Self> {
        let store = LocalStore::open(disk, dir).map_err(|error| BucketError::Config {
            url: dir.display().to_string(),
            detail: format!("failed to open directory: {error}"),
        })?;
        Ok(Self::from_store(Arc::new(store), config, metrics))
    }

    /// Wraps an arbitrary object store, for tests and tools.
    pub fn from_store(
        store: Arc<dyn ObjectStore>,
        config: &BucketConfig,
        metrics: Metrics,
    ) -> Self {
        let (plain, retrying, config) = (store.clone(), store, config.clone());
        let url = plain.to_string();
        let health = Arc::default();
        let (remote, has_clock) = (None, false);
        Self(Arc::new(Inner {
            plain,
            retrying,
            config,
            metrics,
            health,
            url,
            remote,
            has_clock,
            recorded_missing: Arc::default(),
        }))
    }

    /// Returns the URL that the bucket was opened with.
    pub fn url(&self) -> &str {
        &self.0.url
    }

    /// Returns whether `bucket.client.single_writer` is set.
    pub fn is_single_writer(&self) -> bool {
        self.0.config.single_writer
    }

    /// Returns the bucket's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Reads a whole object. Fails with `TooLarge` if it is larger than `limit` bytes.
    pub fn get<'a>(&'a self, path: &'a ObjectPath, limit: u64) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let result = self.read("get", path, (GetOptions::new(), limit), |got| async move {
                let size = got.meta.size;
                if size > limit { Ok(Err(size)) } else { got.bytes().await.map(Ok) }
            });
            let path = path.to_string();
            match result.await? {
                Err(size) => Err(BucketError::TooLarge { path, size, limit }),
                Ok(bytes) => {
                    self.record_bytes("get", bytes.len() as u64);
                    Ok(bytes)
                }
            }
        })
    }

    /// Reads exactly the bytes in `range`. Fails if the range extends beyond the end of the object.
    /// An empty range makes no request.
    pub fn get_range<'a>(
        &'a self,
        path: &'a ObjectPath,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let want = range.end.saturating_sub(range.start);
            if want == 0 {
                return Ok(Bytes::new());
            }
            let options = GetOptions::new().with_range(Some(GetRange::Bounded(range.clone())));
            let bytes = self.read("get_range", path, (options, want), GetResult::bytes);
            let bytes = match bytes.await {
                // Stores have no distinct error for a range that starts beyond the end of the object.
                Err(BucketError::Store { .. })
                    if self.ends_at_or_before(path, range.start).await =>
                {
                    Bytes::new()
                }
                bytes => bytes?,
            };
            self.record_bytes("get_range", bytes.len() as u64);
            if bytes.len() as u64 != want {
                return Err(BucketError::Length {
                    path: path.to_string(),
                    start: range.start,
                    end: range.end,
                    got: bytes.len() as u64,
                });
            }
            Ok(bytes)
        })
    }

    /// Returns whether the object is known to end at or before `offset`. Does not retry.
    async fn ends_at_or_before(&self, path: &ObjectPath, offset: u64) -> bool {
        let head = tokio::time::timeout(Duration::from_secs(2), self.0.plain.head(path.inner()));
        matches!(head.await, Ok(Ok(meta)) if meta.size <= offset)
    }

    /// Returns the size and modification time of an object.
    pub fn head<'a>(&'a self, path: &'a ObjectPath) -> BoxFuture<'a, Result<ObjectInfo>> {
        Box::pin(async move {
            let options = GetOptions::new().with_head(true);
            let meta = self.read("head", path, (options, 0), |got| async { Ok(got.meta) }).await?;
            Ok(ObjectInfo { path: path.clone(), ..info(meta) })
        })
    }

    /// Runs a read of at most `bytes` bytes, whose response `receive` consumes. Reads from a server
    /// are hedged, and are retried early if their response does not begin.
    async fn read<T, Fut: Future<Output = object_store::Result<T>>>(
        &self,
        operation: &'static str,
        path: &ObjectPath,
        (options, bytes): (GetOptions, u64),
        receive: impl Fn(GetResult) -> Fut,
    ) -> Result<T> {
        let Inner { plain, config, metrics, remote, .. } = &*self.0;
        let (options, receive) = (&options, &receive);
        let request = move |first_byte| async move {
            let got = within(first_byte, plain.get_opts(path.inner(), options.clone())).await?;
            if !options.head {
                Span::current()
                    .set_number("varve.bytes", got.range.end.saturating_sub(got.range.start));
            }
            receive(got).await
        };
        let attempt = |number: u32| async move {
            let Some(Remote { hedger, .. }) = remote.as_deref() else {
                return request(config.timeout(0)).await;
            };
            let base = config.first_byte_timeout.0.max(hedger.usual_latency() * FIRST_BYTE_FACTOR);
            let first_byte = match number > config.max_retries {
                true => config.timeout(0),
                false => base.saturating_mul(1 << (number - 1).min(16)).min(config.timeout(0)),
            };
            // Without a range, `bytes` is only a limit, and most objects are far smaller.
            let expected = if options.range.is_some() { bytes } else { 0 };
            hedger.run(expected, &metrics.hedged, || request(first_byte)).await
        };
        self.run(operation, path, config.timeout(bytes), attempt).await
    }

    /// Writes an object, replacing any existing one. The object is durable on success. After an
    /// error, it may or may not have been written.
    pub async fn put(&self, path: &ObjectPath, bytes: Bytes) -> Result<()> {
        self.put_with(path, bytes, Attributes::new()).await
    }

    /// Writes an object like [`Bucket::put`], in the storage class of block files.
    pub(crate) async fn put_in_class(&self, path: &ObjectPath, bytes: Bytes) -> Result<()> {
        self.put_with(path, bytes, storage_class::attributes(&self.0.config)).await
    }

    fn put_with<'a>(
        &'a self,
        path: &'a ObjectPath,
        bytes: Bytes,
        attributes: Attributes,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let store = &self.0.plain;
            let size = bytes.len() as u64;
            self.run("put", path, self.0.config.timeout(size), |_| {
                let options = PutOptions::from(attributes.clone());
                store.put_opts(path.inner(), PutPayload::from_bytes(bytes.clone()), options)
            })
            .await?;
            self.record_bytes("put", size);
            Ok(())
        })
    }

    /// Creates an object unless it already exists. After an error, the object may or may not have
    /// been created.
    ///
    /// Exactly one of several concurrent callers gets `Created`, provided that `bytes` is unique to
    /// each caller. If a response is lost and the retry finds an existing object, this method
    /// compares the object with `bytes` to determine whether its own earlier attempt created it.
    ///
    /// The first call checks the store. Fails with `Unsuitable` while the store has a defect.
    pub fn put_if_absent<'a>(
        &'a self,
        path: &'a ObjectPath,
        bytes: Bytes,
    ) -> BoxFuture<'a, Result<PutOutcome>> {
        Box::pin(async move {
            self.check_once().await?;
            self.require_recent_probe(CREATE_PROBE_AGE).await?;
            if let Some(remote) = self.0.remote.as_ref().filter(|_| self.0.config.single_writer) {
                return self.create_as_single_writer(path, bytes, &remote.intents).await;
            }
            let outcome = self.create(path, bytes.clone()).await?;
            if outcome == PutOutcome::Created {
                self.read_back(path, &bytes);
            }
            Ok(outcome)
        })
    }

    /// Sends a conditional create, without regard to whether the store honors the condition.
    pub(crate) async fn create(&self, path: &ObjectPath, bytes: Bytes) -> Result<PutOutcome> {
        let store = &self.0.plain;
        let size = bytes.len() as u64;
        let result = self.run("create", path, self.0.config.timeout(size), |_| {
            let options = PutOptions::from(PutMode::Create);
            store.put_opts(path.inner(), PutPayload::from_bytes(bytes.clone()), options)
        });
        let attempts = match result.await {
            Ok(_) => {
                self.record_bytes("create", size);
                return Ok(PutOutcome::Created);
            }
            Err(BucketError::Store {
                cause: StoreError::AlreadyExists { .. } | StoreError::Precondition { .. },
                attempts,
                ..
            }) => attempts,
            Err(error) => return Err(error),
        };
        if attempts == 1 {
            return Ok(PutOutcome::Exists);
        }
        // An earlier attempt failed with an unknown outcome, so the object may be ours.
        match self.get(path, size).await {
            Ok(found) if found == bytes => Ok(PutOutcome::Created),
            Ok(_) | Err(BucketError::TooLarge { .. }) => Ok(PutOutcome::Exists),
            Err(error) => Err(error),
        }
    }

    /// Deletes an object. Succeeds if the object does not exist.
    ///
    /// Fails with `Unsuitable` while the store has a defect. A commit may then have been overwritten,
    /// so an object that seems unreferenced may still be needed.
    pub fn delete<'a>(&'a self, path: &'a ObjectPath) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.require_recent_probe(DELETE_PROBE_AGE).await?;
            self.delete_unchecked(path).await
        })
    }

    /// Deletes an object like [`Bucket::delete`], even if the store is unsuitable for catalogs.
    pub async fn delete_unchecked(&self, path: &ObjectPath) -> Result<()> {
        let store = &self.0.plain;
        let delete = |_| async {
            match store.delete(path.inner()).await {
                // Garage reports a missing key inside a successful `DeleteObjects` response. The
                // client has no error variant for that.
                Err(error @ StoreError::Generic { .. })
                    if error.to_string().contains("NoSuchKey") =>
                {
                    Ok(())
                }
                result => result,
            }
        };
        match self.run("delete", path, self.0.config.timeout(0), delete).await {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }

    /// Lists all objects under a directory recursively, sorted by path. The timeout applies to each
    /// page of the listing.
    pub fn list<'a>(&'a self, dir: &'a ObjectPath) -> BoxFuture<'a, Result<Vec<ObjectInfo>>> {
        Box::pin(async move {
            let prefix = (!dir.as_str().is_empty()).then(|| dir.inner());
            let attempt = |_| async {
                let (mut listing, mut objects) = (self.0.retrying.list(prefix), Vec::new());
                while let Some(meta) = within(self.0.config.timeout(0), listing.try_next()).await? {
                    objects.push(info(meta));
                }
                Ok(objects)
            };
            self.run("list", dir, Duration::MAX, attempt).await.map(sorted)
        })
    }

    /// Lists the objects and subdirectories directly in a directory, fetching all pages.
    pub async fn list_dir(&self, dir: &ObjectPath) -> Result<DirListing> {
        self.list_dir_within(dir, self.0.config.timeout(0) + LIST_DIR_TIMEOUT).await
    }

    /// Lists a directory like [`Bucket::list_dir`], with `timeout` for each attempt.
    pub(crate) fn list_dir_within<'a>(
        &'a self,
        dir: &'a ObjectPath,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<DirListing>> {
        Box::pin(async move {
            let store = &self.0.retrying;
            let prefix = (!dir.as_str().is_empty()).then(|| dir.inner());
            let result =
                self.run("list", dir, timeout, |_| store.list_with_delimiter(prefix)).await?;
            let name = |p: object_store::path::Path| ObjectPath::listed(p).file_name().to_owned();
            let dirs: BTreeSet<String> = result.common_prefixes.into_iter().map(name).collect();
            let objects = sorted(result.objects.into_iter().map(info).collect());
            Ok(DirListing { objects, dirs: dirs.into_iter().collect() })
        })
    }

    pub(crate) fn record_bytes(&self, operation: &'static str, bytes: u64) {
        self.0.metrics.bytes.with_label_values(&[operation]).inc_by(bytes);
    }
}

/// Sorts a listing and removes duplicates. Some servers do not list in byte order, and may repeat
/// a key on the next page.
fn sorted(mut objects: Vec<ObjectInfo>) -> Vec<ObjectInfo> {
    objects.sort_by(|a, b| a.path.cmp(&b.path));
    objects.dedup_by(|a, b| a.path == b.path);
    objects
}

fn info(meta: ObjectMeta) -> ObjectInfo {
    ObjectInfo {
        path: ObjectPath::listed(meta.location),
        size: meta.size,
        modified_ms: meta.last_modified.timestamp_millis(),
        tag: meta.e_tag.map_or(0, |tag| xxh3_64(tag.trim_matches('"').as_bytes())),
    }
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Bucket").field(&self.0.url).finish()
    }
}
