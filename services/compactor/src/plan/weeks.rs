//! Selects the raw blocks of one week to merge into *week blocks*, whose range is the whole week.
//!
//! The jobs follow the hash ranges of the days. Small ranges are merged into one block, and a range
//! whose week is too large for one block is split. Late samples stay in the blocks of their days
//! until they reach a quarter of the week blocks that they overlap (`MAX_SIZE_RATIO`).
//!
//! Imported days are merged only with days of the same imports, so that an import can be undone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use ulid::Ulid;
use varve_block::{BlockEntry, MAX_SOURCES};
use varve_model::{DAY_MS, HashRange, TimeRange, WEEK_MS};

use super::merges::{
    MAX_BLOCK_SERIES, MAX_JOB_BLOCKS, SMALL_RANGE_DIVISOR, by_width, job, round_parts,
};
use super::{Job, MAX_SIZE_RATIO, depth, size, within};

/// The planner for the raw blocks of one week.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WeekPlanner<'a> {
    pub(crate) week: TimeRange,
    /// The readable raw blocks within the week.
    pub(crate) blocks: &'a [BlockEntry],
    /// The value of `compactor.max_block_size`.
    pub(crate) max_block_size: u64,
    /// Whether late samples are merged regardless of their size.
    pub(crate) force: bool,
}

impl WeekPlanner<'_> {
    /// Returns the jobs of the week. No block is in two jobs.
    pub(crate) fn jobs(&self) -> Vec<Job> {
        let mut by_imports: BTreeMap<&[Ulid], Vec<&BlockEntry>> = BTreeMap::new();
        for block in self.blocks {
            let provenance = &block.provenance;
            let imports = if provenance.is_only_imported() { provenance.imports() } else { &[] };
            by_imports.entry(imports).or_default().push(block);
        }
        by_imports.values().flat_map(|blocks| self.plan(HashRange::ALL, blocks)).collect()
    }

    /// Plans the jobs for `blocks`, which are all within `hashes`.
    fn plan(&self, hashes: HashRange, blocks: &[&BlockEntry]) -> Vec<Job> {
        if blocks.iter().all(|block| block.is_raw_week()) {
            return Vec::new();
        }
        let (wide, narrow) = by_width(hashes, blocks);
        let fits =
            size(blocks.iter().copied()) <= self.max_block_size.saturating_mul(MAX_JOB_BLOCKS);
        if (self.is_small(blocks) || (fits && !wide.is_empty()))
            && let Some(job) = self.job_if_due(blocks.to_vec())
        {
            return vec![job];
        }
        let halves = hashes.split(1).flat_map(|half| self.plan(half, &within(&narrow, half)));
        halves.chain(self.job_if_due(wide)).collect()
    }

    /// Returns whether `blocks` are small enough to become one block, whatever their hash ranges.
    fn is_small(&self, blocks: &[&BlockEntry]) -> bool {
        // Merging shrinks blocks and removes repeated series. Week blocks get a higher weight, so
        // that a range does not become small while its halves are being merged.
        let total = |amount: fn(&BlockEntry) -> u64, weight: u64| -> u64 {
            blocks.iter().map(|b| amount(b) * if b.is_raw_week() { weight } else { 1 }).sum()
        };
        total(BlockEntry::size, 2) <= self.max_block_size / SMALL_RANGE_DIVISOR
            && total(|block| block.series, (WEEK_MS / DAY_MS) as u64) <= MAX_BLOCK_SERIES
    }

    /// Returns the job that merges `sources`, if their days are large enough to justify it.
    fn job_if_due(&self, mut sources: Vec<&BlockEntry>) -> Option<Job> {
        let days: Vec<_> = sources.iter().copied().filter(|block| !block.is_raw_week()).collect();
        let is_affected = |week: &&BlockEntry| {
            week.is_raw_week()
                && days.iter().any(|b| b.matches_hashes(week.min_hash, week.max_hash))
        };
        let merged = size(self.blocks.iter().filter(is_affected));
        let is_worth_it = merged <= size(days.iter().copied()).saturating_mul(MAX_SIZE_RATIO);
        if days.is_empty() || !(is_worth_it || self.force) {
            return None;
        }
        if depth(sources.iter().copied()) > MAX_SOURCES {
            sources.sort_by_key(|block| (Reverse(block.size()), block.id));
            sources.truncate(MAX_SOURCES);
        }
        let parts = round_parts(max_series(&sources).div_ceil(MAX_BLOCK_SERIES));
        Some(Job { range: self.week, parts, ..job(&sources) })
    }
}

