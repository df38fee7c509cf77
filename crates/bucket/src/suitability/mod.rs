//! Suspends conditional creates and deletions while the object store is unsuitable.
//!
//! A store can stop honoring create-if-absent at any time, for example when versioning is enabled.
//! The full check (`check.rs`) is too expensive to repeat often, so cheaper checks run first:
//!
//! - Before a create or a deletion, a *probe* tries to create an existing object.
//! - Shortly after a create, the object is read back, because a concurrent create may have won too.
//! - Every ten minutes, one process of the cluster runs a probe and one race.
//!
//! A process that finds a defect records it in a *marker* object, which suspends all other
//! processes. The marker is removed when the store passes several full checks in a row.

use std::time::Duration;

use futures::future::{BoxFuture, try_join};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_128;

use crate::paths::{self, ObjectPath};
use crate::{Bucket, BucketError, Defect, Result};

/// Maximum age of the last probe when a conditional create is sent.
pub(crate) const CREATE_PROBE_AGE: Duration = Duration::from_secs(1);
/// Maximum age of the last probe when a deletion is sent.
pub(crate) const DELETE_PROBE_AGE: Duration = Duration::from_secs(10);
/// How long a caller waits for a probe in flight before it sends its own.
const SHARED_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between a create and the read that detects whether the object was overwritten.
const READ_BACK_DELAY: Duration = Duration::from_secs(2);
/// Interval between reads of the marker while the store is suitable.
const MARKER_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between checks while the store is unsuitable, or after a check has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between the periodic checks of a cluster.
const PERIODIC_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Number of full checks that a suspected store must pass. MinIO with two pools passes a single
/// check about once in 30 attempts.
const THOROUGH_CHECKS: usize = 5;
/// Maximum size of the marker.
const MAX_MARKER_BYTES: u64 = 4096;

/// A process's knowledge of the defects of a remote store.
#[derive(Default)]
pub(crate) struct Suitability {
    /// The current defects that the configuration does not waive.
    defects: Mutex<Vec<Defect>>,
    /// Set when the process has completed its first full check.
    first_check: OnceCell<()>,
    /// The time at which the last probe completed.
    probed_at: Mutex<Option<Instant>>,
    /// Held during a probe, so that concurrent callers share it.
    probing: tokio::sync::Mutex<()>,
    /// Notified when a write seems to have been lost.
    lost_write: Notify,
}

impl Bucket {
    /// Returns the `Unsuitable` error if creates and deletions are suspended. Makes no request.
    pub fn suspension(&self) -> Option<BucketError> {
        let defects = self.suitability()?.defects.lock().clone();
        self.require_suitable(defects).err()
    }

    /// Makes [`Bucket::watch_suitability`] check the store, because a write seems to have been lost.
    pub fn suspect_lost_write(&self) {
        if let Some(state) = self.suitability() {
            state.lost_write.notify_one();
        }
    }

    /// Waits for the first full check of a remote store, and returns the `Unsuitable` error if the
    /// check found a defect. Keeps trying while the bucket is unreachable or read-only.
    pub async fn wait_for_first_check(&self) -> Option<BucketError> {
        while self.check_once().await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        self.suspension()
    }

