//! Selects the raw blocks to merge if a rollup has more overlapping sources than one pass can read.
//!
//! The sources of a job have a hash in common, and its output blocks are disjoint. Each job therefore
//! reduces the overlap at that hash and increases it nowhere, however many blocks it writes.

use std::collections::BTreeMap;

use varve_block::{BlockEntry, MAX_SOURCES};

use super::merges::job;
use super::{Job, day_of, deepest_hash};

/// Returns the next merge that reduces the overlap of `blocks`, or `None` if at most [`MAX_SOURCES`]
/// of them overlap. Only blocks of the same day are merged, smallest first.
pub(crate) fn overlap_job(blocks: &[BlockEntry]) -> Option<Job> {
    let (_, hash) = deepest_hash(blocks).filter(|(depth, _)| *depth > MAX_SOURCES)?;
    let mut days: BTreeMap<i64, Vec<&BlockEntry>> = BTreeMap::new();
    for block in blocks.iter().filter(|block| block.matches_hashes(hash, hash)) {
        if let Some(day) = day_of(block.range) {
            days.entry(day).or_default().push(block);
        }
    }
    let mut sources = days.into_values().max_by_key(Vec::len).filter(|day| day.len() > 1)?;
    sources.sort_by_key(|block| (block.size(), block.id));
    sources.truncate(MAX_SOURCES);
    let first = sources.iter().map(|block| block.min_hash).min()?;
    let last = sources.iter().map(|block| block.max_hash).max()?;
    Some(Job { hashes: first..=last, ..job(&sources) })
}

#[cfg(test)]
mod tests {
    use varve_model::{TimeRange, WEEK_MS};

    use super::*;
    use crate::plan::tests::{ALL, block};

    const LOWER: (u64, u64) = (0, u64::MAX / 2);
    const UPPER: (u64, u64) = (u64::MAX / 2 + 1, u64::MAX);

    #[test]
    fn smallest_blocks_are_merged_only_where_too_many_overlap() {
        let mut blocks: Vec<BlockEntry> =
            (0..128).map(|id| block(id, 0, 0, 1, if id < 64 { LOWER } else { UPPER })).collect();
        assert_eq!(overlap_job(&blocks), None);
        blocks.insert(0, block(128, 0, 1, 100, UPPER));
        let job = overlap_job(&blocks).unwrap();
        assert_eq!(job.blocks, blocks[65..]);
        assert_eq!(job.hashes.into_inner(), UPPER);
    }

    #[test]
    fn late_blocks_of_a_week_are_merged_within_their_day() {
        let mut blocks: Vec<BlockEntry> =
            (0..64).map(|id| block(id, if id < 40 { 0 } else { 12 }, 0, 1, ALL)).collect();
        blocks.push(BlockEntry { range: TimeRange::new(0, WEEK_MS), ..block(64, 0, 2, 1, ALL) });
        assert_eq!(overlap_job(&blocks).unwrap().blocks, blocks[..40]);
    }
}
