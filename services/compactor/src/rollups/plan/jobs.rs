//! Plans the jobs that build the rollups of one day, one job per hash range.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_block::{BlockEntry, CompactTarget};
use varve_model::format;
use varve_model::rollup::Resolution;

use super::{Day, Days};
use crate::plan::{Job, Limits, rollup_ranges, time_range};

/// The first and the last hash of a range, which may be unaligned.
type Hashes = (u64, u64);

/// The work that updates the rollups of a day in one hash range.
pub(in crate::rollups) struct RollupJob {
    /// The job, whose sources are all readable raw blocks of the hash range. Its time range is the
    /// same for all hash ranges, because queries use only the times that every range covers.
    pub(in crate::rollups) job: Job,
    /// One target for each resolution that is missing or outdated in the hash range.
    pub(in crate::rollups) targets: Vec<CompactTarget>,
    /// The outdated rollups that the output replaces.
    pub(in crate::rollups) old: Vec<BlockEntry>,
}

impl Days {
    /// Returns the jobs that update the rollups of `day` in `resolutions`. `source_version` is the
    /// catalog version of these days. A resolution is skipped while it has a joined rollup.
    pub(in crate::rollups) fn jobs(
        &self,
        day: &Day,
        resolutions: &[Resolution],
        source_version: u64,
        limits: Limits,
        cluster_format: u32,
    ) -> Vec<RollupJob> {
        let mut resolutions = resolutions.to_vec();
        resolutions.retain(|r| day.is_due(*r) && day.rollups_of(*r).all(|b| day.contains(b)));
        // Release 0.1.0 can hide a missing hash range. Before the raw horizon, the first rollup would
        // keep the other ranges from becoming due.
        let follows_merges = cluster_format >= format::RANGE_ROLLUPS
            && day.range.end > self.raw_horizon
            && !day.has_quarantined_block();
        let merge_ranges = follows_merges.then(|| day.merge_ranges(&resolutions, limits));
        let mut due: BTreeMap<Hashes, Vec<Resolution>> = BTreeMap::new();
        for resolution in resolutions {
            let ranges = merge_ranges.clone().unwrap_or_else(|| day.replaceable_ranges(resolution));
            for hashes in ranges.into_iter().filter(|hashes| day.is_due_in(resolution, *hashes)) {
                due.entry(hashes).or_default().push(resolution);
            }
        }
        due.iter().map(|(hashes, due)| day.job(*hashes, due, source_version)).collect()
    }
}

impl Day {
    /// Returns whether rollups can be built and would include more data than the existing ones.
    pub(super) fn is_due(&self, resolution: Resolution) -> bool {
        !self.has_spanning_block
            && !self.is_covered(resolution, u64::MAX)
            && self.replaceable_ranges(resolution).iter().any(|r| self.is_due_in(resolution, *r))
    }

    /// Returns whether a job should update the rollups of `resolution` in one hash range.
    fn is_due_in(&self, resolution: Resolution, (first, last): Hashes) -> bool {
        let part = self.within((first, last));
        // Queries compare each raw block with the oldest rollup of its time, in any hash range.
        let data_version = self.readable().map(|b| b.data_version).max().unwrap_or_default();
        let is_inside = |block: &BlockEntry| first <= block.min_hash && block.max_hash <= last;
        // A new rollup would lack the samples of a quarantined raw block. Build one only if the
        // other raw blocks could not expire otherwise.
        (self.is_expiring || !part.has_quarantined_block())
            && part.readable().next().is_some()
            // A rollup of this range could never cover a wider raw block.
            && part.readable().all(is_inside)
            && part.rollups_of(resolution).all(|block| is_inside(block))
            && !part.includes(resolution, data_version)
    }

    /// Returns the hash ranges in which the merges of the day end.
    fn merge_ranges(&self, resolutions: &[Resolution], limits: Limits) -> Vec<Hashes> {
        let rollups = resolutions.iter().flat_map(|r| self.rollups_of(*r)).map(Arc::as_ref);
        let (raw, rollups) = (Vec::from_iter(self.readable()), Vec::from_iter(rollups));
        rollup_ranges(&raw, &rollups, limits).iter().map(|r| (r.first(), r.last())).collect()
    }

    /// Returns the hash ranges that remain without the irreplaceable rollups of `resolution`. A day
    /// without such rollups has one range of all hashes.
    fn replaceable_ranges(&self, resolution: Resolution) -> Vec<Hashes> {
        let kept = self.rollups_of(resolution).filter(|block| self.is_irreplaceable(block));
        kept.fold(vec![(0, u64::MAX)], |ranges, block| {
            let remainders = |(first, last): Hashes| {
                let before =
                    (first < block.min_hash).then(|| (first, last.min(block.min_hash - 1)));
                let after = (block.max_hash < last).then(|| (first.max(block.max_hash + 1), last));
                before.into_iter().chain(after)
            };
            ranges.into_iter().flat_map(remainders).collect()
        })
    }

    fn job(&self, hashes: Hashes, resolutions: &[Resolution], source_version: u64) -> RollupJob {
        let part = self.within(hashes);
        let (mut targets, mut old) = (Vec::new(), Vec::new());
        for &resolution in resolutions {
            // Record the old rollups, so that a rebuilt catalog lists only the new rollups.
            let replaces = part.rollups_of(resolution).map(|block| block.id).collect();
            let periods = Vec::new();
            targets.push(CompactTarget { resolution, source_version, periods, replaces });
            old.extend(part.rollups_of(resolution).map(|block| BlockEntry::clone(block)));
        }
        let (blocks, range) = (part.readable().cloned().collect(), time_range(self.readable()));
        let job = Job { blocks, range, hashes: hashes.0..=hashes.1, parts: 1 };
        RollupJob { job, targets, old }
    }

    /// Returns this day with only the blocks that overlap a hash range.
    fn within(&self, (first, last): Hashes) -> Self {
        let overlaps = |block: &BlockEntry| block.matches_hashes(first, last);
        Self {
            raw: self.raw.iter().filter(|block| overlaps(block)).cloned().collect(),
            rollups: self.rollups.iter().filter(|block| overlaps(block)).cloned().collect(),
            ..*self
        }
    }
}
