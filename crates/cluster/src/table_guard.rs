//! Protects the cluster table against deletion from the bucket, for example by a lifecycle rule.
//!
//! The newest version is not rewritten while nothing changes, so it can become arbitrarily old.
//! Running nodes therefore check that their version exists, and upload it again if it does not.
//! Without the table, a new process would found a second cluster. If the bucket has had a cluster
//! before, the process therefore waits until a node restores the table or an operator deletes the
//! marker. No timeout would be safe, because all nodes may be stopped.

use std::time::Duration;

use tokio::time::Instant;
use varve_model::{Error, ErrorKind};
use varve_wire::v1::ClusterProblem;

use crate::Table;
use crate::control::RoundError;
use crate::member::Member;
use crate::problems::problem;
use crate::upgrade::UNSUPPORTED_FORMAT;

/// Interval between the checks of the controller, and of a node that has no controller.
const CONTROLLER_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between the checks of all other nodes.
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which the controller rewrites the marker that shows that the bucket has a cluster.
const MARK_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a restored table is reported as a problem.
const REPORT_FOR: Duration = Duration::from_secs(3600);

/// The times of the guard's last actions.
#[derive(Default)]
pub(crate) struct TableGuard {
    checked_at: Option<Instant>,
    marked_at: Option<Instant>,
    restored_at: Option<Instant>,
    /// Whether the bucket has been seen with tenant data.
    has_had_data: bool,
    /// Whether the last check found neither the table nor any tenant data in such a bucket.
    is_emptied: bool,
}

impl Member {
    /// Checks that the bucket has `table` or a later version, if a check is due, and restores
    /// `table` otherwise. Returns whether a later version was adopted.
    pub(crate) async fn guard_table(&self, table: &Table) -> Result<bool, RoundError> {
        let (is_due, must_mark) = {
            let state = self.state.lock();
            let is_controller = state.reports.is_some();
            let interval = match is_controller || state.alone {
                true => CONTROLLER_CHECK_INTERVAL,
                false => NODE_CHECK_INTERVAL,
            };
            let is_older = |at: Option<Instant>, age| at.is_none_or(|at| at.elapsed() >= age);
            (
                is_older(state.guard.checked_at, interval),
                is_controller && is_older(state.guard.marked_at, MARK_INTERVAL),
            )
        };
        if !is_due && !must_mark {
            return Ok(false);
        }
        let has_had_data = self.state.lock().guard.has_had_data;
        let stored = match self.store.version(table.version).await {
            Ok(Some(same)) => Some(same),
            Ok(None) => self.store.newest().await?,
            // This node has decoded the same version, so an unsupported format is also damage.
            Err(error) if [ErrorKind::Corrupt, UNSUPPORTED_FORMAT].contains(&error.kind) => {
                self.store.repair(table).await?;
                self.note_restored(table);
                return Ok(false);
            }
            Err(error) => return Err(error.into()),
        };
        self.state.lock().guard.checked_at = Some(Instant::now());
        match stored {
            // `adopt` refuses the table of another cluster.
            Some(other) if other.cluster != table.cluster || other.version > table.version => {
                self.adopt(other).await?;
                return Ok(true);
            }
            Some(same) if same.version == table.version => {}
            // A directory that was unmounted must stay empty, so that a restart refuses it.
            None if has_had_data && self.store.is_blank().await? => {
                self.state.lock().guard.is_emptied = true;
                return Ok(false);
            }
            _ => self.restore_table(table).await?,
        }
        self.state.lock().guard.is_emptied = false;
        if must_mark {
            self.store.mark().await?;
            let has_had_data = has_had_data || !self.store.is_blank().await?;
            let guard = &mut self.state.lock().guard;
            (guard.marked_at, guard.has_had_data) = (Some(Instant::now()), has_had_data);
        }
        Ok(false)
    }

    async fn restore_table(&self, table: &Table) -> Result<(), Error> {
        if self.store.publish(table).await? {
            self.note_restored(table);
        }
        Ok(())
    }

    fn note_restored(&self, table: &Table) {
        tracing::error!(
            version = table.version,
            "restored the cluster table, which was missing from the bucket or damaged"
        );
        let mut state = self.state.lock();
        (state.guard.restored_at, state.guard.marked_at) = (Some(Instant::now()), None);
    }

    /// Returns whether this process may found a cluster in a bucket that has no table.
    pub(crate) async fn may_found_cluster(&self) -> Result<bool, Error> {
        if !self.store.is_marked().await? {
            return Ok(true);
        }
        let reason = "the bucket has had a cluster, but its table is missing; waiting for an \
                      existing node to restore the table, or for the deletion of \
                      __varve/has-cluster from the bucket";
        let remedy = "start a node of the cluster, or if none of its data directories will be used \
                      with this bucket again, delete __varve/has-cluster to found a new cluster";
        self.wait_for(reason.to_owned(), remedy.to_owned());
        Ok(false)
    }

    /// Returns the problem to report if the table is missing, or was recently restored by this node.
    pub(crate) fn missing_table_problem(&self) -> Option<ClusterProblem> {
        let guard = &self.state.lock().guard;
        if guard.is_emptied {
            return Some(problem(
                "the bucket is empty, although it has held this cluster's data",
                "queries miss all shipped samples",
                "mount the bucket's directory again, or stop all nodes and restore the bucket from a backup",
            ));
        }
        guard.restored_at.filter(|at| at.elapsed() < REPORT_FOR).map(|_| {
            problem(
                "the cluster table was missing from the bucket or damaged in the last hour, and was restored",
                "whatever deleted the table may also delete blocks and catalogs",
                "remove every lifecycle rule that expires current objects in this bucket",
            )
        })
    }
}
