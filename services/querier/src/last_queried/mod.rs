//! Tracks when each metric was last queried, across all queriers and their restarts.
//!
//! Each querier collects the selectors of its queries ([`recorder`]) and periodically writes them
//! to the bucket ([`store`]). A reader merges the tenant's [`SelectorLog`]s and matches them against
//! metric names. If the exact metrics of a selector are unknown, the selector counts for all
//! metrics, so that a metric in use never appears unused.

mod exports;
mod log;
mod pending_file;
mod recorder;
mod requests;
mod store;
mod terms;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use varve_bucket::Bucket;
use varve_model::{Error, ErrorKind, TenantId, format};
use varve_runtime::{Clock, ShutdownToken, spawn_blocking};
use varve_service::TenantRegistry;

pub use exports::record_export;
pub(crate) use log::{Selector, SelectorLog};
use recorder::Recorder;
use terms::Term;
pub(crate) use terms::{for_each_read, terms};

/// Interval between writes of new selectors to the bucket.
const FLUSH_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum interval between writes of the pending selectors to the local file.
const SAVE_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time that the last write may delay a shutdown.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The record of the selectors that queries have used.
pub(crate) struct LastQueried {
    bucket: Bucket,
    tenants: Arc<TenantRegistry>,
    pub(crate) clock: Arc<dyn Clock>,
    recorder: Mutex<Recorder>,
    /// The path of the [`pending_file`].
    file: PathBuf,
    /// Notified when the file is outdated.
    changed: Notify,
}

impl LastQueried {
    /// Creates the record, and reads the selectors that the previous process has left in `file`.
    pub(crate) fn new(
        (bucket, file): (Bucket, PathBuf),
        tenants: Arc<TenantRegistry>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let saved = pending_file::read(&file).inspect_err(|error| {
            let path = file.display();
            tracing::warn!(%path, %error, "failed to read queried selectors, some reads are unknown");
        });
        let recorder = Mutex::new(Recorder::new(clock.now_ms(), saved.ok()));
        Self { bucket, tenants, clock, recorder, file, changed: Notify::new() }
    }

    /// Records that `tenant` has used a selector, if the tenant exists. Other queriers see the record
    /// after the next flush.
    fn record(&self, tenant: &TenantId, terms: &[Term<'_>]) {
        let is_complete = format::active() >= format::COMPLETE_QUERY_RECORD;
        if self.tenants.exists(tenant)
            && self.recorder.lock().record(tenant, terms, self.clock.now_ms(), is_complete)
        {
            self.changed.notify_one();
        }
    }

    /// Encodes the tenant's selectors that this querier has not written to the bucket yet.
    pub(crate) fn encode_pending(&self, tenant: &TenantId) -> Result<Vec<u8>, Error> {
        let log = self.recorder.lock().pending(tenant);
        serde_json::to_vec(&log).map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))
    }

    /// Returns the tenant's selectors from all queriers.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub(crate) async fn read(&self, tenant: &TenantId) -> Result<SelectorLog, Error> {
        // A concurrent flush moves selectors from memory to the bucket, so memory is read first.
        let mut log = self.recorder.lock().pending(tenant);
        log.merge(store::read(&self.bucket, tenant).await?);
        Ok(log)
    }

    /// Writes new selectors to the local file at once, and to the bucket periodically and at shutdown.
    pub(crate) async fn run(&self, token: ShutdownToken) {
        let flush = async {
            let periodically = async {
                loop {
                    tokio::time::sleep(FLUSH_INTERVAL).await;
                    self.flush().await;
                }
            };
            tokio::select! {
                () = periodically => {}
                () = token.cancelled() => {}
            }
            let _ = tokio::time::timeout(SHUTDOWN_FLUSH_TIMEOUT, self.flush()).await;
        };
        let save = async {
            loop {
                self.changed.notified().await;
                self.save().await;
                tokio::time::sleep(SAVE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = flush => {}
            () = save => {}
        }
        // The shutdown may have interrupted an update.
        self.recorder.lock().invalidate_file();
        let _ = tokio::time::timeout(SHUTDOWN_FLUSH_TIMEOUT, self.save()).await;
    }

    /// Writes the pending selectors to the local file.
    async fn save(&self) {
        let (path, update) = (self.file.clone(), self.recorder.lock().take_update());
        // Other checks report a full or failing disk to the operator.
        if let Ok(Err(error)) = spawn_blocking(move || pending_file::write(&path, &update)).await {
            self.recorder.lock().invalidate_file();
            tracing::debug!(%error, "failed to save queried selectors in the data directory");
        }
    }

    /// Writes the pending selectors of all tenants. Selectors stay pending until they are durable.
    async fn flush(&self) {
        let tenants = self.recorder.lock().pending_tenants();
        for tenant in tenants {
            let log = self.recorder.lock().pending(&tenant);
            // The bucket's own health check reports an outage to the operator.
            if !self.tenants.deleted.is_purged(&tenant)
                && let Err(error) = store::append(&self.bucket, &tenant, &log).await
            {
                tracing::debug!(%tenant, %error, "failed to store queried selectors, retrying");
                continue;
            }
            self.recorder.lock().mark_stored(&tenant, &log);
            self.changed.notify_one();
            if let Err(error) = store::compact(&self.bucket, &tenant).await {
                tracing::debug!(%tenant, %error, "failed to merge stored selectors, retrying later");
            }
        }
    }
}

#[cfg(test)]
mod tests;
