//! Raises the cluster format after an upgrade, and keeps older builds away from newer data.
//!
//! A raise and a rollback of one node both create a table version, so only one of them can win
//! (rules T-10 and T-11 in `docs/formats/cluster.md`).

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use varve_model::{Error, ErrorKind, format};
use varve_wire::status::status;

use crate::control::RoundError;
use crate::member::{Member, REPORT_INTERVAL};
use crate::reports::{Report, Reports};
use crate::{ClusterError, Table, TableError, TableStore};

/// The kind of error for a table whose format this process must not use. A retry cannot succeed.
pub(crate) const UNSUPPORTED_FORMAT: ErrorKind = ErrorKind::Execution;
/// The reason why a process that is older than the previous minor release is refused.
pub(crate) const BUILD_TOO_OLD: &str = "its release of varve is too old to run in one cluster with \
    this release; upgrade by one minor release at a time, or stop all nodes and start them with the \
    new build";
/// Timeout for identifying the build of a reporting process. It must leave time for the response to
/// the report, because the link to the process may be broken.
const BUILD_CHECK_TIMEOUT: Duration = Duration::from_millis(250);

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

    /// Refuses a reporting process that is older than the previous minor release, and lists it as
    /// stopped in the cluster status.
    pub(crate) async fn check_build(
        &self,
        table: &Table,
        report: &Report,
        can_serve: bool,
    ) -> Result<(), Status> {
        let supported = report.info.format;
        // `cluster.max_format` may have lowered the format. Release 0.1.0 never sets `can_serve`.
        let may_be_first_release = supported < format::PREVIOUS_RELEASE && !can_serve;
        let is_too_old = supported < format::OLDEST
            || (may_be_first_release && self.is_first_release(report).await);
        if !is_too_old {
            return Ok(());
        }
        if let Some(node) = table.node_of(&report.info.data_dir_id) {
            self.state.lock().failures.insert(node.number, BUILD_TOO_OLD.to_owned());
        }
        Err(status(UNSUPPORTED_FORMAT, format!("this process is refused: {BUILD_TOO_OLD}")))
    }

    /// Returns whether the process that has sent `report` responds like release 0.1.0.
    async fn is_first_release(&self, report: &Report) -> bool {
        let hello = timeout(BUILD_CHECK_TIMEOUT, self.peers.hello(&report.info.address)).await;
        let Ok(Ok(hello)) = hello else { return false };
        hello.process == report.process && !hello.tolerates_floor_gaps
    }
}
