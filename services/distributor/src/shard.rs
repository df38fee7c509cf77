//! Sharding of series to partitions.
//!
//! Rendezvous hashing first selects the tenant's partitions, and then one of them for each series.
//! Adding a partition therefore moves only the series that the new partition receives.

use varve_cluster::{Spread, partition_order};
use varve_model::{Labels, TenantId};

use crate::Limits;

/// Time after a change in a tenant's partition count during which each partition enforces the
/// tenant's whole series limit instead of a share, in milliseconds.
///
/// During this time, a moved series may count toward the limit in both its old and its new
/// partition. Afterwards, the old partition has shipped and dropped the series.
const RESHARD_GRACE_MS: i64 = 4 * 3_600_000;

/// Selects `size` of the cluster's `count` partitions for a tenant. The result is sorted and
/// deterministic.
fn subset(tenant: &TenantId, count: u32, size: u32) -> Vec<u32> {
    if size >= count {
        return (0..count).collect();
    }
    let mut out = partition_order(tenant.as_str(), count);
    out.truncate(size as usize);
    out.sort_unstable();
    out
}

/// The partitions of one tenant.
#[derive(Clone, Debug)]
pub(crate) struct Shards(Vec<u32>);

impl Shards {
    /// Selects the tenant's partitions out of the cluster's `count` partitions.
    pub(crate) fn new(tenant: &TenantId, count: u32, limits: &Limits, spread: Spread) -> Self {
        let size = if limits.partitions == 0 { spread.partitions } else { limits.partitions };
        Self(subset(tenant, count, size))
    }

    /// Returns the per-partition series limit for a tenant limit of `max_series`.
    pub(crate) fn share(&self, max_series: u64, spread: Spread, now_ms: i64) -> u64 {
        let is_resharding = now_ms < spread.since_ms.saturating_add(RESHARD_GRACE_MS);
        if is_resharding { max_series } else { max_series.div_ceil(self.len().max(1)) }
    }

    /// Returns the number of partitions.
    pub(crate) fn len(&self) -> u64 {
        self.0.len() as u64
    }

    /// Returns the partition of a series.
    pub(crate) fn of(&self, labels: &Labels) -> u32 {
        self.of_hash(labels.hash64())
    }

    /// Returns the partition for a label hash.
    pub(crate) fn of_hash(&self, hash: u64) -> u32 {
        let score = |p: &u32| mix(hash ^ mix(u64::from(*p) + 1));
        self.0.iter().copied().max_by_key(|p| (score(p), *p)).unwrap_or(0)
    }
}

/// The finalizer of SplitMix64 (Steele, Lea and Flood, 2014).
fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_move_only_to_the_added_partition() {
        let tenant = TenantId::new("team-1").unwrap();
        let [four, five] = [4, 5].map(|size| Shards(subset(&tenant, 9, size)));
        assert!(four.0.iter().all(|p| five.0.contains(p)));
        let mut shares = std::collections::BTreeMap::<u32, u32>::new();
        for i in 0..10_000u64 {
            let (a, b) = (four.of_hash(mix(i)), five.of_hash(mix(i)));
            assert!(a == b || !four.0.contains(&b));
            *shares.entry(b).or_default() += 1;
        }
        assert!(shares.values().all(|n| (1_700..2_300).contains(n)), "{shares:?}");
    }

    #[test]
    fn series_limit_is_relaxed_after_resharding() {
        let shards = Shards(vec![1, 2, 3]);
        let spread = Spread { partitions: 3, since_ms: 1000 };
        let shares = [1000, 1000 + RESHARD_GRACE_MS].map(|now| shards.share(10, spread, now));
        assert_eq!(shares, [10, 4]);
    }

    #[test]
    fn subset_is_capped_at_the_partition_count() {
        let tenant = TenantId::anonymous();
        assert_eq!(subset(&tenant, 1, 1), [0]);
        assert_eq!(subset(&tenant, 3, 9), [0, 1, 2]);
        assert_eq!(subset(&tenant, 8, 2).len(), 2);
    }
}
