//! Selects the raw blocks of one day to merge or split.
//!
//! Aligned hash ranges form a binary tree, and the planner visits it from the root. At each range,
//! a block is *wide* if it needs the whole range, and *narrow* if it fits into one half.
//!
//! - The blocks of a small range are merged into one block, whatever their widths.
//! - A larger range without wide blocks is planned as two independent halves. The usual job is
//!   therefore the twelve blocks that one partition has shipped, and each sample is written once.
//! - Wide blocks are merged with each other and with the narrow blocks, if one job can read them
//!   all. Otherwise the wide blocks of each window are first split into the day's final ranges.
//!   Their samples are then written twice.
//!
//! Late samples arrive in small blocks, and rewriting the whole day for each of them would be too
//! expensive. A block that has already been compacted is therefore merged again only if the other
//! blocks add up to at least a quarter of its size (`MAX_SIZE_RATIO`). This size rule has two
//! consequences:
//!
//! - Write amplification is bounded. Each rewrite grows a sample's block by at least a quarter. If
//!   1% of the data arrives late in 100 blocks, the compactor writes at most 1.2 times the size of
//!   the day.
//! - Few small blocks remain. Each block is more than four times as large as all smaller ones
//!   together, so a day of 10 GB with late blocks of 10 KB has at most ten blocks.
//!
//! Compactors plan independently and at different times. A job must therefore stay in the plan
//! while other jobs of its day are committed. Otherwise two compactors would read the same blocks.

use std::collections::{BTreeMap, HashSet};

use ulid::Ulid;
use varve_block::{BlockEntry, MAX_OUTPUTS_PER_PASS, MAX_SOURCES};
use varve_model::{HashRange, window_end};

use super::passes::scratch_needed;
use super::{Job, Limits, MAX_SIZE_RATIO, aligned_range, size, within};

/// Maximum size of the sources of a job, as a multiple of `compactor.max_block_size`.
pub(super) const MAX_JOB_BLOCKS: u64 = 4;
/// Blocks of different hash ranges are merged only up to `compactor.max_block_size` divided by this
/// number. Larger blocks keep the ranges of their partitions, which query shards also use.
pub(super) const SMALL_RANGE_DIVISOR: u64 = 4;
/// Number of series above which the output of a merge is split, however small it is in bytes. A
/// query shard reads the labels of whole blocks. The value exceeds the size of a full partition.
pub(super) const MAX_BLOCK_SERIES: u64 = 2_000_000;
/// A split counts as started while the remaining wide blocks are at most this many times as large
/// as the compacted narrow blocks. The first of twelve windows is enough, but a few stray samples
/// are not.
const MAX_UNSPLIT_RATIO: u64 = 16;

/// The planner for the raw blocks of one day.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MergePlanner {
    pub(crate) limits: Limits,
    /// Whether blocks are merged regardless of their relative sizes.
    pub(crate) force: bool,
}

/// Blocks to which the size rule applies as a whole.
struct Group<'a> {
    blocks: Vec<&'a BlockEntry>,
    /// Whether the blocks are compacted, and need no rewrite for another reason.
    is_settled: bool,
}

