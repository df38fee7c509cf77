//! The rule that decides how much of one node's series memory a tenant may add.
//!
//! All tenants may fill the first two thirds. The rest is a reserve for the tenants that have not
//! grown, for the results of rules, and for active series that return or move to the node. The
//! last twelfth is divided into equal shares, so that many growing tenants cannot use it up.

use varve_head::SeriesOrigin;

/// The series memory of one node, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeMemory {
    pub limit: u64,
    /// The memory of the replicas that accept appends.
    pub current: u64,
    /// The memory of the replicas of moved partitions, and of the series that a split has moved away.
    /// It is freed after they have shipped. It includes the stale markers that wait briefly.
    pub retiring: u64,
}

/// Ratio of the free memory to the growth that a tenant may have within the reserve.
const FREE_PER_GROWTH: u64 = 2;
/// Number of equal shares in the last part of the reserve. It is the default of
/// `tenants.max_tenants`.
const GUARANTEED_SHARES: u64 = 1000;

impl NodeMemory {
    /// Returns the usage from which the tenants that have grown are refused.
    pub(super) fn threshold(&self) -> u64 {
        self.limit / 3 * 2
    }

    /// Returns whether the usage has reached 70% of the threshold, from which ended series are shipped
    /// early. The rest covers the series that are created until the shipment is released.
    pub(super) fn is_crowded(&self) -> bool {
        self.current + self.retiring >= self.threshold() / 10 * 7
    }

    /// Returns whether the usage has reached 80% of the threshold.
    pub(super) fn is_high(&self) -> bool {
        self.current >= self.threshold() / 5 * 4
    }

    /// Returns the bytes that a tenant may add, if it has recently grown by `growth` bytes.
    pub(super) fn allowance(&self, origin: SeriesOrigin, growth: u64) -> u64 {
        let last_part = self.limit / 12;
        let open_until = match origin {
            SeriesOrigin::Metadata => return self.threshold().saturating_sub(self.current),
            SeriesOrigin::Sender => self.threshold(),
            SeriesOrigin::Rule => self.limit / 4 * 3,
            SeriesOrigin::Released => self.limit - last_part,
            SeriesOrigin::Moved => self.limit,
        };
        let free = self.limit.saturating_sub(self.current);
        let in_reserve =
            free.saturating_sub(last_part).saturating_sub(growth.saturating_mul(FREE_PER_GROWTH));
        let in_share = (last_part / GUARANTEED_SHARES).saturating_sub(growth).min(free);
        let open = open_until.saturating_sub(self.current);
        open.max(in_reserve / (FREE_PER_GROWTH + 1)).max(in_share)
    }

    /// Returns the bytes that a tenant may add before the retiring memory is freed. A sender that has
    /// grown leaves up to a twelfth of the limit, so that the other tenants need not wait.
    pub(super) fn available_now(&self, origin: SeriesOrigin, growth: u64) -> u64 {
        let left = match origin {
            SeriesOrigin::Sender => growth.saturating_mul(FREE_PER_GROWTH),
            _ => 0,
        };
        let free = self.free_now().saturating_sub(left.min(self.limit / 12).min(self.retiring));
        self.allowance(origin, growth).min(free)
    }

    /// Returns the bytes of metadata that a tenant may add, if it has `own` of `total` bytes. All
    /// tenants share a quarter of the limit, and each leaves as much free as it has.
    pub(super) fn metadata_allowance(&self, own: u64, total: u64) -> u64 {
        let share = (self.limit / 4).saturating_sub(total + own) / 2;
        share.min(self.allowance(SeriesOrigin::Metadata, 0))
    }

    /// Returns the bytes that the open samples may use. The buffer of a series needs about half of its
    /// footprint. Half of the free memory remains, so that series can grow until a seal frees the rest.
    pub(super) fn spare_for_samples(&self) -> u64 {
        self.current.min(self.free_now()) / 2
    }

    /// Returns the bytes that are free until the retiring replicas have shipped.
    pub(super) fn free_now(&self) -> u64 {
        self.limit.saturating_sub(self.current + self.retiring)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets a tenant add all that it may, and returns its growth.
    fn fill(node: &mut NodeMemory, origin: SeriesOrigin) -> u64 {
        let mut growth = 0;
        while let more @ 1.. = node.allowance(origin, growth) {
            (growth, node.current) = (growth + more, node.current + more);
        }
        growth
    }

    #[test]
    fn each_spike_leaves_memory_for_later_tenants_rules_and_moves() {
        let mut node = NodeMemory { limit: 9_000, current: 3_000, retiring: 0 };
        assert!(!node.is_high());
        assert_eq!(fill(&mut node, SeriesOrigin::Sender), 3_000);
        assert!(node.is_high());
        assert_eq!(node.allowance(SeriesOrigin::Rule, 3_000), 750);
        assert_eq!(fill(&mut node, SeriesOrigin::Sender), 750);
        assert_eq!(fill(&mut node, SeriesOrigin::Sender), 500);
        assert_eq!(fill(&mut node, SeriesOrigin::Moved), 1_750);
        assert_eq!(node.allowance(SeriesOrigin::Sender, 0), 0);
    }

    #[test]
    fn released_series_return_after_a_flood_but_leave_the_shares_of_other_tenants() {
        let mut node = NodeMemory { limit: 12_000_000, current: 8_000_000, retiring: 0 };
        assert_eq!(fill(&mut node, SeriesOrigin::Released), 3_000_000);
        assert_eq!(node.allowance(SeriesOrigin::Sender, 0), 1_000);
    }

    #[test]
    fn flood_during_a_split_leaves_memory_for_other_tenants_and_rules() {
        for retiring in (0..=6_000).step_by(500) {
            let (mut node, mut growth) =
                (NodeMemory { limit: 12_000, current: 4_000, retiring }, 4_000);
            while let more @ 1.. = node.available_now(SeriesOrigin::Sender, growth) {
                (growth, node.current) = (growth + more, node.current + more);
            }
            assert!(node.available_now(SeriesOrigin::Sender, 0) >= 1_000, "{node:?}");
            assert!(node.available_now(SeriesOrigin::Rule, growth) >= 1_000, "{node:?}");
        }
    }

    #[test]
    fn many_growing_tenants_leave_a_share_for_a_quiet_tenant() {
        let mut node = NodeMemory { limit: 1_200_000_000, current: 0, retiring: 0 };
        for _ in 0..999 {
            fill(&mut node, SeriesOrigin::Sender);
        }
        assert_eq!(fill(&mut node, SeriesOrigin::Sender), 100_000);
        assert!(node.current <= node.limit);
    }
}
