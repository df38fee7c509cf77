//! Divides the joining of consecutive rollups into jobs.
//!
//! Rollups of one resolution must not overlap. A job therefore reads all rollups within its time
//! range and hash range. A join is complete when all of its rollups have the same time range.

use varve_block::{BlockEntry, MAX_SOURCES};
use varve_model::{HashRange, TimeRange};

use super::{Job, aligned_range, depth, size, time_range, within};

/// Returns whether the rollups have different time ranges.
pub(crate) fn needs_join(blocks: &[BlockEntry]) -> bool {
    blocks.windows(2).any(|pair| pair[0].range != pair[1].range)
}

/// Returns independent jobs that join `blocks`. Their results may need to be joined again, if one
/// job cannot read all periods.
pub(crate) fn join_jobs(blocks: &[BlockEntry], max_block_size: u64) -> Vec<Job> {
    plan(time_range(blocks), HashRange::ALL, &Vec::from_iter(blocks), max_block_size)
}

fn plan(range: TimeRange, hashes: HashRange, blocks: &[&BlockEntry], max_size: u64) -> Vec<Job> {
    let all = || blocks.iter().copied();
    if all().all(|block| block.range == range) {
        return Vec::new();
    }
    let is_large = size(all()) > max_size || blocks.len() > MAX_SOURCES;
    if is_large && all().all(|block| aligned_range(block) != hashes) {
        let of_half = |half| plan(range, half, &within(blocks, half), max_size);
        return hashes.split(1).flat_map(of_half).collect();
    }
    if depth(all()) > MAX_SOURCES
        && let Some(time) = middle_boundary(blocks)
    {
        let (before, after): (Vec<_>, Vec<_>) = all().partition(|block| block.range.end <= time);
        let of_part = |part: Vec<&BlockEntry>| {
            plan(time_range(part.iter().copied()), hashes, &part, max_size)
        };
        return [before, after].into_iter().flat_map(of_part).collect();
    }
    vec![Job { range, ..Job::new(all().cloned().collect(), hashes) }]
}

/// Returns the middle one of the times that separate the blocks without cutting through a block.
fn middle_boundary(blocks: &[&BlockEntry]) -> Option<i64> {
    let mut ranges: Vec<TimeRange> = blocks.iter().map(|block| block.range).collect();
    ranges.sort_unstable();
    let (mut end, mut boundaries) = (ranges.first()?.end, Vec::new());
    for range in ranges {
        if range.start >= end {
            boundaries.push(end);
        }
        end = end.max(range.end);
    }
    boundaries.get(boundaries.len() / 2).copied()
}
