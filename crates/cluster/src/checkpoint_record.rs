//! Keeps the checkpoints of all nodes in the bucket while a node misses them.
//!
//! A node that was down knows only old checkpoints, so it would confirm a data directory that was
//! restored from a later backup. The two nodes could then form a majority that lacks acknowledged
//! samples. A starting node therefore also compares its checkpoint with the record in the bucket.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use varve_model::{Error, ErrorKind};

use crate::checkpoint::{CHECKPOINT_INTERVAL, Checkpoints, merge_checkpoints};
use crate::member::Member;
use crate::{ClusterError, Table};

/// Object name of the record, which is stored next to the table versions.
pub(crate) const RECORD_OBJECT: &str = "checkpoints.json";
/// Maximum age of the last checkpoint of a node that keeps up, in milliseconds.
const MAX_CHECKPOINT_AGE_MS: i64 = 15_000;
/// How long a starting node waits for the record. Its reports pause in that time, so the timeout
/// must be shorter than the time after which a node counts as down.
const STARTUP_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The newest checkpoints that any controller has recorded.
#[derive(Serialize, Deserialize)]
struct CheckpointRecord {
    /// The ID of the cluster to which the node IDs belong.
    cluster: String,
    checkpoints: Checkpoints,
}

impl Member {
    /// Updates the record whenever it is needed, for as long as the process runs.
    pub(crate) async fn record_checkpoints(&self) -> ClusterError {
        loop {
            sleep(CHECKPOINT_INTERVAL).await;
            if let Some(table) = self.table().filter(|table| self.must_record_checkpoints(table))
                && let Err(error) = self.write_checkpoint_record(&table).await
            {
                tracing::debug!(%error, "failed to record the checkpoints in the bucket");
            }
        }
    }

    /// Returns the recorded checkpoint of `node` in milliseconds since the epoch, or 0 if there is
    /// none. Also returns 0 if the bucket is unavailable, because a node must be able to restart
    /// during an outage.
    pub(crate) async fn recorded_checkpoint(&self, table: &Table, node: u64) -> i64 {
        let read = timeout(STARTUP_READ_TIMEOUT, self.read_checkpoint_record(table)).await;
        let Ok(Ok(checkpoints)) = read else {
            tracing::warn!(
                "failed to read the checkpoints from the bucket, relying on another node to detect \
                 a restored data directory"
            );
            return 0;
        };
        checkpoints.get(&node).copied().unwrap_or(0)
    }

    /// Returns whether this node is the controller, and some node with replicas is down or fails to
    /// write checkpoints. Such a node does not save the checkpoints of its peers either.
    fn must_record_checkpoints(&self, table: &Table) -> bool {
        let (now, now_ms) = (Instant::now(), self.clock.now_ms());
        let state = self.state.lock();
        let Some(reports) = &state.reports else { return false };
        if !state.bucket_checked || table.nodes.len() == 1 {
            return false;
        }
        let hosts: BTreeSet<u64> =
            table.groups().flat_map(|(_, group)| group).map(|replica| replica.node).collect();
        hosts.into_iter().filter_map(|number| table.node(number)).any(|node| {
            reports.of(&node.info.data_dir_id, now).is_none_or(|report| {
                let written_ms = report.checkpoint_ms.saturating_sub(report.clock_offset_ms);
                now_ms.saturating_sub(written_ms.max(node.since_ms)) > MAX_CHECKPOINT_AGE_MS
            })
        })
    }

    async fn write_checkpoint_record(&self, table: &Table) -> Result<(), Error> {
        // This node may have been down itself, so the record may have newer checkpoints.
        let mut checkpoints = self.read_checkpoint_record(table).await?;
        merge_checkpoints(&mut checkpoints, self.state.lock().checkpoints.clone());
        checkpoints.retain(|node, _| *node >= table.next_node || table.node(*node).is_some());
        let record = CheckpointRecord { cluster: table.cluster.clone(), checkpoints };
        let bytes = serde_json::to_vec(&record);
        let bytes = bytes.map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))?;
        self.store.write_note(RECORD_OBJECT, bytes.into()).await
    }

    /// Returns no checkpoints if the record is missing or damaged, or belongs to another cluster.
    async fn read_checkpoint_record(&self, table: &Table) -> Result<Checkpoints, Error> {
        let bytes = self.store.note(RECORD_OBJECT).await?;
        let record = bytes.and_then(|b| serde_json::from_slice::<CheckpointRecord>(&b).ok());
        let record = record.filter(|record| record.cluster == table.cluster);
        Ok(record.map(|record| record.checkpoints).unwrap_or_default())
    }
}
