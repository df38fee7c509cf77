//! The `Bucket` client: reads, writes, listings and deletes, with metrics, timeouts and retries.
//!
//! The client uses only features that behave the same on S3, Azure, GCS, a local directory and
//! memory. It therefore does not use conditional updates or reads of an object's last N bytes
//! (which Azure lacks), and does not rely on the order of listings. File uploads are in
//! `upload.rs`.

use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use object_store::{Error as StoreError, GetOptions, GetRange, ObjectMeta, ObjectStore};
use object_store::{ObjectStoreExt, PutMode, PutOptions, PutPayload};
use prometheus::Registry;
use varve_disk::Disk;
use varve_runtime::Backoff;

use crate::health::Health;
use crate::local::LocalStore;
use crate::metrics::Metrics;
use crate::open::{StorePair, open};
use crate::paths::ObjectPath;
use crate::{BucketConfig, BucketError, Result};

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
}

/// The result of a non-recursive listing.
#[derive(Clone, Debug, Default)]
pub struct DirListing {
    /// The objects directly in the directory, in no particular order.
    pub objects: Vec<ObjectInfo>,
    /// Names (last path segments) of the subdirectories, in no particular order.
    pub dirs: Vec<String>,
}

/// A handle to a bucket. Clones share the connection pool and the metrics.
#[derive(Clone)]
pub struct Bucket(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) plain: Arc<dyn ObjectStore>,
    pub(crate) retrying: Arc<dyn ObjectStore>,
    pub(crate) config: BucketConfig,
    pub(crate) metrics: Metrics,
    pub(crate) health: Arc<Health>,
    pub(crate) url: String,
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
        let health = Arc::default();
        Ok(Self(Arc::new(Inner { plain, retrying, config, metrics, health, url })))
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
        Self(Arc::new(Inner { plain, retrying, config, metrics, health, url }))
    }

    /// Returns the URL that the bucket was opened with.
    pub fn url(&self) -> &str {
        &self.0.url
    }

    /// Returns the bucket's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Reads a whole object. Fails with `TooLarge` if it is larger than `limit` bytes.
    pub async fn get(&self, path: &ObjectPath, limit: u64) -> Result<Bytes> {
        let store = &self.0.plain;
        // The object's size is unknown until the response starts. Wait for the response headers
        // with the base timeout, not with the longer timeout for an object of `limit` bytes.
        let response_timeout = self.0.config.timeout(0);
        let result = self.run("get", path, limit, || async {
            let request = store.get_opts(path.inner(), GetOptions::new());
            let got = match tokio::time::timeout(response_timeout, request).await {
                Ok(got) => got?,
                Err(e) => {
                    return Err(StoreError::Generic { store: "bucket", source: Box::new(e) });
                }
            };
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
    }

    /// Reads exactly the bytes in `range`. Fails if the range extends beyond the end of the object.
    /// An empty range makes no request.
    pub async fn get_range(&self, path: &ObjectPath, range: Range<u64>) -> Result<Bytes> {
        let want = range.end.saturating_sub(range.start);
        if want == 0 {
            return Ok(Bytes::new());
        }
        let store = &self.0.plain;
        let bytes = self.run("get_range", path, want, || async {
            let bounded = Some(GetRange::Bounded(range.clone()));
            let got = store.get_opts(path.inner(), GetOptions::new().with_range(bounded)).await?;
            got.bytes().await
        });
        let bytes = match bytes.await {
            // Stores have no distinct error for a range that starts beyond the end of the object.
            Err(BucketError::Store { .. }) if self.ends_at_or_before(path, range.start).await => {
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
    }

    /// Returns whether the object is known to end at or before `offset`. Does not retry.
    async fn ends_at_or_before(&self, path: &ObjectPath, offset: u64) -> bool {
        let head = tokio::time::timeout(Duration::from_secs(2), self.0.plain.head(path.inner()));
        matches!(head.await, Ok(Ok(meta)) if meta.size <= offset)
    }

    /// Returns the size and modification time of an object.
    pub async fn head(&self, path: &ObjectPath) -> Result<ObjectInfo> {
        let store = &self.0.plain;
        let meta = self.run("head", path, 0, || store.head(path.inner())).await?;
        Ok(ObjectInfo { path: path.clone(), ..info(meta) })
    }

    /// Writes an object, replacing any existing one. The object is durable on success. After an
    /// error, it may or may not have been written.
    pub async fn put(&self, path: &ObjectPath, bytes: Bytes) -> Result<()> {
        let store = &self.0.plain;
        let size = bytes.len() as u64;
        self.run("put", path, size, || {
            store.put(path.inner(), PutPayload::from_bytes(bytes.clone()))
        })
        .await?;
        self.record_bytes("put", size);
        Ok(())
    }

    /// Creates an object unless it already exists. After an error, the object may or may not have
    /// been created.
    ///
    /// Exactly one of several concurrent callers gets `Created`, provided that `bytes` is unique to
    /// each caller. If a response is lost and the retry finds an existing object, this method
    /// compares the object with `bytes` to determine whether its own earlier attempt created it.
    pub async fn put_if_absent(&self, path: &ObjectPath, bytes: Bytes) -> Result<PutOutcome> {
        let store = &self.0.plain;
        let size = bytes.len() as u64;
        let result = self.run("create", path, size, || {
            let options = PutOptions::from(PutMode::Create);
            store.put_opts(path.inner(), PutPayload::from_bytes(bytes.clone()), options)
        });
        let attempts = match result.await {
            Ok(_) => {
                self.record_bytes("create", size);
                return Ok(PutOutcome::Created);
            }
            Err(BucketError::Store {
                source: StoreError::AlreadyExists { .. } | StoreError::Precondition { .. },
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
    pub async fn delete(&self, path: &ObjectPath) -> Result<()> {
        let store = &self.0.plain;
        match self.run("delete", path, 0, || store.delete(path.inner())).await {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }

    /// Lists all objects under a directory recursively, in no particular order. The listing is
    /// paginated, so the stream can fail midway.
    pub fn list(&self, dir: &ObjectPath) -> BoxStream<'static, Result<ObjectInfo>> {
        self.0.metrics.operations.with_label_values(&["list"]).inc();
        let (metrics, path) = (self.0.metrics.clone(), dir.to_string());
        let prefix = (!dir.as_str().is_empty()).then(|| dir.inner());
        let listing = self.0.retrying.list(prefix);
        listing
            .map(move |item| {
                item.map(info).map_err(|source| {
                    let error = classify("list", path.clone(), source, 1);
                    metrics.errors.with_label_values(&["list", error.kind().as_str()]).inc();
                    error
                })
            })
            .boxed()
    }

    /// Lists the objects and subdirectories directly in a directory, fetching all pages.
    pub async fn list_dir(&self, dir: &ObjectPath) -> Result<DirListing> {
        let store = &self.0.retrying;
        let prefix = (!dir.as_str().is_empty()).then(|| dir.inner());
        // Allow a minute more than for a single request, because there may be many pages.
        let result = self.run("list", dir, 60 << 18, || store.list_with_delimiter(prefix));
        let result = result.await?;
        let name = |p: object_store::path::Path| ObjectPath::listed(p).file_name().to_owned();
        Ok(DirListing {
            objects: result.objects.into_iter().map(info).collect(),
            dirs: result.common_prefixes.into_iter().map(name).collect(),
        })
    }

    pub(crate) fn record_bytes(&self, operation: &'static str, bytes: u64) {
        self.0.metrics.bytes.with_label_values(&[operation]).inc_by(bytes);
    }

    /// Runs one operation with a timeout per attempt, retries transient failures and records
    /// metrics.
    pub(crate) async fn run<T, F, Fut>(
        &self,
        operation: &'static str,
        path: &ObjectPath,
        bytes: u64,
        attempt: F,
    ) -> Result<T>
    where
        F: Fn() -> Fut,
        Fut: Future<Output = object_store::Result<T>>,
    {
        let Inner { config, metrics, health, .. } = &*self.0;
        metrics.operations.with_label_values(&[operation]).inc();
        let _timer = metrics.seconds.with_label_values(&[operation]).start_timer();
        let timeout = config.timeout(bytes);
        let mut backoff = Backoff::new(config.min_backoff.0, config.max_backoff.0);
        let mut attempts = 0;
        loop {
            attempts += 1;
            let error = match tokio::time::timeout(timeout, attempt()).await {
                Ok(Ok(done)) => {
                    health.note(operation, None, &metrics.up);
                    return Ok(done);
                }
                Ok(Err(source)) => classify(operation, path.to_string(), source, attempts),
                Err(_) => BucketError::Timeout {
                    operation,
                    path: path.to_string(),
                    seconds: timeout.as_secs(),
                    attempts,
                },
            };
            if attempts > config.max_retries || !is_transient(&error) {
                metrics.errors.with_label_values(&[operation, error.kind().as_str()]).inc();
                health.note(operation, Some(&error), &metrics.up);
                return Err(error);
            }
            tracing::debug!(%error, "bucket operation failed, retrying");
            metrics.retries.with_label_values(&[operation]).inc();
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

/// Returns whether a retry of the same request may succeed.
fn is_transient(error: &BucketError) -> bool {
    match error {
        BucketError::Timeout { .. } => true,
        BucketError::Store { source, .. } => {
            matches!(source, StoreError::Generic { .. } | StoreError::JoinError { .. })
        }
        _ => false,
    }
}

fn classify(
    operation: &'static str,
    path: String,
    source: StoreError,
    attempts: u32,
) -> BucketError {
    match source {
        // For a write or a listing, "not found" means that the bucket itself is missing.
        StoreError::NotFound { .. }
            if !matches!(operation, "put" | "create" | "upload" | "list") =>
        {
            BucketError::NotFound { operation, path }
        }
        source => BucketError::Store { operation, path, source, attempts },
    }
}

fn info(meta: ObjectMeta) -> ObjectInfo {
    ObjectInfo {
        path: ObjectPath::listed(meta.location),
        size: meta.size,
        modified_ms: meta.last_modified.timestamp_millis(),
    }
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Bucket").field(&self.0.url).finish()
    }
}
