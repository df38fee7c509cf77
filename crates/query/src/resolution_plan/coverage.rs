//! Computes the time ranges that the rollups of one resolution cover.

use varve_block::BlockEntry;
use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{Deletion, TimeRange, TimeRanges};

use super::whole_rows;

/// The time ranges that the rollups of one resolution cover.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// The time ranges in which the rollups summarize all samples of all series. The only
    /// exceptions are late samples, which arrived after the rollups were built.
    pub(super) complete: TimeRanges,
    /// The time ranges in which the rollups include at least some series.
    pub(super) partial: TimeRanges,
    /// The time ranges in which a rollup omits the second moments.
    without_moments: TimeRanges,
    /// The time ranges of the rollups in time order, each with the catalog version that its rollups
    /// were built from. Raw samples that were committed after that version are missing from the
    /// rollups.
    pub(super) source_versions: Vec<(TimeRange, u64)>,
}

impl Coverage {
    /// Computes the coverage of the rollups among `blocks`. `expired` holds the time ranges in
    /// which raw samples no longer exist.
    ///
    /// If samples in a range were deleted after its rollup was built, the range does not count as
    /// complete. It is then read from raw samples for as long as they exist.
    pub(super) fn new(
        blocks: &[BlockEntry],
        deletions: &[Deletion],
        resolution: Resolution,
        expired: &TimeRanges,
    ) -> Self {
        let of: Vec<&BlockEntry> = blocks
            .iter()
            .filter(|b| b.is_derived_rollup() && b.resolution == resolution.ms())
            .collect();
        let mut bounds: Vec<i64> = of.iter().flat_map(|b| [b.range.start, b.range.end]).collect();
        bounds.sort_unstable();
        bounds.dedup();
        let (mut complete, mut source_versions) = (Vec::new(), Vec::new());
        for pair in bounds.windows(2) {
            let time = TimeRange::new(pair[0], pair[1]);
            let overlapping = of.iter().filter(|b| b.range.overlaps(&time));
            let Some(known) = overlapping.clone().map(|b| b.source_version).min() else { continue };
            source_versions.push((time, known));
            if all_hashes(overlapping.map(|b| (b.min_hash, b.max_hash)).collect()) {
                complete.push(time);
            }
        }
        let complete: TimeRanges = complete.into_iter().collect();
        // Late samples arrived after the rollups were built, so they must be read from raw blocks.
        // If they were compacted into a day's main raw block, that block contains all series and is
        // read instead of the rollups. If they are in a separate block, that block is read in
        // addition to the rollups.
        let raw = || blocks.iter().filter(|b| b.resolution == 0);
        let first = |block: &BlockEntry| {
            source_versions.partition_point(|(t, _)| t.end <= block.range.start)
        };
        let unknown = |block: &&BlockEntry| {
            let overlapping = source_versions[first(block)..]
                .iter()
                .take_while(|(t, _)| t.start < block.range.end);
            overlapping.into_iter().any(|(_, version)| block.data_version > *version)
        };
        let late =
            raw().filter(unknown).filter(|b| b.has_significant_share(raw())).map(|b| b.range);
        let applies = |d: &&Deletion| of.iter().any(|b| b.may_be_affected_by(d));
        let deleted = deletions.iter().filter(applies).map(|d| whole_rows(d.range));
        let late: TimeRanges = late.chain(deleted).collect();
        let complete = complete.without(&late.without(expired));
        let partial = of.iter().map(|b| b.range).collect();
        let without_moments = of.iter().filter(|b| b.lacks_moments).map(|b| b.range).collect();
        Self { complete, partial, without_moments, source_versions }
    }

    /// Returns the complete time ranges, except where `needs` requests missing second moments.
    pub(super) fn providing(&self, needs: RollupNeeds) -> TimeRanges {
        match needs.squares || needs.products {
            true => self.complete.without(&self.without_moments),
            false => self.complete.clone(),
        }
    }
}

/// Returns whether the inclusive intervals together cover every possible series hash, from 0 to
/// `u64::MAX`.
fn all_hashes(mut intervals: Vec<(u64, u64)>) -> bool {
    intervals.sort_unstable();
    let mut next = 0;
    for (min, max) in intervals {
        if min > next {
            return false;
        }
        match max.checked_add(1) {
            Some(after) => next = after.max(next),
            None => return true,
        }
    }
    false
}