/// Returns an upper bound for the number of distinct series in `blocks`. Pods may be replaced
/// daily, so blocks count in full unless their digests show that they have the same series.
fn max_series(blocks: &[&BlockEntry]) -> u64 {
    let mut seen = HashSet::new();
    let is_new = |b: &&&BlockEntry| b.digests.as_ref().is_none_or(|d| seen.insert(d.series));
    blocks.iter().filter(is_new).map(|block| block.series).sum()
}

#[cfg(test)]
mod tests {
    use varve_block::Provenance;

    use super::*;
    use crate::plan::tests::{ALL, block};

    const MB: u64 = 1 << 20;
    const WEEK: TimeRange = TimeRange { start: 0, end: WEEK_MS };

    /// Returns one block of `size` bytes for each day and each of `2^bits` hash ranges.
    fn days(bits: u32, size: u64) -> Vec<BlockEntry> {
        let all = HashRange::ALL.split(bits).flat_map(|hashes| (0..7).map(move |d| (d, hashes)));
        let day = |(id, (day, hashes)): (u64, (i64, HashRange))| {
            block(id, 12 * day, 1, size, (hashes.first(), hashes.last()))
        };
        (0..).zip(all).map(day).collect()
    }

    fn jobs(blocks: &[BlockEntry], force: bool) -> Vec<Job> {
        WeekPlanner { week: WEEK, blocks, max_block_size: 4096 * MB, force }.jobs()
    }

    /// Returns the number of sources of each job.
    fn sources(blocks: &[BlockEntry]) -> Vec<usize> {
        jobs(blocks, false).iter().map(|job| job.blocks.len()).collect()
    }

    #[test]
    fn large_ranges_are_separate_jobs_and_small_ranges_are_merged() {
        assert_eq!(sources(&days(2, MB)), [28]);
        assert_eq!(sources(&days(2, 50 * MB)), [14, 14]);
        assert_eq!(sources(&days(2, 4000 * MB)), [7; 4]);
        assert_eq!(jobs(&days(0, MB)[..1], false)[0].range, WEEK);
    }

    #[test]
    fn wide_block_does_not_turn_a_large_week_into_one_job() {
        let with_wide = |size| [days(2, size), vec![block(99, 0, 0, 1, ALL)]].concat();
        assert_eq!(sources(&with_wide(50 * MB)), [29]);
        assert_eq!(sources(&with_wide(4000 * MB)), [7, 7, 7, 7, 1]);
    }

    #[test]
    fn job_stays_in_the_plan_while_other_jobs_are_committed() {
        let mut blocks = days(1, 80 * MB);
        let [first, second]: [Job; 2] = jobs(&blocks, false).try_into().unwrap();
        blocks.retain(|block| !first.blocks.contains(block));
        let hashes = first.hashes.into_inner();
        blocks.push(BlockEntry { range: WEEK, ..block(99, 0, 2, 300 * MB, hashes) });
        assert_eq!(jobs(&blocks, false), [second]);
    }

    #[test]
    fn week_is_rewritten_once_late_blocks_reach_a_quarter_of_its_size() {
        let week = BlockEntry { range: WEEK, ..block(0, 0, 2, 100, ALL) };
        let with_late = |size| [week.clone(), block(1, 30, 0, size, ALL)];
        assert_eq!((sources(&with_late(24)), sources(&with_late(25))), (vec![], vec![2]));
        assert_eq!((jobs(&with_late(1), true).len(), jobs(&[week], true).len()), (1, 0));
    }

    #[test]
    fn output_is_split_if_its_days_may_have_too_many_series() {
        let mut blocks = days(0, MB);
        blocks.iter_mut().for_each(|block| block.series = 1_000_000);
        assert_eq!(jobs(&blocks, false)[0].parts, 4);
    }

    #[test]
    fn imported_days_are_not_merged_with_other_days() {
        let (mut blocks, import) = (days(0, MB), Provenance::import(Ulid::from_parts(1, 1)));
        blocks[..3].iter_mut().for_each(|block| block.provenance = import.clone());
        assert_eq!(sources(&blocks), [4, 3]);
    }
}
