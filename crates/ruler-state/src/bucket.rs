//! The copy of the objects in the bucket. Each process uploads its own changes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};
use varve_bucket::{ObjectInfo, paths};
use varve_model::Error;
use varve_runtime::Watchdog;

use crate::objects::MAX_OBJECT_BYTES;
use crate::{StateStore, Upload};

/// Interval between uploads of the objects that change all the time.
const PERIODIC_UPLOAD_INTERVAL: Duration = Duration::from_secs(300);
/// Interval between checks for pending uploads, and between attempts after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long uploads may fail before the task is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(1800);
/// Time for which a takeover waits for a download if the disk or another ruler has the state.
const DOWNLOAD_WAIT: Duration = Duration::from_secs(3);
/// Time for which a takeover waits for a download otherwise.
const FIRST_DOWNLOAD_WAIT: Duration = Duration::from_secs(30);
/// Maximum number of concurrent requests.
const CONCURRENCY: usize = 16;

#[derive(Default)]
pub(crate) struct BucketCopy {
    /// The objects that this process has changed and not uploaded yet.
    pending: Mutex<BTreeMap<String, Upload>>,
    changed: Notify,
    /// Serializes uploads, so that an older version cannot overtake a newer one.
    uploading: tokio::sync::Mutex<()>,
    /// The last download. The lock is held while a download is in progress.
    download: Arc<tokio::sync::Mutex<Download>>,
    /// The start of the download in progress.
    downloading_since: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Download {
    started_at: Option<Instant>,
    /// The modification time and size of each object that has been read.
    seen: HashMap<String, (i64, u64)>,
}

impl BucketCopy {
    pub(crate) fn schedule(&self, name: &str, upload: Upload) {
        if upload != Upload::Never {
            let mut pending = self.pending.lock();
            let scheduled = pending.entry(name.to_owned()).or_insert(upload);
            *scheduled = upload.min(*scheduled);
        }
        if upload == Upload::Now {
            self.changed.notify_one();
        }
    }
}

impl StateStore {
    pub(crate) async fn upload_loop(&self) {
        let watchdog = Watchdog::start("ruler_state_upload", RETRY_INTERVAL, LONGEST_ROUND);
        let mut all_uploaded_at = Instant::now();
        loop {
            let _ = timeout(RETRY_INTERVAL, self.bucket.changed.notified()).await;
            let is_periodic = all_uploaded_at.elapsed() >= PERIODIC_UPLOAD_INTERVAL;
            match self.upload(if is_periodic { Upload::Periodically } else { Upload::Now }).await {
                Ok(()) if is_periodic => all_uploaded_at = Instant::now(),
                Ok(()) => {}
                Err(error) => {
                    watchdog.failed(&error);
                    tracing::warn!(error, "failed to upload the ruler state, retrying");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    continue;
                }
            }
            watchdog.completed();
        }
    }

    /// Uploads the pending objects that are at least as urgent as `urgency`.
    pub(crate) async fn upload(&self, urgency: Upload) -> Result<(), String> {
        let _exclusive = self.bucket.uploading.lock().await;
        let mut due = self.bucket.pending.lock().clone();
        due.retain(|_, upload| *upload <= urgency);
        let uploads = stream::iter(due.into_keys()).map(|name| self.upload_object(name));
        uploads.buffer_unordered(CONCURRENCY).try_collect().await.map_err(|e| e.to_string())
    }

    async fn upload_object(&self, name: String) -> Result<(), Error> {
        let (object, path) = (self.objects.lock().get(&name).cloned(), paths::rules_state());
        let version = object.as_ref().map_or(0, |object| object.version);
        match object.filter(|object| !object.is_deleted) {
            Some(object) => self.deps.bucket.put(&path.join(&name), object.body).await?,
            None => self.deps.bucket.delete(&path.join(&name)).await?,
        }
        let mut pending = self.bucket.pending.lock();
        if self.version(&name) == version {
            pending.remove(&name);
        }
        Ok(())
    }

    /// Reads the objects that have changed in the bucket. Concurrent callers share one download,
    /// which continues in the background if it takes too long.
    pub(crate) async fn download(self: &Arc<Self>) {
        let requested_at = Instant::now();
        let since = self.bucket.downloading_since.lock().unwrap_or(requested_at);
        let download = async {
            let mut last = Arc::clone(&self.bucket.download).lock_owned().await;
            if last.started_at.is_some_and(|started_at| started_at > requested_at) {
                return;
            }
            last.started_at = Some(Instant::now());
            *self.bucket.downloading_since.lock() = last.started_at;
            let store = Arc::clone(self);
            let task = varve_runtime::spawn(async move {
                if let Err(error) = store.read_changes(&mut last.seen).await {
                    tracing::warn!(%error, "failed to download the ruler state, using the local copy");
                }
                *store.bucket.downloading_since.lock() = None;
            });
            let _ = task.await;
        };
        let mut download = std::pin::pin!(download);
        if timeout_at(since + DOWNLOAD_WAIT, &mut download).await.is_err()
            && !self.has_replica.load(Ordering::Relaxed)
        {
            let _ = timeout_at(since + FIRST_DOWNLOAD_WAIT, download).await;
        }
    }

    async fn read_changes(&self, seen: &mut HashMap<String, (i64, u64)>) -> Result<(), Error> {
        let listed = self.deps.bucket.list(&paths::rules_state()).await?;
        let stamp = |o: &ObjectInfo| (o.path.file_name().to_owned(), (o.modified_ms, o.size));
        let current: HashMap<_, _> = listed.iter().map(stamp).collect();
        seen.retain(|name, stamp| current.get(name) == Some(stamp));
        let mut changed = listed;
        changed.retain(|o| !seen.contains_key(o.path.file_name()) && o.size <= MAX_OBJECT_BYTES);
        let read = |object: ObjectInfo| async move {
            (self.deps.bucket.get(&object.path, MAX_OBJECT_BYTES).await, object)
        };
        let mut reads = stream::iter(changed).map(read).buffer_unordered(CONCURRENCY);
        while let Some((body, object)) = reads.next().await {
            match body {
                Ok(body) => self.objects.lock().merge(object.path.file_name(), body),
                Err(error) if error.is_not_found() => continue,
                Err(error) => return Err(error.into()),
            }
            seen.extend([stamp(&object)]);
        }
        self.has_replica.store(true, Ordering::Relaxed);
        Ok(())
    }
}
