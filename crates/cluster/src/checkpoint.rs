//! Checkpoints, which let a node detect that its data directory was restored from a backup.
//!
//! In a cluster of several nodes, each node writes the current time to its data directory every few
//! seconds. It then reports that checkpoint to the controller, which forwards it to the nodes that
//! share partitions with the reporting node.
//!
//! If other nodes know a newer checkpoint than the data directory contains, the directory was
//! restored. Its replicas have then lost their record of acknowledged entries and Raft votes, so
//! they are removed from their groups and replaced. After startup, no replica participates in its
//! group until another node has confirmed the checkpoint ([`crate::Pool::is_confirmed`]). That node
//! may have missed checkpoints, so the bucket is checked too (`checkpoint_record.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{interval, sleep};
use varve_model::{Error, ErrorKind};

use crate::member::{Member, REPORT_INTERVAL};
use crate::{ClusterError, Table};

/// Interval between checkpoints.
pub(crate) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

/// The newest known checkpoint of each node by node ID, in milliseconds since the epoch. The entry
/// for this node is updated only after the checkpoint is on disk.
pub(crate) type Checkpoints = BTreeMap<u64, i64>;

impl Member {
    /// Writes checkpoints periodically for as long as the process runs.
    pub(crate) async fn write_checkpoints(&self) -> ClusterError {
        let mut ticker = interval(CHECKPOINT_INTERVAL);
        loop {
            ticker.tick().await;
            // Write no checkpoint until another node has confirmed the previous one. A new
            // checkpoint would hide that the data directory was restored from a backup.
            let table = self.table().filter(|_| self.pool.is_confirmed());
            let table = table.filter(|table| table.nodes.len() > 1);
            let own = table.as_ref().and_then(|table| self.number(table));
            if let Some((table, own)) = table.zip(own) {
                self.write_checkpoint(&table, own).await;
            }
        }
    }

    async fn write_checkpoint(&self, table: &Table, own: u64) {
        let mut next = self.state.lock().checkpoints.clone();
        next.retain(|node, _| table.node(*node).is_some());
        let last = next.get(&own).copied().unwrap_or(0);
        let now = self.clock.now_ms().max(last + 1);
        next.insert(own, now);
        if let Err(error) = self.data_dir.save_checkpoints(&next).await {
            // The previous checkpoint, which other nodes know, remains valid.
            tracing::debug!(%error, "failed to write checkpoint to the data directory");
            return;
        }
        let mut state = self.state.lock();
        state.checkpoints.insert(own, now);
        state.wants_checkpoints = true;
    }

    /// Checks whether the data directory was restored from a backup. `newest_ms` is the newest
    /// checkpoint of this node that another node or the bucket has. If the local checkpoint is
    /// older, removes this node's replicas from their groups before returning.
    ///
    /// # Errors
    /// Fails if this process can no longer be a member of the cluster.
    pub(crate) async fn verify_checkpoint(
        &self,
        own: u64,
        newest_ms: i64,
    ) -> Result<(), ClusterError> {
        let local_ms = self.state.lock().checkpoints.get(&own).copied().unwrap_or(0);
        if newest_ms <= local_ms {
            return Ok(());
        }
        let behind = Duration::from_millis(newest_ms.abs_diff(local_ms)).as_secs();
        tracing::warn!(
            node = own,
            behind,
            "the data directory was restored from a backup, removing its replicas from their \
             groups"
        );
        while let Err(error) = self.remove_own_replicas(own, newest_ms).await? {
            self.wait_for_bucket(&error);
            sleep(REPORT_INTERVAL).await;
        }
        self.state.lock().checkpoints.insert(own, newest_ms);
        if let Some(table) = self.table() {
            self.write_checkpoint(&table, own).await;
        }
        Ok(())
    }

    /// Removes this node's replicas from their groups in the cluster table, and adopts the new
    /// table. The inner error is a bucket failure that can be retried. The node was last known to run
    /// at the time `running_ms`.
    async fn remove_own_replicas(
        &self,
        own: u64,
        running_ms: i64,
    ) -> Result<Result<(), Error>, ClusterError> {
        // The record of the previous process shows whether it had fallen behind with shipping.
        let shipped_ms = match self.recorded_bound().await {
            Ok(bound) => bound.map_or(running_ms, |bound| bound.min(running_ms)),
            Err(error) => return Ok(Err(error)),
        };
        let now = self.clock.now_ms();
        let remove_restored_replicas =
            |table: &mut Table| Ok(table.remove_restored_replicas(own, shipped_ms, now));
        if let Err(error) = self.change(remove_restored_replicas).await {
            return Ok(Err(error));
        }
        match self.store.newest().await {
            Ok(Some(table)) => self.adopt(table).await.map(Ok),
            Ok(None) => {
                Ok(Err(Error::new(ErrorKind::Unavailable, "the bucket has no cluster table")))
            }
            Err(error) => Ok(Err(error)),
        }
    }
}

/// Returns the checkpoints of the nodes that share partitions with `node`.
pub(crate) fn peer_checkpoints(checkpoints: &Checkpoints, table: &Table, node: u64) -> Checkpoints {
    let groups = table.groups().map(|(_, group)| group);
    let shared = groups.filter(|group| group.iter().any(|replica| replica.node == node));
    let peers: BTreeSet<u64> = shared.flatten().map(|replica| replica.node).collect();
    let known = |other: &u64| Some((*other, *checkpoints.get(other)?));
    peers.iter().filter(|other| **other != node).filter_map(known).collect()
}

/// Merges `newer` into `checkpoints`, keeping the latest checkpoint of each node.
pub(crate) fn merge_checkpoints(
    checkpoints: &mut Checkpoints,
    newer: impl IntoIterator<Item = (u64, i64)>,
) {
    for (node, at_ms) in newer {
        let known = checkpoints.entry(node).or_insert(at_ms);
        *known = at_ms.max(*known);
    }
}
