//! Merges the raw blocks of old weeks into week blocks, and splits these blocks when their samples
//! begin to expire.
//!
//! Retention removes whole blocks, and must be exact to the day. A week block is therefore split
//! into days once, when a retention period or the size limit reaches its week. If only a retention
//! rule has reached it, the days are merged again after the rule has passed the week.

use std::collections::BTreeMap;

use varve_block::{BlockEntry, CompactTarget};
use varve_model::{DAY_MS, Error, TenantId, TimeRange, WEEK_MS, WINDOW_MS};

use crate::compaction::{OutputSpec, target_like};
use crate::plan::{Job, WeekPlanner, cut, is_inside, size};
use crate::rollups::SHIPPING_GRACE_MS;
use crate::tenant_run::{TenantRun, Trigger};
use crate::{Compactor, Retention};

/// Time for building and joining the rollups of a week. If the raw blocks were merged first, the
/// daily rollups would count as outdated.
const ROLLUP_GRACE_MS: i64 = 3 * WINDOW_MS;
/// With `compactor.max_bucket_size`, the replaced blocks that await deletion may be at most the
/// tenant's size divided by this number.
const REPLACED_SIZE_DIVISOR: u64 = 10;

impl Compactor {
    /// Runs the due week merges that `run` claims, newest week first. Returns whether the catalog
    /// changed.
    ///
    /// A periodic run merges only one week. Otherwise, the conversion of a long history would delay
    /// all other work, and double the size of the bucket until the replaced blocks are deleted.
    ///
    /// # Errors
    /// Returns the first error after finishing all other jobs.
    pub(crate) async fn merge_weeks(
        &self,
        tenant: &TenantId,
        run: &mut TenantRun,
    ) -> Result<bool, Error> {
        if self.config.merge_weeks_after.as_ms() == 0 {
            return Ok(false);
        }
        let (newest, retention) = (self.catalog.refresh(tenant).await?, self.retention(tenant));
        let blocks = newest.all_blocks().await?;
        let mut budget = self.merge_budget(&blocks);
        let mut weeks = raw_blocks_by_week(blocks);
        if self.max_bucket_size() > 0 {
            // The size limit removes the oldest week first, one day at a time.
            weeks.pop_first();
        }
        weeks.retain(|week, _| {
            week.start >= newest.raw_horizon() && self.is_settled(*week, &retention)
        });
        let (mut has_changed, mut first_error) = (false, None);
        for (week, blocks) in weeks.into_iter().rev() {
            // A quarantined block would prevent new rollups for the whole week instead of one day.
            if run.awaits(week) || blocks.iter().any(|block| block.quarantine_reason.is_some()) {
                continue;
            }
            let (max_block_size, force) = (self.config.max_block_size.0, run.is_forced());
            let jobs = WeekPlanner { week, blocks: &blocks, max_block_size, force }.jobs();
            for job in jobs {
                if job.size() > budget || !self.claims(tenant, &job, run) {
                    continue;
                }
                budget -= job.size();
                match self.compact_week(tenant, &job, Vec::new(), run).await {
                    Ok(is_new) => has_changed |= is_new,
                    Err(error) => drop(first_error.get_or_insert(error)),
                }
            }
            if has_changed && run.trigger == Trigger::Interval {
                break;
            }
        }
        first_error.map_or(Ok(has_changed), Err)
    }

    /// Splits the week blocks whose samples have begun to expire.
    ///
    /// # Errors
    /// Returns the first error after finishing all other jobs.
    pub(crate) async fn split_expiring_weeks(
        &self,
        tenant: &TenantId,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let (newest, retention) = (self.catalog.refresh(tenant).await?, self.retention(tenant));
        let (now_ms, horizon) = (self.clock.now_ms(), newest.raw_horizon());
        let cutoffs = raw_cutoffs(&retention, now_ms);
        let latest = cutoffs.iter().copied().fold(horizon, i64::max);
        let expired = retention.longest().map_or(i64::MIN, |keep| now_ms.saturating_sub(keep));
        let mut blocks = newest.blocks(TimeRange::new(i64::MIN, latest)).await?;
        blocks.retain(|block| {
            let is_cut = cutoffs.iter().any(|cutoff| is_inside(*cutoff, block.range));
            block.max_time > expired && (is_cut || block.range.start < horizon)
        });
        self.split_weeks(tenant, blocks, run).await
    }

