//! Tracks a lower bound on the timestamps of each node's unshipped samples. When a node is
//! forgotten, the bound is the start of the recorded data loss.
//!
//! The controller knows the bounds from the nodes' reports. Each ingester also keeps its own bound
//! in the bucket, for the case that no node survives.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use varve_model::{Error, ErrorKind};

use crate::member::{Member, REPORT_INTERVAL, State, bucket_poll_delay};
use crate::reports::oldest_since;
use crate::table::Node;
use crate::{ClusterError, Table, TableStore};

/// The start of the object name of a record. The ID of the data directory follows.
pub(crate) const RECORD_PREFIX: &str = "unshipped-";
/// Minimum interval between two records that only raise the bound, in milliseconds.
const MIN_RAISE_INTERVAL_MS: i64 = 60_000;
/// How long after a recorded shutdown the controller may still have seen the node, without that
/// being evidence of a restart, in milliseconds.
const SHUTDOWN_SLACK_MS: i64 = 10_000;

/// An ingester's record of its unshipped samples in the bucket.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct UnshippedRecord {
    written_ms: i64,
    /// Start of the oldest window with unshipped samples, in milliseconds since the epoch.
    oldest_ms: Option<i64>,
    /// Whether the process has stopped with no unshipped samples.
    stopped_empty: bool,
    /// The last known bound, if `oldest_ms` is `i64::MIN` because some replicas are not open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_bound_ms: Option<i64>,
}

impl UnshippedRecord {
    fn bound(&self) -> i64 {
        oldest_since(self.oldest_ms, self.written_ms)
    }

    /// Returns the last known bound, or `i64::MIN` if there is none. Unlike the current bound, it
    /// does not cover the late samples that have arrived since.
    pub(crate) fn last_bound(&self) -> i64 {
        self.last_bound_ms.unwrap_or_else(|| self.bound())
    }

    /// Returns the time up to which the node has shipped all samples at `now_ms`, if it is known. A
    /// running node may have just accepted samples that the record does not cover yet.
    pub(crate) fn shipped_until(&self, now_ms: i64) -> Option<i64> {
        let bound = if self.stopped_empty { now_ms } else { oldest_since(self.oldest_ms, now_ms) };
        (bound > i64::MIN).then_some(bound)
    }

    /// Lowers `bound`, which was known at `known_ms`, if this record is newer and has older samples.
    pub(crate) fn lower(&self, bound: i64, known_ms: i64) -> i64 {
        // `i64::MIN` means that some replicas were not open yet. `bound` already covers them.
        let oldest = self.oldest_ms.filter(|ms| *ms > i64::MIN && self.written_ms > known_ms);
        oldest.map_or(bound, |oldest| oldest.min(bound))
    }

    /// Returns whether `self` should replace the record `published`. `highest_ms` is the highest
    /// bound since that record, which the lease or the controller may have received.
    fn supersedes(&self, published: &Self, highest_ms: i64) -> bool {
        self.oldest_ms.is_some_and(|oldest| oldest < highest_ms)
            || (self.oldest_ms != published.oldest_ms
                && self.written_ms >= published.written_ms + MIN_RAISE_INTERVAL_MS)
    }
}

fn record_name(data_dir_id: &str) -> String {
    format!("{RECORD_PREFIX}{data_dir_id}")
}

impl Member {
    /// Keeps this ingester's record in the bucket up to date for as long as the process runs. The
    /// record changes about once every two hours, unless old samples are written.
    pub(crate) async fn publish_unshipped(&self) -> ClusterError {
        self.revoke_clean_shutdown().await;
        let mut published: Option<UnshippedRecord> = None;
        let mut highest_ms = i64::MIN;
        loop {
            sleep(REPORT_INTERVAL).await;
            let is_member = || self.table().is_some_and(|table| self.number(&table).is_some());
            let report = self.replica_report.get().filter(|_| self.is_ingester() && is_member());
            let Some(oldest_ms) = report.map(|report| report().oldest_ms) else { continue };
            let record = UnshippedRecord {
                written_ms: self.clock.now_ms(),
                oldest_ms,
                stopped_empty: false,
                last_bound_ms: None,
            };
            highest_ms = highest_ms.max(record.bound());
            let is_due = published.is_none_or(|last| record.supersedes(&last, highest_ms));
            let is_verified = self.state.lock().bucket_checked;
            if !is_verified || !is_due {
                continue;
            }
            match self.write_record(record).await {
                Ok(()) => (published, highest_ms) = (Some(record), record.bound()),
                Err(_) => sleep(bucket_poll_delay()).await,
            }
        }
    }