impl MergePlanner {
    /// Returns the jobs that can run now. No block is in two jobs. Their results may lead to
    /// further jobs.
    pub(crate) fn jobs<'a>(&self, blocks: impl IntoIterator<Item = &'a BlockEntry>) -> Vec<Job> {
        self.plan(HashRange::ALL, &Vec::from_iter(blocks))
    }

    /// Plans the jobs for `blocks`, which are all within `range`.
    fn plan(&self, range: HashRange, blocks: &[&BlockEntry]) -> Vec<Job> {
        if blocks.len() < 2 {
            return Vec::new();
        }
        let (wide, narrow) = by_width(range, blocks);
        let halves = range.split(1).flat_map(|half| self.plan(half, &within(&narrow, half)));
        let below: Vec<Job> = halves.collect();
        let sources = if self.is_small(blocks) {
            self.due(blocks.iter().copied().map(Group::single).collect())
        } else {
            self.due_with_wide_blocks(range, wide, narrow, &below)
        };
        if sources.len() < 2 {
            return below;
        }
        let ids: HashSet<Ulid> = sources.iter().map(|block| block.id).collect();
        let (competing, mut jobs): (Vec<Job>, Vec<Job>) =
            below.into_iter().partition(|job| job.blocks.iter().any(|b| ids.contains(&b.id)));
        jobs.extend(self.merge(range, sources, &competing));
        jobs
    }

    /// Returns whether `blocks` are small enough to become one block.
    pub(super) fn is_small(&self, blocks: &[&BlockEntry]) -> bool {
        // Compaction shrinks blocks. Compacted blocks count double, so that a range does not become
        // small while its halves are being compacted.
        let weight = |block: &&BlockEntry| block.size() * if block.level == 0 { 1 } else { 2 };
        // A job that exceeds the disk is divided by hash, so it could never produce one block.
        blocks.iter().map(weight).sum::<u64>() <= self.limits.max_block_size / SMALL_RANGE_DIVISOR
            && blocks.iter().copied().map(scratch_needed).sum::<u64>() <= self.limits.scratch
            && min_series(HashRange::ALL, blocks) <= MAX_BLOCK_SERIES
    }

    /// Applies the size rule. Selects all unsettled groups, plus as many of the smallest settled
    /// groups as `MAX_SIZE_RATIO` allows.
    fn due<'a>(&self, mut groups: Vec<Group<'a>>) -> Vec<&'a BlockEntry> {
        groups.sort_by_cached_key(|group| (group.is_settled, group.size()));
        let (mut others, mut count) = (0_u64, 0);
        for (at, group) in groups.iter().enumerate() {
            let is_worth_it = group.size() <= others.saturating_mul(MAX_SIZE_RATIO);
            if self.force || !group.is_settled || is_worth_it {
                count = at + 1;
            }
            others = others.saturating_add(group.size());
        }
        groups.into_iter().take(count).flat_map(|group| group.blocks).collect()
    }

    /// Selects the wide blocks that are due. Also selects all narrow blocks, if merging them with
    /// the wide blocks is worth it. `below` holds the jobs for the narrow blocks alone.
    fn due_with_wide_blocks<'a>(
        &self,
        range: HashRange,
        wide: Vec<&'a BlockEntry>,
        narrow: Vec<&'a BlockEntry>,
        below: &[Job],
    ) -> Vec<&'a BlockEntry> {
        let planned: HashSet<Ulid> = below.iter().flat_map(|j| &j.blocks).map(|b| b.id).collect();
        let count = narrow.len();
        let (settled, unsettled) =
            narrow.into_iter().partition(|block| block.level > 0 && !planned.contains(&block.id));
        let mut groups: Vec<Group<'_>> = wide.into_iter().map(Group::single).collect();
        groups.push(Group { blocks: settled, is_settled: true });
        groups.push(Group { blocks: unsettled, is_settled: false });
        let due = self.due(groups);
        let (wide, narrow) = by_width(range, &due);
        if wide.is_empty() || narrow.len() < count { wide } else { due }
    }

    /// Returns the next jobs towards merging `sources`. `below` holds the jobs that would merge
    /// some of the same blocks within the halves of `range`.
    fn merge(&self, range: HashRange, mut sources: Vec<&BlockEntry>, below: &[Job]) -> Vec<Job> {
        let (wide, narrow) = by_width(range, &sources);
        let bytes = size(sources.iter().copied());
        // If narrow blocks have been compacted, other compactors may be running the remaining jobs
        // of the same step.
        let has_started = narrow.iter().any(|block| block.level > 0);
        let is_one_block =
            bytes <= self.limits.max_block_size || range.bits() == HashRange::MAX_BITS;
        if self.is_small(&sources) || (narrow.is_empty() && is_one_block) {
            // Merge the shipped blocks of narrower ranges first, and all results only once.
            let of_shipped = |below: &Job| {
                let shipped: Vec<_> = below.blocks.iter().filter(|b| b.level == 0).collect();
                (shipped.len() > 1).then(|| job(&shipped))
            };
            let first: Vec<Job> = below.iter().filter_map(of_shipped).collect();
            if !first.is_empty() && (has_started || sources.len() > MAX_SOURCES) {
                return first;
            }
            // Take the lowest levels first, so that a result is not read again until the end.
            sources.sort_by_key(|block| (block.level, block.range.end, block.id));
            sources.truncate(sources.len().div_ceil(sources.len().div_ceil(MAX_SOURCES)));
            return vec![job(&sources)];
        }
        let max_bytes = self.limits.max_block_size.saturating_mul(MAX_JOB_BLOCKS);
        let unsplit = size(wide.iter().copied().filter(|block| block.level == 0));
        let split = size(narrow.iter().copied().filter(|block| block.level > 0));
        let is_splitting = (1..=split.saturating_mul(MAX_UNSPLIT_RATIO)).contains(&unsplit);
        if sources.len() <= MAX_SOURCES && bytes <= max_bytes && !is_splitting {
            return vec![job(&sources)];
        }
        let parts = round_parts(bytes.div_ceil(self.limits.max_block_size).max(2));
        let mut windows: BTreeMap<i64, Vec<&BlockEntry>> = BTreeMap::new();
        for block in wide {
            windows.entry(window_end(block.range.end)).or_default().push(block);
        }
        let split_job = |mut blocks: Vec<&BlockEntry>| {
            blocks.sort_by_key(|block| block.id);
            let totals = blocks.iter().scan(0, |total, block| {
                *total += block.size();
                Some(*total)
            });
            let count = totals.take_while(|total| *total <= max_bytes).count();
            blocks.truncate(count.clamp(1, MAX_SOURCES));
            Job { parts, ..job(&blocks) }
        };
        windows.into_values().map(split_job).collect()
    }
}

