//! Builds rollups (downsampled blocks) for days that are old enough, and joins the daily rollups
//! into blocks of one or several weeks.
//!
//! Each hash range of a day is rolled up from all of its raw blocks in one job, so rollups of one
//! resolution never overlap. The merge of these blocks usually performs that job (`merge`).
//!
//! Samples that arrive after that are *late*, and queries read them from raw blocks until the day is
//! rolled up again. This happens once the late samples have been compacted with the rest of the day,
//! and at the latest before the day's raw samples expire. If the day is part of a joined rollup, that
//! rollup is split first. The `plan` module decides when each step is due.
//!
//! The jobs are divided among the compactors. A step waits while another compactor has work to do in
//! its days, because that work would make the result obsolete.
//!
//! A rollup's `BlockEntry::source_version` is a catalog version. The rollup includes all raw
//! samples that were in the catalog at that version. In a joined rollup, this holds for every day.

mod backfill;
mod cutoffs;
mod density;
mod expire;
mod merge;
mod overlap;
mod plan;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use varve_block::CompactTarget;
use varve_bucket::catalog::Cause;
use varve_bucket::{Change, Snapshot};
use varve_model::rollup::Resolution;
use varve_model::{Error, SeriesFilter, TenantId, TimeRange, WEEK_MS};

pub(crate) use self::density::Densities;
pub(crate) use self::expire::SHIPPING_GRACE_MS;
pub(crate) use self::plan::without_days;
use self::plan::{Days, Deadlines, DueDays, RollupJob};
use crate::compaction::{OutputSpec, target_like};
use crate::plan::{Job, join_jobs};
use crate::tenant_run::{TenantRun, Trigger};
use crate::{Compactor, Retention};

/// The resolutions to which days are rolled up.
const ROLLUPS: [Resolution; 2] = [Resolution::FiveMinutes, Resolution::Hour];

/// Maximum total length of the days that a periodic run rolls up before they expire. Otherwise, the
/// first rollups of a long history would delay retention, the size limit and garbage collection.
const MAX_ROLLED_UP_MS: i64 = 2 * WEEK_MS;

/// One pass over a tenant's rollups.
struct RollupPass<'a> {
    compactor: &'a Compactor,
    tenant: &'a TenantId,
    retention: Retention,
    run: &'a mut TenantRun,
    first_error: Option<Error>,
}

impl Compactor {
    /// Builds the daily rollups that are due and joins them into longer blocks. A failure for one
    /// day does not affect other days.
    ///
    /// # Errors
    /// Returns the first error after finishing all other work.
    pub(crate) async fn roll_up(
        &self,
        tenant: &TenantId,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let retention = self.retention(tenant);
        if retention.rollup_age(Resolution::Raw).is_none() {
            return Ok(());
        }
        let mut round = RollupPass { compactor: self, tenant, retention, run, first_error: None };
        let source_version = round.build_due().await?;
        round.backfill().await?;
        for resolution in round.resolutions() {
            round.join(resolution, source_version).await?;
        }
        round.first_error.map_or(Ok(()), Err)
    }

    /// Returns the filter of the series to keep in the day that ends at `day`.
    fn filter(&self, tenant: &TenantId, day: i64) -> SeriesFilter {
        self.retention(tenant).filter(self.clock.now_ms().saturating_sub(day))
    }
}

