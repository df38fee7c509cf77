//! Plans compaction jobs from catalog entries. A job covers one time range and one range of the
//! series hash.
//!
//! - `merges` selects the raw blocks of a day to merge or split.
//! - `weeks` selects the raw blocks of a week to merge.
//! - `joins` divides the joining of rollups into jobs.
//! - `ranges` divides the rollups of a day into hash ranges.
//! - `overlap` selects the raw blocks to merge so that a rollup can read all of its sources.
//! - `passes` divides a job so that it fits on the local disk.

mod joins;
mod merges;
mod overlap;
mod passes;
mod ranges;
mod weeks;

use std::ops::RangeInclusive;

use varve_block::BlockEntry;
use varve_model::{DAY_MS, HashRange, TimeRange};

pub(crate) use self::joins::{join_jobs, needs_join};
pub(crate) use self::merges::MergePlanner;
pub(crate) use self::overlap::overlap_job;
pub(crate) use self::passes::{Pass, PassError, passes, scratch_needed};
pub(crate) use self::ranges::rollup_ranges;
pub(crate) use self::weeks::WeekPlanner;

/// Maximum ratio between the size of an already compacted block and the total size of the other
/// blocks that it is merged with.
pub(crate) const MAX_SIZE_RATIO: u64 = 4;

/// The limits to which jobs are planned, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The value of `compactor.max_block_size`.
    pub(crate) max_block_size: u64,
    /// The disk space that one job may use.
    pub(crate) scratch: u64,
}

/// A set of blocks to compact together. One commit makes the result visible.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Job {
    /// The source blocks.
    pub(crate) blocks: Vec<BlockEntry>,
    /// The time range of the output. It contains the time ranges of all sources.
    pub(crate) range: TimeRange,
    /// The hash range of the output. It contains the hash ranges of all sources, unless several jobs
    /// of a backfill share a raw block.
    pub(crate) hashes: RangeInclusive<u64>,
    /// The minimum number of equal hash ranges into which the output is split.
    pub(crate) parts: u32,
}

impl Job {
    /// Creates a job whose output covers the time ranges of `blocks`, and `hashes`.
    pub(crate) fn new(blocks: Vec<BlockEntry>, hashes: HashRange) -> Self {
        let (range, hashes) = (time_range(&blocks), hashes.first()..=hashes.last());
        Self { blocks, range, hashes, parts: 1 }
    }

    /// Creates a job that rewrites one block, and keeps its time range and hash range.
    pub(crate) fn rewrite(block: BlockEntry) -> Self {
        let (range, hashes) = (block.range, block.min_hash..=block.max_hash);
        Self { blocks: vec![block], range, hashes, parts: 1 }
    }

    /// Returns the total size of the sources, in bytes.
    pub(crate) fn size(&self) -> u64 {
        size(&self.blocks)
    }

    /// Returns the end of the job's last day.
    pub(crate) fn day(&self) -> i64 {
        day_end(self.range.end)
    }
}

/// Returns the end of the UTC day that contains `range`, or `None` if the range spans several days.
pub(crate) fn day_of(range: TimeRange) -> Option<i64> {
    let end = day_end(range.end);
    (end.saturating_sub(DAY_MS) <= range.start).then_some(end)
}

/// Returns the end of the day that contains `time`. Like windows, days exclude their start and
/// include their end.
pub(crate) fn day_end(time: i64) -> i64 {
    let days = time.div_euclid(DAY_MS) + i64::from(time.rem_euclid(DAY_MS) > 0);
    days.saturating_mul(DAY_MS)
}

/// Returns whether `range` has a part before `time` and a part after it.
pub(crate) fn is_inside(time: i64, range: TimeRange) -> bool {
    range.start < time && time < range.end
}

/// Splits `range` at the multiples of `length` milliseconds.
pub(crate) fn cut(range: TimeRange, length: i64) -> Vec<TimeRange> {
    let (mut parts, mut start) = (Vec::new(), range.start);
    while start < range.end {
        let end = TimeRange::aligned(start + 1, length).end.min(range.end);
        parts.push(TimeRange::new(start, end));
        start = end;
    }
    parts
}

/// Returns the total size of the blocks, in bytes.
pub(crate) fn size<'a>(blocks: impl IntoIterator<Item = &'a BlockEntry>) -> u64 {
    blocks.into_iter().map(BlockEntry::size).sum()
}

/// Returns the highest number of blocks whose hash ranges have a hash in common. No pass can read
/// fewer blocks than that.
pub(crate) fn depth<'a>(blocks: impl IntoIterator<Item = &'a BlockEntry>) -> usize {
    deepest_hash(blocks).map_or(0, |(depth, _)| depth)
}

/// Returns the [`depth`] of the blocks, and a hash that is in that many of their hash ranges.
fn deepest_hash<'a>(blocks: impl IntoIterator<Item = &'a BlockEntry>) -> Option<(usize, u64)> {
    let (mut firsts, mut lasts): (Vec<u64>, Vec<u64>) =
        blocks.into_iter().map(|block| (block.min_hash, block.max_hash)).unzip();
    firsts.sort_unstable();
    lasts.sort_unstable();
    let open = |(at, first): (usize, &u64)| {
        ((at + 1).saturating_sub(lasts.partition_point(|last| last < first)), *first)
    };
    firsts.iter().enumerate().map(open).max()
}

/// Returns whether the hash ranges of `blocks` together contain all `hashes`.
pub(crate) fn covers_hashes<'a>(
    blocks: impl IntoIterator<Item = &'a BlockEntry>,
    hashes: RangeInclusive<u64>,
) -> bool {
    let mut ranges: Vec<(u64, u64)> =
        blocks.into_iter().map(|b| (b.min_hash, b.max_hash)).collect();
    ranges.sort_unstable();
    let mut next = u128::from(*hashes.start());
    for (min, max) in ranges {
        if u128::from(min) <= next {
            next = next.max(u128::from(max) + 1);
        }
    }
    next > u128::from(*hashes.end())
}

/// Returns the smallest time range that contains the time ranges of all blocks.
pub(crate) fn time_range<'a>(blocks: impl IntoIterator<Item = &'a BlockEntry>) -> TimeRange {
    let ranges = blocks.into_iter().map(|block| block.range);
    let all = ranges.reduce(|a, b| TimeRange::new(a.start.min(b.start), a.end.max(b.end)));
    all.unwrap_or(TimeRange::new(0, 0))
}

/// Returns the smallest aligned range that contains the block's hash range.
fn aligned_range(block: &BlockEntry) -> HashRange {
    HashRange::covering(block.min_hash, block.max_hash)
}

/// Returns the blocks whose hash range is within `range`.
fn within<'a>(blocks: &[&'a BlockEntry], range: HashRange) -> Vec<&'a BlockEntry> {
    blocks.iter().copied().filter(|block| range.contains_range(aligned_range(block))).collect()
}

#[cfg(test)]
pub(crate) mod tests;
