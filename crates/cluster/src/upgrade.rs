//! Raises the cluster format after an upgrade, and keeps older builds away from newer data.
//!
//! A raise and a rollback of one node both create a table version, so only one of them can win
//! (rules T-10 and T-11 in `docs/formats/cluster.md`).

use tokio::time::{Instant, sleep};
use varve_model::{Error, ErrorKind, format};

use crate::control::RoundError;
use crate::member::{Member, REPORT_INTERVAL};
use crate::peers::with_timeout;
use crate::reports::Reports;
use crate::{Cluster, ClusterError, Table, TableError, TableStore};

/// The kind of error for a table whose format this process must not use. A retry cannot succeed.
pub(crate) const UNSUPPORTED_FORMAT: ErrorKind = ErrorKind::Execution;

/// Returns the format of the version after `table`. The format rises only if every node is up and
/// has `table`, so that each data directory records the node's consent.
pub(crate) fn next_format(table: &Table, reports: &Reports, now: Instant) -> u32 {
    let accepted = table.nodes.iter().map(|node| {
        let report = reports.of(&node.info.data_dir_id, now);
        let report = report.filter(|report| report.version >= table.version);
        report.map_or(0, |report| report.info.format.min(node.info.format))
    });
    table.format.max(accepted.min().unwrap_or(0))
}

/// Checks that a node whose newest format is `max_format` may use `table`.
pub(crate) fn check_max_format(table: &Table, max_format: u32) -> Result<(), String> {
    match table.format {
        found if found > format::supported() => Err(TableError::TooNew(found).to_string()),
        found if found > max_format => Err(format!(
            "the cluster already has format {found}, but cluster.max_format is {max_format}: raise \
             or remove the setting, because the cluster format cannot be lowered"
        )),
        _ => Ok(()),
    }
}

/// Makes a process that is not a node write the format of the cluster table in `store`.
///
/// Without a readable table, the process keeps the oldest format, which every node can read. Returns
/// whether the bucket is known to have no table.
///
/// # Errors
/// Fails if this build does not support the cluster's format.
pub async fn activate_stored_format(store: &(dyn TableStore + 'static)) -> Result<bool, Error> {
    match store.newest().await {
        Ok(Some(table)) => format::activate(table.format),
        Err(error) if error.kind == UNSUPPORTED_FORMAT => return Err(error),
        Ok(None) => return Ok(true),
        Err(_) => {}
    }
    Ok(false)
}

impl Member {
    /// Records this node's format in the bucket if the `saved` table lists a newer one for the node.
    /// Waits for as long as the bucket is unavailable.
    ///
    /// # Errors
    /// Fails if the cluster format was raised in the meantime. The data directory may then hold
    /// data that this build would mistake for corruption.
    pub(crate) async fn record_rollback(&self, saved: &Table) -> Result<(), ClusterError> {
        let (id, own) = (&self.info.data_dir_id, self.info.format);
        if saved.node_of(id).is_none_or(|node| node.info.format <= own) {
            return Ok(());
        }
        // Publish a version even if the entry is unchanged, which outdates all earlier reports.
        let lower_format = |table: &mut Table| {
            let node = table.nodes.iter_mut().find(|node| node.info.data_dir_id == *id);
            Ok(node.map(|node| node.info.format = own).is_some())
        };
        loop {
            let attempt = async {
                self.check_bucket(saved).await?;
                self.change(lower_format).await.map_err(RoundError::from)
            };
            match attempt.await {
                Ok(()) => return Ok(()),
                Err(RoundError::Fatal(error)) => return Err(error),
                Err(RoundError::Bucket(error)) => self.wait_for_bucket(&error),
            }
            sleep(REPORT_INTERVAL).await;
        }
    }
}

impl Cluster {
    /// Returns whether every other node responds and tolerates the deletion of old floor objects
    /// from catalogs. Release 0.1.0 does not.
    pub async fn tolerates_floor_gaps(&self) -> bool {
        let Some(table) = self.0.table() else { return false };
        for node in &table.nodes {
            if node.info.data_dir_id == self.0.info.data_dir_id {
                continue;
            }
            let hello = with_timeout(self.0.peers.hello(&node.info.address)).await;
            let is_tolerant = hello.is_ok_and(|hello| {
                hello.data_dir_id == node.info.data_dir_id && hello.tolerates_floor_gaps
            });
            if !is_tolerant {
                return false;
            }
        }
        true
    }
}
