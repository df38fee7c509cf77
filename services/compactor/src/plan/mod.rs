//! Selects the blocks of one day to compact, based on their catalog entries.
//!
//! Two-hour blocks are merged into one block per day. If that block would be too large, the day is
//! split into several blocks by series hash range.
//!
//! Late samples arrive in small blocks, and rewriting the whole day for each of them would be too
//! expensive. A block that has already been compacted is therefore merged again only if the other
//! blocks add up to at least a quarter of its size (`MAX_SIZE_RATIO`). This size rule has two
//! consequences:
//!
//! - Write amplification is bounded. Each rewrite grows a sample's block by at least a quarter, so
//!   a sample is rewritten at most log₁.₂₅(final size / initial size) times. A day without late
//!   samples is written once. If 1% of the data arrives late in 100 blocks, the compactor writes at
//!   most 1.2 times the size of the day.
//! - Few small blocks remain. Each block is more than four times as large as all smaller ones
//!   together, so a day of 10 GB with late blocks of 10 KB has at most ten blocks.
//!
//! Only blocks with the same hash range are merged. A block with a wider hash range, such as a
//! block of late samples, is first split to match the narrower ranges. The size rule also applies
//! to this split.

use std::collections::BTreeMap;

use varve_block::{BlockEntry, MAX_SOURCES};

use varve_model::TimeRange;

/// One day, in milliseconds.
pub(crate) const DAY_MS: i64 = 24 * 3_600_000;
/// Maximum number of blocks that a split produces.
const MAX_PARTS: u128 = MAX_SOURCES as u128;
/// Maximum ratio between the size of an already compacted block and the total size of the other
/// blocks that it is merged with.
pub(crate) const MAX_SIZE_RATIO: u64 = 4;

/// The inclusive range of series hashes in a block.
type HashRange = (u64, u64);

/// A set of blocks to compact together.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Job {
    /// The source blocks in time order. All have the same hash range.
    pub(crate) blocks: Vec<BlockEntry>,
    /// The minimum number of equal hash ranges into which the output is split.
    pub(crate) parts: u32,
}

impl Job {
    /// Returns the total size of the sources, in bytes.
    pub(crate) fn size(&self) -> u64 {
        size(&self.blocks)
    }

    /// Returns the output block size that results in `parts` blocks.
    pub(crate) fn part_size(&self) -> u64 {
        self.size().div_ceil(u64::from(self.parts.max(1)))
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

/// Returns the compaction jobs that are due for the raw blocks of one day. No block is in two jobs.
///
/// With `force`, all blocks with the same hash range are merged, regardless of their relative
/// sizes.
pub(crate) fn jobs(blocks: Vec<BlockEntry>, force: bool) -> Vec<Job> {
    let mut intervals: BTreeMap<HashRange, Vec<BlockEntry>> = BTreeMap::new();
    for block in blocks {
        intervals.entry((block.min_hash, block.max_hash)).or_default().push(block);
    }
    let sizes: Vec<(HashRange, u64)> = intervals.iter().map(|(h, all)| (*h, size(all))).collect();
    let mut jobs = Vec::new();
    for (hashes, blocks) in intervals {
        let within = sizes.iter().filter(|(other, _)| is_within(*other, hashes));
        let below: u64 = within.clone().map(|(_, size)| size).sum();
        let split = below > 0 && (force || size(&blocks).saturating_mul(MAX_SIZE_RATIO) >= below);
        if split {
            let widest = within.map(|(other, _)| width(*other)).max().unwrap_or(1);
            let parts = (width(hashes) / widest).min(MAX_PARTS) as u32;
            jobs.extend(batches(blocks, 1).into_iter().map(|blocks| Job { blocks, parts }));
        } else {
            let due = if force { blocks } else { due(blocks) };
            jobs.extend(batches(due, 2).into_iter().map(|blocks| Job { blocks, parts: 1 }));
        }
    }
    jobs
}

/// Selects the blocks to merge: all blocks that have never been compacted (level 0), plus as many
/// of the smallest compacted blocks as `MAX_SIZE_RATIO` allows.
fn due(mut blocks: Vec<BlockEntry>) -> Vec<BlockEntry> {
    blocks.sort_by_key(|b| if b.level == 0 { (0, 0) } else { (1, b.size()) });
    let (mut others, mut count) = (0_u64, 0);
    for (at, block) in blocks.iter().enumerate() {
        if block.level == 0 || block.size() <= others.saturating_mul(MAX_SIZE_RATIO) {
            count = at + 1;
        }
        others = others.saturating_add(block.size());
    }
    blocks.truncate(count);
    blocks
}

/// Splits blocks evenly, in time order, into the fewest batches of at most `MAX_SOURCES`. Batches
/// of fewer than `min_blocks` are dropped.
fn batches(mut blocks: Vec<BlockEntry>, min_blocks: usize) -> Vec<Vec<BlockEntry>> {
    blocks.sort_by_key(|b| (b.range.end, b.id));
    let count = blocks.len().div_ceil(MAX_SOURCES);
    let mut batches = Vec::with_capacity(count);
    for left in (1..=count).rev() {
        let rest = blocks.split_off(blocks.len() / left);
        batches.push(std::mem::replace(&mut blocks, rest));
    }
    batches.retain(|batch| batch.len() >= min_blocks);
    batches
}

/// Returns the total size of the blocks, in bytes.
pub(crate) fn size(blocks: &[BlockEntry]) -> u64 {
    blocks.iter().map(BlockEntry::size).sum()
}

fn width((min, max): HashRange) -> u128 {
    u128::from(max.saturating_sub(min)) + 1
}

/// Returns whether `part` is a proper subrange of `whole`.
fn is_within(part: HashRange, whole: HashRange) -> bool {
    part != whole && whole.0 <= part.0 && part.1 <= whole.1
}

#[cfg(test)]
pub(crate) mod tests;