    /// Splits the readable week blocks among `blocks` into days, if `run` claims them.
    ///
    /// # Errors
    /// Returns the first error after finishing all other jobs.
    pub(crate) async fn split_weeks(
        &self,
        tenant: &TenantId,
        mut blocks: Vec<BlockEntry>,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        blocks.retain(|block| block.is_raw_week() && block.quarantine_reason.is_none());
        let mut first_error = None;
        for job in blocks.into_iter().map(Job::rewrite) {
            if !self.claims(tenant, &job, run) {
                run.await_day(job.day());
            } else if let Err(error) =
                self.compact_week(tenant, &job, cut(job.range, DAY_MS), run).await
            {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Compacts the raw blocks of `job` into week blocks, or into `periods` if there are any. A
    /// series is dropped if the last day of the week is past the series' retention.
    async fn compact_week(
        &self,
        tenant: &TenantId,
        job: &Job,
        periods: Vec<TimeRange>,
        run: &mut TenantRun,
    ) -> Result<bool, Error> {
        let filter = self.retention(tenant).filter(self.clock.now_ms().saturating_sub(job.day()));
        let raw = job.blocks.first().map(target_like).unwrap_or_default();
        let output = OutputSpec::new(vec![CompactTarget { periods, ..raw }], &filter);
        let result = self.compact_blocks(tenant, job, output, run).await;
        result.inspect_err(|error| self.note_failure(tenant, error, run))
    }

    /// Returns whether `week` is old enough to be merged, and would then stay whole for at least a
    /// week.
    fn is_settled(&self, week: TimeRange, retention: &Retention) -> bool {
        let now_ms = self.clock.now_ms();
        let delays = [self.config.merge_weeks_after, self.config.compaction_delay];
        let rollup_ages = [retention.rollups_after, retention.hour_rollups_after];
        let rollup_ages = rollup_ages.into_iter().filter(|age| *age > 0);
        let rollup_ages = rollup_ages.map(|age| age.saturating_add(ROLLUP_GRACE_MS));
        let mut ages = delays.iter().map(|delay| delay.as_ms()).chain(rollup_ages);
        let soon = TimeRange::new(week.start.saturating_sub(WEEK_MS), week.end);
        let keep = retention.raw().or(retention.longest());
        ages.all(|age| week.end <= now_ms.saturating_sub(age))
            && keep.is_none_or(|keep| now_ms.saturating_sub(keep) <= soon.start)
            && !retention.cutoffs(now_ms).into_iter().any(|cutoff| is_inside(cutoff, soon))
    }

    /// Returns the total size of the blocks that merges may replace now, in bytes. A bucket with a
    /// size limit has little space for replaced blocks.
    fn merge_budget(&self, blocks: &[BlockEntry]) -> u64 {
        if self.max_bucket_size() == 0 {
            return u64::MAX;
        }
        // Garbage collection needs up to two delays and two runs.
        let delay = self.catalog.config().deletion_delay.as_ms();
        let delay = delay.saturating_add(self.config.interval.as_ms()).saturating_mul(2);
        let since = self.clock.now_ms().saturating_sub(delay);
        let recent = blocks.iter().filter(|block| block.is_raw_week() && block.created_ms > since);
        (size(blocks) / REPLACED_SIZE_DIVISOR).saturating_sub(size(recent))
    }
}

/// Returns the times at which the raw samples of all or some series are expiring at `now_ms`.
fn raw_cutoffs(retention: &Retention, now_ms: i64) -> Vec<i64> {
    let closed = retention.raw().map(|keep| now_ms.saturating_sub(keep));
    let removed = closed.map(|closed| closed.saturating_sub(SHIPPING_GRACE_MS));
    retention.cutoffs(now_ms).into_iter().chain(closed).chain(removed).collect()
}

/// Groups the raw blocks by their week.
fn raw_blocks_by_week(blocks: Vec<BlockEntry>) -> BTreeMap<TimeRange, Vec<BlockEntry>> {
    let mut weeks: BTreeMap<TimeRange, Vec<BlockEntry>> = BTreeMap::new();
    for block in blocks {
        let week = block.range.whole(WEEK_MS);
        if block.resolution == 0 && week.is_week() {
            weeks.entry(week).or_default().push(block);
        }
    }
    weeks
}