impl RollupPass<'_> {
    /// Returns the resolutions to which the tenant's days are rolled up.
    fn resolutions(&self) -> Vec<Resolution> {
        ROLLUPS.into_iter().filter(|r| self.retention.rollup_age(*r).is_some()).collect()
    }

    /// Rolls up the due days, newest first, to both resolutions at once if both are due. Returns the
    /// catalog version from which the rollups were built.
    async fn build_due(&mut self) -> Result<u64, Error> {
        let mut due: BTreeMap<i64, BTreeSet<Resolution>> = BTreeMap::new();
        for resolution in self.resolutions() {
            let (_, days) = self.days(resolution).await?;
            for batch in days.due(resolution) {
                let split_result = self.split(&batch).await;
                self.ok_or_log(split_result);
                for day in &batch.days {
                    due.entry(day.end).or_default().insert(resolution);
                }
            }
        }
        let (newest, days) = self.days(Resolution::Raw).await?;
        for (end, resolutions) in due.into_iter().rev() {
            let rolled = self.roll_up(end, &days, &resolutions, newest.version()).await;
            self.ok_or_log(rolled);
        }
        self.compactor.densities.retain(self.tenant, &days.raw_block_ids());
        Ok(newest.version())
    }

    /// Splits multi-day rollups so that some of their days can be rolled up again. A quarantined
    /// rollup cannot be read and is removed instead. The planner selects a quarantined rollup only
    /// if all of its days can be rebuilt from raw samples.
    async fn split(&mut self, due: &DueDays) -> Result<(), Error> {
        for block in &due.joined {
            let days = due.days.iter().filter(|day| day.overlaps(&block.range));
            let days: Vec<i64> = days.map(|day| day.end).collect();
            let job = Job::rewrite(block.clone());
            if days.is_empty() || !self.claims(&job) {
                days.into_iter().for_each(|day| self.run.await_day(day));
                continue;
            }
            if block.quarantine_reason.is_some() {
                let change = Change::remove(Cause::Rollup, [block]);
                self.compactor.catalog.commit(self.tenant, change).await?;
                self.run.summary.replaced.push(block.id);
                continue;
            }
            let periods = plan::parts(block.range, &due.days);
            self.compact(&job, CompactTarget { periods, ..target_like(block) }).await?;
        }
        Ok(())
    }

    /// Builds the missing and outdated rollups of one day or merged week, in the hash ranges that the
    /// run claims.
    async fn roll_up(
        &mut self,
        end: i64,
        days: &Days,
        resolutions: &BTreeSet<Resolution>,
        source_version: u64,
    ) -> Result<(), Error> {
        let Some(day) = days.get(end) else { return Ok(()) };
        let mut needed = Vec::new();
        for &resolution in resolutions {
            if !(days.is_optional(day, resolution) && self.is_sparse(day, resolution).await?) {
                needed.push(resolution);
            }
        }
        let is_deferred = self.run.trigger == Trigger::Interval
            && !day.is_expiring
            && self.run.rolled_up_ms >= MAX_ROLLED_UP_MS;
        let must_wait = is_deferred || self.run.awaits(day.range);
        let (limits, format) = (self.compactor.limits()?, (self.compactor.cluster_format)());
        for rollup in days.jobs(day, &needed, source_version, limits, format) {
            if must_wait || !self.claims(&rollup.job) {
                self.run.await_day(end);
                continue;
            }
            // The range's share of the day is rounded up to a power of two.
            let fixed_bits = (rollup.job.hashes.end() - rollup.job.hashes.start()).leading_zeros();
            let built = self.build(rollup, end).await;
            if self.ok_or_log(built).unwrap_or_default() && !day.is_expiring {
                self.run.rolled_up_ms += (day.range.end - day.range.start) >> fixed_bits;
            }
        }
        Ok(())
    }

    /// Runs a rollup job of the day that ends at `day`. Returns whether the catalog changed.
    async fn build(&mut self, rollup: RollupJob, day: i64) -> Result<bool, Error> {
        let (compactor, tenant) = (self.compactor, self.tenant);
        let (RollupJob { mut job, targets, old }, filter) = (rollup, compactor.filter(tenant, day));
        if !self.reduce_overlap(&mut job, &filter).await? {
            return Ok(false);
        }
        let output = OutputSpec::new(targets, &filter);
        let outcome = match compactor.build_blocks(tenant, &job, output).await? {
            Ok(new_blocks) => {
                let change =
                    Change::replace(Cause::Rollup, new_blocks, &old).requiring(&job.blocks);
                compactor.commit_replacement(tenant, change).await?
            }
            Err(outcome) => outcome,
        };
        Ok(compactor.record_outcome(outcome, &old, self.run))
    }

    /// Joins the rollups that are due to be joined. Only rollups that include all raw samples up to
    /// catalog version `source_version` are considered.
    async fn join(&mut self, resolution: Resolution, source_version: u64) -> Result<(), Error> {
        // A join with too many sources for one compaction takes several rounds.
        let mut has_changed = true;
        while has_changed {
            has_changed = false;
            let (_, days) = self.days(resolution).await?;
            let mut joins = days.joins(resolution, Some(source_version));
            joins.retain(|join| !self.run.awaits(join.period));
            let max_size = self.compactor.config.max_block_size.0;
            let jobs: Vec<Job> =
                joins.iter().flat_map(|join| join_jobs(&join.blocks, max_size)).collect();
            for job in jobs {
                if !self.claims(&job) {
                    continue;
                }
                let target =
                    CompactTarget { resolution, source_version, ..CompactTarget::default() };
                let joined = self.compact(&job, target).await;
                has_changed |= self.ok_or_log(joined).unwrap_or_default();
            }
        }
        Ok(())
    }

    fn claims(&self, job: &Job) -> bool {
        self.compactor.claims(self.tenant, job, self.run)
    }

    /// Compacts the rollups of `job` into `target`. A series is dropped if the last day of the job
    /// is past the series' retention.
    async fn compact(&mut self, job: &Job, target: CompactTarget) -> Result<bool, Error> {
        let filter = self.compactor.filter(self.tenant, job.day());
        let output = OutputSpec::new(vec![target], &filter);
        self.compactor.compact_blocks(self.tenant, job, output, self.run).await
    }

    /// Returns the latest catalog snapshot and its days that are old enough for rollups. Days whose
    /// rollups of `resolution` would already be past their retention are not reported as due.
    async fn days(&self, resolution: Resolution) -> Result<(Arc<Snapshot>, Days), Error> {
        let ago = |age: i64| self.compactor.clock.now_ms().saturating_sub(age);
        let deadlines = Deadlines {
            rolled_up: self.retention.rollup_age(resolution).map_or(i64::MIN, ago),
            closed: self.retention.raw().map_or(i64::MIN, ago),
            rollups_expired: self.retention.of_rollups(resolution).map_or(i64::MIN, ago),
        };
        let newest = self.compactor.catalog.refresh(self.tenant).await?;
        let mut days = days(&newest, deadlines).await?;
        self.compactor.postpone_sparse_days(self.tenant, &self.retention, &mut days).await?;
        days.avoid_cutoffs(self.retention.cutoffs(self.compactor.clock.now_ms()));
        if self.compactor.max_bucket_size() > 0 {
            days.avoid_oldest_day();
        }
        if let Some(range) = self.run.evicted_days {
            days.evict(range);
        }
        Ok((newest, days))
    }

    /// Converts `result` to an `Option`, so that the pass can continue after an error. Every error
    /// is reported, and the first one is saved in `first_error`. The next run retries the failed
    /// work.
    fn ok_or_log<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        let error = match result {
            Ok(summary) => return Some(summary),
            Err(error) => error,
        };
        self.compactor.note_failure(self.tenant, &error, self.run);
        self.first_error.get_or_insert(error);
        None
    }
}

/// Returns the days of a snapshot that are old enough for rollups.
async fn days(snapshot: &Snapshot, deadlines: Deadlines) -> Result<Days, Error> {
    let blocks = snapshot.blocks(TimeRange::new(i64::MIN, deadlines.rolled_up)).await?;
    Ok(Days::new(blocks, snapshot.raw_horizon(), deadlines))
}
