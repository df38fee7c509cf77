//! The number of replicas that partitions should have, and how many they do have.

use crate::Table;
use crate::table::{INGESTER, Replica};

/// Number of replicas per partition unless another number is configured.
const DEFAULT_FACTOR: u32 = 3;
/// Maximum number of replicas per partition.
pub(crate) const MAX_FACTOR: u32 = 7;

impl Table {
    /// Returns the configured number of replicas per partition.
    pub(crate) fn replication_factor(&self) -> u32 {
        if self.replication == 0 { DEFAULT_FACTOR } else { self.replication }
    }

    /// Returns the number of replicas that placement aims for. It is limited by the number of
    /// ingesters that are not draining, including ingesters that are down.
    pub(crate) fn target_replicas(&self) -> usize {
        let staying = self.nodes.iter().filter(|n| n.info.roles.contains(INGESTER) && !n.leaving);
        staying.count().clamp(1, self.replication_factor() as usize)
    }

    /// Returns the number of replicas below which a partition is reported as under-replicated: the
    /// explicitly configured number, or otherwise the highest number that the cluster has reached.
    pub(crate) fn expected_replicas(&self) -> usize {
        self.replication.max(self.reached_replication).max(1) as usize
    }

    /// Returns the number of partitions that have fewer than the expected number of replicas for
    /// which `counts` returns true. Partitions without any ingester are not included.
    pub(crate) fn under_replicated(&self, counts: impl Fn(&Replica) -> bool) -> usize {
        let groups = self.partitions.iter().map(|partition| &partition.replicas);
        let counts = |replica: &&Replica| replica.node != 0 && counts(replica);
        let sizes = groups.filter(|g| !g.is_empty()).map(|g| g.iter().filter(counts).count());
        sizes.filter(|size| *size < self.expected_replicas()).count()
    }

    /// Returns whether all unshipped samples have as many replicas as they had before any node was
    /// lost, as far as there are enough ingesters.
    pub(crate) fn is_redundancy_restored(&self) -> bool {
        let required = self.target_replicas().min(self.reached_replication as usize).max(1);
        self.unshipped().all(|(_, group)| present(group) >= required)
    }

    /// Raises `reached_replication` if all partitions have more replicas now, and clears the
    /// `restoring` flags once redundancy is restored.
    pub(crate) fn record_redundancy(&mut self) {
        let fewest = self.partitions.iter().map(|partition| present(&partition.replicas)).min();
        let fewest = u32::try_from(fewest.unwrap_or(0)).unwrap_or(u32::MAX);
        self.reached_replication =
            self.reached_replication.max(fewest).min(self.replication_factor());
        if self.nodes.iter().any(|node| node.restoring) && self.is_redundancy_restored() {
            self.nodes.iter_mut().for_each(|node| node.restoring = false);
        }
    }
}

/// Returns the number of replicas that have not been removed from a group.
fn present(group: &[Replica]) -> usize {
    group.iter().filter(|replica| replica.node != 0).count()
}

/// Returns whether a group may lose acknowledged samples if `lost` of its `size` replicas are gone.
/// A sample is acknowledged once a majority has it, so a minority cannot hold its only copies.
pub(crate) fn may_lose_samples(lost: usize, size: usize) -> bool {
    lost * 2 > size
}
