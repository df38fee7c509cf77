//! Assigns the series of a tenant to its partitions, by aligned ranges of the series hash.
//!
//! A tenant with `n` partitions uses the first `n` of its [`partition_order`]. Each additional
//! partition *splits* one of the largest ranges: it takes the upper half, and all other series stay
//! in their partitions. This scheme is known as linear hashing.
//!
//! ```text
//! n = 1   |               0               |
//! n = 2   |       0       |       1       |
//! n = 3   |   0   |   2   |       1       |
//! n = 4   |   0   |   2   |   1   |   3   |
//! ```
//!
//! The numbers are positions in the order. The first hash of a range is its position with the bits
//! reversed.
//!
//! [`partition_order`]: crate::partition_order

use varve_model::HashRange;

use crate::placement::{first_partitions, partitions_until};

/// The partitions of one tenant, and the hash range of each. The ranges cover all hashes without
/// overlapping. They are equal if their count is a power of two, and otherwise have two sizes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantRanges {
    /// A prefix of the tenant's partition order. Never empty.
    partitions: Vec<u32>,
}

impl TenantRanges {
    /// Divides the series of `tenant` among `count` partitions, in a cluster that has `available`
    /// partitions. `count` is limited to the range from 1 to `available`.
    pub fn new(tenant: &str, available: u32, count: u32) -> Self {
        Self { partitions: first_partitions(tenant, available.max(1), count.max(1) as usize) }
    }

    /// Returns the ranges at the time when `partition` is added to the tenant's partitions. The
    /// partition's range is then at its largest, so it contains all ranges that the partition ever
    /// has.
    pub fn ending_with(tenant: &str, available: u32, partition: u32) -> Self {
        partitions_until(tenant, available, partition)
            .map_or_else(|| Self::new(tenant, available, 1), |partitions| Self { partitions })
    }

    /// Returns the number of partitions, which is at least 1.
    pub fn count(&self) -> u32 {
        self.partitions.len() as u32
    }

    /// Returns the partition of the series with the given
    /// [`Labels::hash64`](varve_model::Labels::hash64).
    pub fn partition_of(&self, hash: u64) -> u32 {
        let slots = self.partitions.len().next_power_of_two();
        let position = hash.reverse_bits() as usize & (slots - 1);
        let is_split = position < self.partitions.len();
        self.partitions[if is_split { position } else { position - slots / 2 }]
    }

    /// Returns the range of a partition, or `None` if the tenant does not use the partition.
    pub fn range_of(&self, partition: u32) -> Option<HashRange> {
        self.position(partition).map(|position| self.range_at(position))
    }

    /// Returns each range with its partition, in the tenant's partition order.
    pub fn iter(&self) -> impl Iterator<Item = (HashRange, u32)> {
        (0..).zip(&self.partitions).map(|(at, partition)| (self.range_at(at), *partition))
    }

    /// Returns the partitions whose ranges overlap `range`.
    pub fn overlapping(&self, range: HashRange) -> impl Iterator<Item = u32> {
        self.iter().filter(move |(other, _)| other.overlaps(range)).map(|(_, partition)| partition)
    }

    /// Returns the partitions that received the series of `partition` while the tenant had fewer
    /// partitions, most recent first.
    pub fn ancestors(&self, partition: u32) -> impl Iterator<Item = u32> {
        let parent = |position: &u32| Some(position - (1 << position.checked_ilog2()?));
        let positions = std::iter::successors(self.position(partition), parent).skip(1);
        positions.map(|position| self.partitions[position as usize])
    }

    fn position(&self, partition: u32) -> Option<u32> {
        self.partitions.iter().position(|other| *other == partition).map(|at| at as u32)
    }

    fn range_at(&self, position: u32) -> HashRange {
        let (count, bits) = (self.count(), self.count().ilog2());
        let is_split = position >= 1 << bits || position + (1 << bits) < count;
        HashRange::of(u64::from(position).reverse_bits(), bits + u32::from(is_split))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ranges(count: u32) -> TenantRanges {
        TenantRanges::new("team", 100, count)
    }

    #[test]
    fn count_is_limited_to_the_available_partitions() {
        assert_eq!([0, 1, 100, u32::MAX].map(|count| ranges(count).count()), [1, 1, 100, 100]);
        assert_eq!(TenantRanges::new("team", 0, 1).partition_of(7), 0);
    }

    proptest! {
        #[test]
        fn each_hash_is_in_the_range_of_exactly_its_partition(count in 1..=100_u32, hash: u64) {
            let ranges = ranges(count);
            let owners: Vec<u32> = ranges.overlapping(HashRange::of(hash, 16)).collect();
            prop_assert_eq!(owners, [ranges.partition_of(hash)]);
            let sizes = count.ilog2()..=count.next_power_of_two().ilog2();
            prop_assert!(ranges.iter().all(|(range, _)| sizes.contains(&range.bits())));
        }

        #[test]
        fn additional_partition_takes_half_of_one_range(count in 1..100_u32) {
            let (before, after) = (ranges(count), ranges(count + 1));
            let (upper, added) = after.iter().last().unwrap();
            let parent = after.ancestors(added).next().unwrap();
            for (range, partition) in before.iter() {
                let left = after.range_of(partition).unwrap();
                if partition == parent {
                    prop_assert_eq!(range.split(1).collect::<Vec<_>>(), [left, upper]);
                } else {
                    prop_assert_eq!(range, left);
                }
            }
            prop_assert_eq!(TenantRanges::ending_with("team", 100, added), after);
        }

        #[test]
        fn ancestors_are_the_earlier_partitions_of_a_series(count in 1..=100_u32, hash: u64) {
            let mut history: Vec<u32> =
                (1..=count).rev().map(|count| ranges(count).partition_of(hash)).collect();
            history.dedup();
            let ancestors: Vec<u32> = ranges(count).ancestors(history[0]).collect();
            prop_assert_eq!(&ancestors[..], &history[1..]);
        }
    }
}
