//! Divides the rollups of a day into hash ranges, each of which is built by one job.
//!
//! The ranges are the ones in which the merges of the day end, so the last merge of a range reads
//! exactly the sources of its rollups. Together, the ranges cover all hashes even if the raw blocks
//! do not, because queries use only rollups that cover all series.

use varve_block::BlockEntry;
use varve_model::HashRange;

use super::{Limits, MergePlanner, aligned_range, within};

/// Returns the hash ranges for the rollups of the `raw` blocks, in ascending order. Each raw block
/// and each of the existing `rollups` is within one range.
pub(crate) fn rollup_ranges(
    raw: &[&BlockEntry],
    rollups: &[&BlockEntry],
    limits: Limits,
) -> Vec<HashRange> {
    divide(HashRange::ALL, raw, rollups, MergePlanner { limits, force: false })
}

fn divide(
    range: HashRange,
    raw: &[&BlockEntry],
    rollups: &[&BlockEntry],
    planner: MergePlanner,
) -> Vec<HashRange> {
    let has_wide_block = raw.iter().chain(rollups).any(|block| aligned_range(block) == range);
    // A range without series gets no rollup, so it must belong to the range of its neighbor.
    let has_empty_half = || range.split(1).any(|half| within(raw, half).is_empty());
    if has_wide_block || has_empty_half() || planner.is_small(raw) {
        return vec![range];
    }
    let of_half = |half| divide(half, &within(raw, half), &within(rollups, half), planner);
    range.split(1).flat_map(of_half).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::tests::block;

    const LIMITS: Limits = Limits { max_block_size: 4000, scratch: u64::MAX };

    /// Returns the bits and the index of each range, for blocks of `size` bytes in the given ranges.
    fn ranges(raw: &[(u32, u32)], rollups: &[(u32, u32)], size: u64) -> Vec<(u32, u32)> {
        let [raw, rollups] = [raw, rollups].map(|ranges| {
            let ranges = ranges.iter().map(|(bits, index)| HashRange::new(*bits, *index).unwrap());
            ranges.map(|r| block(0, 0, 0, size, (r.first(), r.last()))).collect::<Vec<_>>()
        });
        let ranges = rollup_ranges(&Vec::from_iter(&raw), &Vec::from_iter(&rollups), LIMITS);
        ranges.iter().map(|range| (range.bits(), range.index())).collect()
    }

    const QUARTERS: [(u32, u32); 4] = [(2, 0), (2, 1), (2, 2), (2, 3)];

    #[test]
    fn large_partitions_are_separate_ranges_and_small_partitions_share_one() {
        assert_eq!(ranges(&QUARTERS, &[], 1000), QUARTERS);
        assert_eq!(ranges(&QUARTERS, &[], 400), [(1, 0), (1, 1)]);
        assert_eq!(ranges(&QUARTERS, &[], 100), [(0, 0)]);
    }

    #[test]
    fn ranges_cover_the_hashes_without_raw_blocks() {
        assert_eq!(ranges(&QUARTERS[1..], &[], 2000), [(1, 0), (2, 2), (2, 3)]);
    }

    #[test]
    fn ranges_do_not_cut_through_a_raw_block_or_a_rollup() {
        let with_half = [&QUARTERS[..], &[(1, 1)]].concat();
        assert_eq!(ranges(&with_half, &[], 1000), [(2, 0), (2, 1), (1, 1)]);
        assert_eq!(ranges(&QUARTERS, &[(1, 0)], 1000), [(1, 0), (2, 2), (2, 3)]);
    }
}
