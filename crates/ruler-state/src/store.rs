//! The interface of the store, and its background tasks.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join, join3};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use varve_bucket::Bucket;
use varve_cluster::{MajorityView, MajorityViewFn};
use varve_disk::Disk;
use varve_runtime::Clock;

use crate::bucket::BucketCopy;
use crate::local::LocalCopy;
use crate::objects::{MAX_OBJECT_BYTES, Objects};
use crate::peers::{Peers, Replication};

/// Maximum time for which [`StateStore::flush`] waits for the bucket.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The dependencies of a [`StateStore`].
pub struct Deps {
    /// The bucket that stores the objects.
    pub bucket: Bucket,
    /// The disk and the directory for the local copy, or `None` on a node without the ruler role.
    pub directory: Option<(Arc<dyn Disk>, PathBuf)>,
    /// The nodes with the ruler role.
    pub rulers: MajorityViewFn,
    /// The client for the other rulers.
    pub peers: Arc<dyn Peers>,
    /// The source of version numbers.
    pub clock: Arc<dyn Clock>,
}

/// The time at which a change is written to the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Upload {
    /// As soon as possible.
    Now,
    /// Within five minutes, and at shutdown. For objects that change all the time.
    Periodically,
    /// Never. For copies of data that the bucket has elsewhere.
    Never,
}

/// This process's replica of the state of all rulers.
pub struct StateStore {
    pub(crate) deps: Deps,
    pub(crate) objects: Mutex<Objects>,
    /// Whether a download has succeeded, or the disk or another ruler has provided any object.
    pub(crate) has_replica: AtomicBool,
    /// The first tenant with alerts that this process has seen.
    pub(crate) first_tenant: OnceLock<String>,
    pub(crate) local: LocalCopy,
    pub(crate) bucket: BucketCopy,
    pub(crate) replication: Replication,
}

#[derive(Serialize)]
struct Versioned<'a, T> {
    saved_ms: i64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
    #[serde(flatten)]
    value: Option<&'a T>,
}

impl StateStore {
    /// Creates an empty store. [`Self::refresh`] loads the objects.
    #[must_use]
    pub fn new(deps: Deps) -> Arc<Self> {
        Arc::new(Self {
            deps,
            objects: Mutex::default(),
            has_replica: AtomicBool::new(false),
            first_tenant: OnceLock::new(),
            local: LocalCopy::default(),
            bucket: BucketCopy::default(),
            replication: Replication::new(),
        })
    }

    /// Copies changes to the disk and the bucket, and from the other rulers. Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.load_local().await;
            join3(self.write_local_loop(), self.upload_loop(), self.replicate_loop()).await;
        })
    }

    /// Loads the newest versions from the disk, the other rulers and the bucket. Call this before
    /// taking over work.
    ///
    /// Skips a ruler or bucket that fails or does not respond within a few seconds. If this process
    /// has no other source, it waits up to 30 s for the bucket.
    pub fn refresh(self: &Arc<Self>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.load_local().await;
            join(self.replicate(), self.download()).await;
        })
    }

    /// Writes all changes to the disk and the bucket. Logs failures, and waits at most five seconds
    /// for the bucket.
    pub fn flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let upload = tokio::time::timeout(FLUSH_TIMEOUT, self.upload(Upload::Periodically));
            let (local, uploaded) = join(self.write_local(), upload).await;
            let uploaded =
                uploaded.unwrap_or_else(|_| Err("the bucket did not respond".to_owned()));
            for error in [local, uploaded].into_iter().filter_map(Result::err) {
                tracing::warn!(error, "failed to save the ruler state");
            }
        })
    }

    /// Returns the rulers as a majority of the cluster last confirmed them.
    pub fn rulers(&self) -> Option<MajorityView> {
        (self.deps.rulers)()
    }

    /// Returns the version of an object or of its deletion, which is about the time of the write in
    /// milliseconds since the epoch. Returns 0 for an unknown object.
    pub fn version(&self, name: &str) -> i64 {
        self.objects.lock().get(name).map_or(0, |object| object.version)
    }

    /// Returns the names and versions of all objects that are not deleted.
    pub fn list(&self) -> Vec<(String, i64)> {
        let objects = self.objects.lock();
        let live = objects.iter().filter(|(_, object)| !object.is_deleted);
        live.map(|(name, object)| (name.clone(), object.version)).collect()
    }

    /// Returns an object, or `None` if it is unknown, deleted or invalid. Logs invalid objects.
    pub fn get<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let object = self.objects.lock().get(name).filter(|object| !object.is_deleted)?.clone();
        serde_json::from_slice(&object.body)
            .inspect_err(
                |error| tracing::error!(name, %error, "failed to parse ruler state, ignoring it"),
            )
            .ok()
    }

    /// Replaces an object and returns its new version. The change is not durable on return.
    ///
    /// `name` consists of ASCII letters, digits and hyphens, followed by `.json`. `value` must
    /// serialize as a JSON object, to which the store adds its version as `saved_ms`. An object of
    /// more than 128 MiB is logged and not stored.
    pub fn put(&self, name: &str, value: &impl Serialize, upload: Upload) -> i64 {
        self.write(name, Some(value), upload)
    }

    /// Deletes an object. The change is not durable on return.
    pub fn delete(&self, name: &str) {
        self.write::<()>(name, None, Upload::Now);
    }

    /// Adds an object from the disk or from another ruler, unless a newer version is known.
    pub(crate) fn merge_replica(&self, name: &str, body: Bytes) {
        self.objects.lock().merge(name, body);
        self.has_replica.store(true, Ordering::Relaxed);
    }

    fn write<T: Serialize>(&self, name: &str, value: Option<&T>, upload: Upload) -> i64 {
        let known = self.version(name);
        let (version, deleted) = (self.deps.clock.now_ms().max(known + 1), value.is_none());
        let body = serde_json::to_vec(&Versioned { saved_ms: version, deleted, value });
        let body = body.map_err(|e| e.to_string()).and_then(|body| match body.len() as u64 {
            ..=MAX_OBJECT_BYTES => Ok(body),
            size => Err(format!("{size} bytes exceed the limit of {MAX_OBJECT_BYTES}")),
        });
        match body {
            Ok(body) => self.objects.lock().insert(name, version, deleted, Bytes::from(body)),
            Err(error) => {
                tracing::error!(name, error, "failed to save the ruler state");
                return known;
            }
        }
        self.bucket.schedule(name, upload);
        if upload != Upload::Periodically {
            self.local.changed.notify_one();
        }
        version
    }
}