impl<'a> Group<'a> {
    fn single(block: &'a BlockEntry) -> Self {
        Self { blocks: vec![block], is_settled: block.level > 0 }
    }

    fn size(&self) -> u64 {
        size(self.blocks.iter().copied())
    }
}

/// Separates the blocks that need all of `range` from the blocks that fit into one half.
pub(super) fn by_width<'a>(
    range: HashRange,
    blocks: &[&'a BlockEntry],
) -> (Vec<&'a BlockEntry>, Vec<&'a BlockEntry>) {
    blocks.iter().copied().partition(|block| aligned_range(block) == range)
}

/// Returns a lower bound for the number of distinct series in `blocks`, which are all within `range`.
/// The bound is exact if their hash ranges are disjoint, so a split range does not become small.
fn min_series(range: HashRange, blocks: &[&BlockEntry]) -> u64 {
    if blocks.is_empty() {
        return 0;
    }
    let (wide, narrow) = by_width(range, blocks);
    let in_halves = range.split(1).map(|half| min_series(half, &within(&narrow, half))).sum();
    wide.iter().map(|block| block.series).fold(in_halves, u64::max)
}

/// Rounds a number of output blocks up to a power of two that one pass can write.
pub(super) fn round_parts(count: u64) -> u32 {
    count.clamp(1, MAX_OUTPUTS_PER_PASS as u64).next_power_of_two() as u32
}

/// Returns a job for the smallest aligned range that contains `blocks`.
pub(super) fn job(blocks: &[&BlockEntry]) -> Job {
    let first = blocks.iter().map(|block| block.min_hash).min().unwrap_or(0);
    let last = blocks.iter().map(|block| block.max_hash).max().unwrap_or(u64::MAX);
    let range = HashRange::covering(first, last);
    let parts = round_parts(min_series(range, blocks).div_ceil(MAX_BLOCK_SERIES));
    Job { parts, ..Job::new(blocks.iter().copied().cloned().collect(), range) }
}
