//! Records in the bucket that an ingester has stopped with no unshipped samples, and revokes that
//! record after a restart.
//!
//! The record permits discarding the node's disk without reporting a loss. The ingester must
//! therefore accept no write while the record may exist. A file in the data directory shows the next
//! process whether it has a record to revoke, so all other restarts do not depend on the bucket.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use varve_model::{Error, ErrorKind};

use crate::Cluster;
use crate::member::{Member, REPORT_INTERVAL};

/// Interval between checks of whether the revocation can start.
const REVOCATION_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a write waits for the revocation.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(2);

impl Member {
    /// Records the clean shutdown in the data directory, and then in the bucket.
    pub(crate) async fn record_clean_shutdown(&self) -> Result<(), Error> {
        // A restart during an outage must not wait for a record that was never written.
        self.read_bucket().await?;
        let saved = self.data_dir.set_stopped_empty(true).await;
        saved.map_err(|error| Error::new(ErrorKind::Unavailable, error.to_string()))?;
        tokio::join!(self.publish_stopped_empty(true), self.release_lease()).0
    }

    /// Revokes the record of the previous process, if there is one. Waits for as long as the bucket
    /// is unavailable.
    pub(crate) async fn revoke_clean_shutdown(&self) {
        if !*self.has_shutdown_record.borrow() {
            return;
        }
        while !self.can_revoke() {
            sleep(REVOCATION_POLL_INTERVAL).await;
        }
        while self.publish_stopped_empty(false).await.is_err() {
            sleep(REPORT_INTERVAL).await;
        }
        self.has_shutdown_record.send_replace(false);
        if let Err(error) = self.data_dir.set_stopped_empty(false).await {
            // The next process repeats the revocation.
            tracing::warn!(%error, "failed to delete the record of the last shutdown from the data directory");
        }
    }

    /// Returns whether the bucket is verified, and the lease of a single node no longer records the
    /// shutdown.
    fn can_revoke(&self) -> bool {
        let state = self.state.lock();
        let has_lease = state.table.as_ref().is_none_or(|table| table.nodes.len() == 1);
        state.bucket_checked && (!has_lease || state.lease_renewed_at.is_some())
    }
}

impl Cluster {
    /// Returns whether the bucket no longer records that this node has stopped with no unshipped
    /// samples. An ingester must accept no write otherwise. Waits up to two seconds for the bucket.
    pub async fn is_shutdown_revoked(&self) -> bool {
        if !*self.0.has_shutdown_record.borrow() {
            return true;
        }
        let mut has_record = self.0.has_shutdown_record.subscribe();
        timeout(REVOCATION_TIMEOUT, has_record.wait_for(|has_record| !has_record)).await.is_ok()
    }
}
