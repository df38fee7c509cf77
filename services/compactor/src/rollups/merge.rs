//! Builds rollups in the pass that merges their raw blocks, so that the samples are fetched once.
//!
//! A merge performs the rollup job of its hash range if it reads all sources of that job. The merge
//! is committed first, and the rollups follow in a second commit. The merge never depends on them.
//! If they are abandoned at any step, they stay due, and their job reads the merged blocks instead.

use std::collections::HashSet;

use ulid::Ulid;
use varve_block::{BlockEntry, CompactTarget};
use varve_bucket::Change;
use varve_bucket::catalog::Cause;
use varve_model::{Error, SeriesFilter, TenantId, TimeRange, WEEK_MS};

use super::ROLLUPS;
use super::plan::{Days, Deadlines, RollupJob};
use crate::compaction::{Outcome, OutputSpec};
use crate::plan::{Job, scratch_needed};
use crate::tenant_run::TenantRun;
use crate::{Compactor, Retention};

impl Compactor {
    /// Merges raw blocks of one day, and builds the rollups that are due for them. Returns whether
    /// the catalog changed.
    ///
    /// # Errors
    /// Fails if the bucket or the disk is unavailable. The merge may have been committed.
    pub(crate) async fn merge_and_roll_up(
        &self,
        tenant: &TenantId,
        merge: &Job,
        filter: &SeriesFilter,
        run: &mut TenantRun,
    ) -> Result<bool, Error> {
        let (retention, mut job, mut old) = (self.retention(tenant), merge.clone(), Vec::new());
        let mut output = OutputSpec::new(vec![CompactTarget::default()], filter);
        if let Some(rollup) = self.rollup_of_merge(tenant, merge, &retention).await? {
            let (own, day) = (merge.range, rollup.job.range);
            job.range = TimeRange::new(own.start.min(day.start), own.end.max(day.end));
            (output.extra_rollups, old) = (rollup.targets, rollup.old);
            output.drops_large_rollups = retention.min_density > 0;
        }
        let blocks = match self.build_blocks(tenant, &job, output).await? {
            Ok(blocks) => blocks,
            Err(outcome) => return Ok(self.record_outcome(outcome, &job.blocks, run)),
        };
        let (mut merged, rollups): (Vec<BlockEntry>, Vec<BlockEntry>) =
            blocks.into_iter().partition(|block| block.resolution == 0);

        let change = Change::replace(Cause::Merge, merged.clone(), &job.blocks);
        let outcome = self.commit_replacement(tenant, change).await?;
        let Outcome::Committed(ids) = &outcome else {
            return Ok(self.record_outcome(outcome, &job.blocks, run));
        };
        // The commit may have renewed the blocks, which changes their IDs.
        merged.iter_mut().zip(ids).for_each(|(block, id)| block.id = *id);
        self.record_outcome(outcome, &job.blocks, run);

        if !rollups.is_empty() {
            old.retain(|old| rollups.iter().any(|new| new.resolution == old.resolution));
            let change = Change::replace(Cause::Rollup, rollups, &old).requiring(&merged);
            let outcome = self.commit_replacement(tenant, change).await?;
            self.record_outcome(outcome, &old, run);
        }
        Ok(true)
    }

    /// Returns the rollup job that has the hash range and the sources of `merge`, if it is due and
    /// the disk has space for both outputs.
    async fn rollup_of_merge(
        &self,
        tenant: &TenantId,
        merge: &Job,
        retention: &Retention,
    ) -> Result<Option<RollupJob>, Error> {
        let (age, limits) = (self.clock.now_ms().saturating_sub(merge.day()), self.limits()?);
        let mut resolutions = ROLLUPS.to_vec();
        resolutions.retain(|r| {
            retention.rollup_age(*r).is_some_and(|due| due <= age)
                && retention.keeps_rollups(*r, age)
        });
        let scratch: u64 = merge.blocks.iter().map(scratch_needed).sum();
        if resolutions.is_empty() || scratch.saturating_mul(2) > limits.scratch {
            return Ok(None);
        }
        let newest = self.catalog.refresh(tenant).await?;
        let blocks = newest.blocks(merge.range.whole(WEEK_MS)).await?;
        // Only merged blocks show whether an expiring day is worth its rollups, so no day expires.
        let deadlines =
            Deadlines { rolled_up: merge.day(), closed: i64::MIN, rollups_expired: i64::MIN };
        let days = Days::new(blocks, newest.raw_horizon(), deadlines);
        let day = days.get(merge.day()).filter(|day| !day.is_expiring && !day.range.is_week());
        let Some(day) = day else { return Ok(None) };

        let mut dense = Vec::new();
        for resolution in resolutions {
            let is_sparse = days.is_optional(day, resolution)
                && self.is_sparse_for_merge(tenant, day, resolution, retention.min_density).await?;
            dense.extend((!is_sparse).then_some(resolution));
        }
        let sources: HashSet<Ulid> = merge.blocks.iter().map(|block| block.id).collect();
        let is_merged = |RollupJob { job, .. }: &RollupJob| {
            job.hashes == merge.hashes && job.blocks.iter().all(|block| sources.contains(&block.id))
        };
        let jobs = days.jobs(day, &dense, newest.version(), limits, (self.cluster_format)());
        Ok(jobs.into_iter().find(is_merged))
    }
}