    /// Keeps [`Bucket::suspension`] up to date. The periodic checks run only while `is_checker`
    /// returns `true`, which it should in one process per cluster. Returns only for a local store.
    pub fn watch_suitability(
        self,
        is_checker: Box<dyn Fn() -> bool + Send + Sync>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(state) = self.suitability() else { return };
            let (mut checked_at, mut is_suspected) = (Instant::now(), false);
            loop {
                if !is_suspected {
                    let is_suspended = self.suspension().is_some();
                    let interval = if is_suspended { RETRY_INTERVAL } else { MARKER_POLL_INTERVAL };
                    is_suspected = timeout(interval, state.lost_write.notified()).await.is_ok();
                }
                let is_suspended = self.suspension().is_some();
                let is_due = checked_at.elapsed() >= PERIODIC_CHECK_INTERVAL;
                // The end of a suspension must not depend on the checker alone.
                let result = if is_suspected || (is_suspended && (is_due || is_checker())) {
                    checked_at = Instant::now();
                    self.check_and_record(THOROUGH_CHECKS).await
                } else if is_due && is_checker() {
                    checked_at = Instant::now();
                    self.probe(true).await
                } else {
                    self.follow_marker().await
                };
                if let Err(error) = &result {
                    // The health probe reports an unavailable bucket.
                    tracing::debug!(%error, "failed to check the bucket");
                }
                if is_suspected {
                    // A process with read-only credentials can never complete a check.
                    is_suspected = result.is_err_and(|error| !error.is_denied());
                    // A restore loses the writes of all tenants, and one check covers them all.
                    sleep(RETRY_INTERVAL).await;
                }
            }
        })
    }

    /// Runs the first full check of a remote store, unless it has completed. Concurrent callers share
    /// the check, and it continues if they are canceled.
    pub(crate) async fn check_once(&self) -> Result<()> {
        let remote = self.0.remote.as_ref();
        let pending = remote.filter(|remote| !remote.suitability.first_check.initialized());
        let Some(remote) = pending.cloned() else { return Ok(()) };
        let bucket = self.clone();
        let check = tokio::spawn(async move {
            let first_check = &remote.suitability.first_check;
            first_check.get_or_try_init(|| bucket.check_and_record(1)).await.copied()
        });
        check.await.map_err(|error| BucketError::task_failed(&paths::checks(), error))?
    }

    /// Probes a remote store unless it is suspended or the last probe is younger than `max_age`.
    ///
    /// # Errors
    /// Returns `Unsuitable` if the store has a defect. Any other error is temporary.
    pub(crate) async fn require_recent_probe(&self, max_age: Duration) -> Result<()> {
        let Some(state) = self.suitability() else { return Ok(()) };
        let is_due = || state.probed_at.lock().is_none_or(|at| at.elapsed() >= max_age);
        if is_due() && self.suspension().is_none() {
            // One hanging request must not block all callers.
            let _shared = timeout(SHARED_PROBE_TIMEOUT, state.probing.lock()).await;
            if is_due() {
                self.probe(false).await?;
                *state.probed_at.lock() = Some(Instant::now());
            }
        }
        self.suspension().map_or(Ok(()), Err)
    }

    /// Verifies in the background that a new object of a remote store keeps its content.
    pub(crate) fn read_back(&self, path: &ObjectPath, content: &[u8]) {
        if !self.has_concurrent_remote_writers() {
            return;
        }
        let (bucket, path) = (self.clone(), path.clone());
        let (size, hash) = (content.len() as u64, xxh3_128(content));
        varve_runtime::spawn(async move {
            sleep(READ_BACK_DELAY).await;
            let is_overwritten = match bucket.get(&path, size).await {
                Ok(stored) => xxh3_128(&stored) != hash,
                Err(error) => matches!(error, BucketError::TooLarge { .. }),
            };
            if is_overwritten {
                tracing::warn!(%path, "an object was overwritten after its creation, checking the bucket");
                bucket.suspect_lost_write();
            }
        });
    }

    /// Returns whether Varve relies on a server to make concurrent creates atomic.
    pub fn has_concurrent_remote_writers(&self) -> bool {
        self.0.remote.is_some() && !self.is_single_writer()
    }

    fn suitability(&self) -> Option<&Suitability> {
        self.0.remote.as_ref().map(|remote| &remote.suitability)
    }

    /// Reads the marker and tries to create an existing object. Also runs one race if `races` is set.
    /// A probe never ends a suspension, because it cannot detect every defect.
    fn probe(&self, races: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.is_single_writer() {
                return Ok(());
            }
            let (recorded, found) =
                try_join(self.adopt_marker(), self.check_briefly(races)).await?;
            match found {
                Some(defect) if recorded.is_empty() => self.record(vec![defect]).await,
                _ => Ok(()),
            }
        })
    }

    /// Runs the full check until it finds a defect or has passed `checks` times, and updates the
    /// marker. A store that has a marker is always checked thoroughly.
    fn check_and_record(&self, checks: usize) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let recorded = self.adopt_marker().await?;
            let checks = if recorded.is_empty() { checks } else { THOROUGH_CHECKS };
            let mut defects = Vec::new();
            for _ in 0..checks {
                defects = self.without_waived(self.check().await?);
                if !defects.is_empty() {
                    break;
                }
            }
            if defects != recorded {
                return self.record(defects).await;
            }
            self.set_defects(defects);
            Ok(())
        })
    }

    /// Starts or ends the suspension according to the marker.
    async fn follow_marker(&self) -> Result<()> {
        // A suspension that starts during the read is newer than the response.
        let was_suspended = self.suspension().is_some();
        if self.adopt_marker().await?.is_empty() && was_suspended {
            self.set_defects(Vec::new());
        }
        Ok(())
    }

    /// Returns the recorded defects, and suspends this process if there are any. Names that only a
    /// newer version knows are ignored.
    async fn adopt_marker(&self) -> Result<Vec<Defect>> {
        let content = match self.get(&paths::unsuitable(), MAX_MARKER_BYTES).await {
            Err(error) if error.is_not_found() => return Ok(Vec::new()),
            content => content?,
        };
        let defects = String::from_utf8_lossy(&content).lines().filter_map(Defect::parse).collect();
        let defects = self.without_waived(defects);
        if !defects.is_empty() {
            self.set_defects(defects.clone());
        }
        Ok(defects)
    }

    /// Replaces the marker, or removes it if `defects` is empty.
    async fn record(&self, defects: Vec<Defect>) -> Result<()> {
        let path = paths::unsuitable();
        if defects.is_empty() {
            self.delete_unchecked(&path).await?;
            self.set_defects(defects);
            return Ok(());
        }
        let names: Vec<&str> = defects.iter().map(|defect| defect.name()).collect();
        let written = self.put(&path, names.join("\n").into()).await;
        self.set_defects(defects);
        // The missing marker would end the suspension, so a check must come first.
        written.inspect_err(|_| self.suspect_lost_write())
    }

    fn set_defects(&self, defects: Vec<Defect>) {
        let Some(state) = self.suitability() else { return };
        {
            let mut current = state.defects.lock();
            if *current == defects {
                return;
            }
            self.metrics().suitable.set(i64::from(defects.is_empty()));
            *current = defects;
        }
        match self.suspension() {
            Some(error) => tracing::error!(%error, "suspending commits and deletions"),
            None => tracing::info!(bucket = self.url(), "the bucket is suitable again"),
        }
    }
}

#[cfg(test)]
mod tests;
