//! Plans the jobs that build the rollups of one day, one job per hash range.

use std::sync::Arc;

use varve_block::{BlockEntry, CompactTarget};
use varve_model::HashRange;
use varve_model::rollup::Resolution;

use super::{Day, Days};
use crate::plan::{Job, Limits, rollup_ranges, time_range};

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
    ) -> Vec<RollupJob> {
        let mut resolutions = resolutions.to_vec();
        resolutions.retain(|r| day.is_due(*r) && day.rollups_of(*r).all(|b| day.contains(b)));
        // Queries compare each raw block with the oldest rollup of its time, in any hash range.
        let data_version = day.readable().map(|block| block.data_version).max().unwrap_or_default();
        let job = |hashes: HashRange| {
            let part = day.within(hashes);
            let (mut targets, mut old) = (Vec::new(), Vec::new());
            for &resolution in resolutions.iter().filter(|r| !part.includes(**r, data_version)) {
                // Record the old rollups, so that a rebuilt catalog lists only the new rollups.
                let replaces = part.rollups_of(resolution).map(|block| block.id).collect();
                let periods = Vec::new();
                targets.push(CompactTarget { resolution, source_version, periods, replaces });
                old.extend(part.rollups_of(resolution).map(|block| BlockEntry::clone(block)));
            }
            let job = Job::new(part.readable().cloned().collect(), hashes);
            let job = Job { range: time_range(day.readable()), ..job };
            (!targets.is_empty()).then_some(RollupJob { job, targets, old })
        };
        self.hash_ranges(day, &resolutions, limits).into_iter().filter_map(job).collect()
    }

    fn hash_ranges(&self, day: &Day, resolutions: &[Resolution], limits: Limits) -> Vec<HashRange> {
        // In these days, the first rollup would keep the other hash ranges from becoming due.
        if day.range.end <= self.raw_horizon || day.has_quarantined_block() {
            return vec![HashRange::ALL];
        }
        let rollups = resolutions.iter().flat_map(|r| day.rollups_of(*r)).map(Arc::as_ref);
        rollup_ranges(&Vec::from_iter(day.readable()), &Vec::from_iter(rollups), limits)
    }
}

impl Day {
    /// Returns this day with only the blocks that overlap `hashes`.
    fn within(&self, hashes: HashRange) -> Self {
        let overlaps = |block: &BlockEntry| block.matches_hashes(hashes.first(), hashes.last());
        Self {
            raw: self.raw.iter().filter(|block| overlaps(block)).cloned().collect(),
            rollups: self.rollups.iter().filter(|block| overlaps(block)).cloned().collect(),
            ..*self
        }
    }
}
