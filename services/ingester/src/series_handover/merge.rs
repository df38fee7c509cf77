//! Detects a *merge*: a lower `partitions` limit removes partitions of a tenant, and returns their hash
//! ranges to the partitions from which they were split.
//!
//! Only the distributors know the limit, so a leader detects a merge from the ranges of its appends.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use varve_cluster::TenantRanges;
use varve_model::{HashRange, TenantId};

use crate::Ingester;
use crate::hosted::HostedReplica;

/// Minimum interval between merges to the same range. The range alternates while the distributors
/// have different limits or cluster tables.
const MIN_MERGE_INTERVAL: Duration = Duration::from_secs(60);

/// The hash ranges of one tenant's appends to one replica, each as its number of leading bits.
#[derive(Default)]
pub(super) struct RangeHistory {
    /// The range of the latest append.
    pub(super) latest: Option<u32>,
    /// The range and the time of the latest merge.
    merge: Option<(u32, Instant)>,
}

impl RangeHistory {
    /// Records the range of an append. Returns whether it may contain series that the replica has not
    /// requested yet.
    pub(super) fn update(&mut self, bits: u32) -> bool {
        let Some(previous) = self.latest.replace(bits) else { return true };
        let is_repeated = self
            .merge
            .is_some_and(|(merged, time)| merged <= bits && time.elapsed() < MIN_MERGE_INTERVAL);
        let is_merge = bits < previous && !is_repeated;
        if is_merge {
            self.merge = Some((bits, Instant::now()));
        }
        is_merge
    }
}

impl Ingester {
    /// Returns the other partitions that may have series of `tenant` in the range of `hosted`, if that
    /// range has `bits` leading bits.
    pub(super) fn removed_partitions(
        &self,
        hosted: &HostedReplica,
        tenant: &TenantId,
        bits: u32,
    ) -> BTreeSet<u32> {
        let (name, available) = (tenant.as_str(), self.topology.borrow().partitions());
        let largest = TenantRanges::ending_with(name, available, hosted.id).range_of(hosted.id);
        let Some(largest) = largest else { return BTreeSet::new() };
        let range = HashRange::of(largest.first(), bits.max(largest.bits()));
        let reach = self.topology.borrow().reach(name);
        // A cluster with one ingester does not record the reach.
        let mut local = self.hosted();
        local.retain(|other| other.partition.series_count(tenant, range) > 0);
        let mut removed = BTreeSet::new();
        let all = TenantRanges::new(name, available, available);
        for (position, (other, partition)) in (0..).zip(all.iter()) {
            let was_used = position < reach || local.iter().any(|replica| replica.id == partition);
            if was_used && partition != hosted.id && range.contains(other.first()) {
                removed.insert(partition);
            }
        }
        removed
    }
}