    /// Records in the bucket that this ingester has no unshipped samples, and whether it has stopped.
    pub(crate) async fn publish_stopped_empty(&self, stopped_empty: bool) -> Result<(), Error> {
        let written_ms = self.clock.now_ms();
        self.write_record(UnshippedRecord {
            written_ms,
            oldest_ms: None,
            stopped_empty,
            last_bound_ms: None,
        })
        .await
    }

    /// Returns the last known bound in this node's record, if the bucket has a valid record.
    pub(crate) async fn recorded_bound(&self) -> Result<Option<i64>, Error> {
        let record = read_record_of(&*self.store, &self.info.data_dir_id).await?;
        Ok(record.map(|record| record.last_bound()))
    }

    async fn write_record(&self, mut record: UnshippedRecord) -> Result<(), Error> {
        if record.bound() == i64::MIN {
            record.last_bound_ms = self.recorded_bound().await?;
        }
        let bytes = serde_json::to_vec(&record);
        let bytes = bytes.map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))?;
        self.store.write_note(&record_name(&self.info.data_dir_id), bytes.into()).await
    }

    /// Returns a lower bound on the timestamps of the unshipped samples of a node that is down:
    /// `None` if it has none, and `i64::MIN` if it is unknown. Also returns the last known bound.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub(crate) async fn oldest_unshipped(&self, node: &Node) -> Result<(Option<i64>, i64), Error> {
        let record = read_record(&*self.store, node).await?;
        let status = self.status().await.nodes.into_iter().find(|other| other.node == node.number);
        let (reported, last_seen_ms) =
            status.map_or((i64::MIN, 0), |s| (s.oldest_ms, s.down_since_ms));
        // Release 0.1.0 accepts writes even if it cannot revoke the record of its shutdown.
        let has_restarted =
            |record: UnshippedRecord| last_seen_ms > record.written_ms + SHUTDOWN_SLACK_MS;
        let oldest = match (record, reported) {
            (Some(record), _) if record.stopped_empty && !has_restarted(record) => None,
            (Some(record), i64::MIN) => Some(record.bound()),
            // The node may have accepted late samples while it could not reach the controller.
            (Some(record), reported) if last_seen_ms > 0 => {
                Some(record.lower(reported, last_seen_ms))
            }
            (_, reported) => Some(reported),
        };
        Ok((oldest, record.map_or(i64::MIN, |record| record.last_bound())))
    }

    /// Updates the lower bounds on unshipped sample timestamps for the controller and for the nodes
    /// that are down. The bounds are sent to every reporting node, because a future controller may
    /// never receive a report from these nodes.
    pub(crate) fn update_oldest_unshipped(&self, table: &Table, own: u64) {
        let (now, now_ms) = (Instant::now(), self.clock.now_ms());
        let replica_report =
            self.replica_report.get().and_then(|replica_report| replica_report().oldest_ms);
        let mut state = self.state.lock();
        let State { reports: Some(reports), oldest, .. } = &mut *state else { return };
        let mut bounds = HashMap::from([(own, oldest_since(replica_report, now_ms))]);
        let is_down = |id: &str| reports.of(id, now).is_none();
        let others = table.nodes.iter().filter(|node| node.number != own);
        for node in others.filter(|node| is_down(&node.info.data_dir_id)) {
            let before = oldest.get(&node.number).copied();
            let known = match reports.oldest(&node.info.data_dir_id, now, now_ms) {
                i64::MIN => before.unwrap_or(i64::MIN),
                reported => reported,
            };
            bounds.insert(node.number, known);
        }
        *oldest = bounds;
    }
}

/// Returns a node's record, or `None` if it is missing or damaged.
///
/// # Errors
/// Fails if the bucket is unavailable.
pub(crate) async fn read_record(
    store: &(dyn TableStore + 'static),
    node: &Node,
) -> Result<Option<UnshippedRecord>, Error> {
    read_record_of(store, &node.info.data_dir_id).await
}

async fn read_record_of(
    store: &(dyn TableStore + 'static),
    data_dir_id: &str,
) -> Result<Option<UnshippedRecord>, Error> {
    let record = store.note(&record_name(data_dir_id)).await?;
    Ok(record.and_then(|record| serde_json::from_slice(&record).ok()))
}
