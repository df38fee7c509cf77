//! Applies the separate retention periods of raw samples, 5-minute rollups and 1-hour rollups. Data
//! is removed only after the coarser rollups that should outlive it have been built.

use varve_block::BlockEntry;
use varve_bucket::Change;
use varve_bucket::catalog::Cause;
use varve_model::date::CivilTime;
use varve_model::rollup::Resolution;
use varve_model::{DAY_MS, Error, ErrorKind, TenantId, TimeRange, TimeRanges, WEEK_MS};

use super::plan::{Days, Deadlines, whole_days};
use super::{ROLLUPS, days};
use crate::plan::day_end;
use crate::tenant_run::TenantRun;
use crate::{CompactionSummary, Compactor, Retention};

/// Extra time for which raw samples are kept after their retention ends. Writes to their time range
/// are no longer accepted at that point, but ingesters may still have to ship the last samples.
pub(crate) const SHIPPING_GRACE_MS: i64 = DAY_MS;

impl Compactor {
    /// Removes the blocks that are past the retention period of their resolution, provided that the
    /// coarser rollups that should outlive them exist.
    pub(crate) async fn expire_by_resolution(
        &self,
        tenant: &TenantId,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let retention = self.retention(tenant);
        // Rollups also expire while ingesters are unavailable.
        let raw = self.expire_raw(tenant, &retention, run).await;
        raw.and(self.expire_rollups(tenant, &retention, &mut run.summary).await)
    }

    /// Removes raw blocks day by day, oldest first, up to the first day that rollups do not cover.
    /// That day is reported as a failed job if no job is planned to roll it up.
    ///
    /// A rollup window cannot take further samples once its raw samples are gone. No block is
    /// therefore removed unless the ingesters confirm that they have shipped these days.
    async fn expire_raw(
        &self,
        tenant: &TenantId,
        retention: &Retention,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let Some(keep) = retention.raw() else { return Ok(()) };
        let now_ms = self.clock.now_ms();
        let closed = now_ms.saturating_sub(keep).saturating_sub(SHIPPING_GRACE_MS);
        let mut days = self.closed_days(tenant, retention, closed).await?;
        if days.has_expiring_blocks() {
            if let Err(cause) = (self.ship)(tenant.clone(), TimeRange::new(i64::MIN, closed)).await
            {
                let error = unshipped_error(&cause);
                self.note_failure(tenant, &error, run);
                return Err(error);
            }
            days = self.closed_days(tenant, retention, closed).await?;
        }
        let (mut horizon, mut expired, mut rollups) = (i64::MIN, Vec::new(), Vec::new());
        for (end, day) in days.open(TimeRange::ALL).take_while(|(_, day)| day.is_expiring) {
            let mut missing = ROLLUPS.to_vec();
            missing.retain(|r| {
                retention.keeps_rollups(*r, now_ms - end) && !day.is_covered(*r, u64::MAX)
            });
            if !missing.is_empty() {
                tracing::warn!(%tenant, day = end, "keeping expired raw samples until their rollups exist");
                // A planned job reports its own failure. Another compactor may also have to split a
                // week block first.
                let is_planned =
                    |r: Resolution| days.due(r).iter().any(|due| due.days.contains(&day.range));
                if !missing.into_iter().all(is_planned) && !run.awaits(day.range.whole(WEEK_MS)) {
                    self.note_failure(tenant, &blocked_expiry_error(day.range), run);
                }
                break;
            }
            horizon = end;
            // No rollup covers a quarantined block. Keep it listed, so that queries continue to
            // report it.
            expired
                .extend(day.raw.iter().filter(|block| block.quarantine_reason.is_none()).cloned());
            rollups.extend(
                ROLLUPS.iter().flat_map(|r| day.rollups_of(*r)).map(|b| BlockEntry::clone(b)),
            );
        }
        let change = Change::expire_raw(horizon, &expired).requiring(&rollups);
        self.drop_blocks(tenant, change, &expired, &mut run.summary).await
    }

    /// Returns the days of the latest catalog version that ended by the time `closed`.
    async fn closed_days(
        &self,
        tenant: &TenantId,
        retention: &Retention,
        closed: i64,
    ) -> Result<Days, Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let deadlines = Deadlines { rolled_up: closed, closed, rollups_expired: i64::MIN };
        let mut days = days(&newest, deadlines).await?;
        self.postpone_sparse_days(tenant, retention, &mut days).await?;
        Ok(days)
    }

    /// Removes rollups that are past their retention.
    ///
    /// A 5-minute rollup is removed only if raw samples or 1-hour rollups cover its time range, or
    /// if the 1-hour rollups of that range are past their retention too.
    async fn expire_rollups(
        &self,
        tenant: &TenantId,
        retention: &Retention,
        summary: &mut CompactionSummary,
    ) -> Result<(), Error> {
        let ago = |age: i64| self.clock.now_ms().saturating_sub(age);
        let Some(shortest_retention) =
            ROLLUPS.iter().filter_map(|r| retention.of_rollups(*r)).min()
        else {
            return Ok(());
        };
        let newest = self.catalog.refresh(tenant).await?;
        let blocks = newest.blocks(TimeRange::new(i64::MIN, ago(shortest_retention))).await?;
        let hour_ranges = |is_quarantined: bool| -> TimeRanges {
            let hours = blocks
                .iter()
                .filter(|b| b.is_derived_rollup() && b.resolution == Resolution::Hour.ms());
            let hours = hours.filter(|b| b.quarantine_reason.is_some() == is_quarantined);
            hours.map(|b| whole_days(b.range)).collect()
        };
        // A time range is covered only if the rollups of all its hash ranges are readable.
        let hours = hour_ranges(false).without(&hour_ranges(true));
        let hours_from = retention.of_rollups(Resolution::Hour).map_or(i64::MIN, ago);
        // The time range that has no raw samples and must be covered by 1-hour rollups.
        let needed = TimeRanges::from(TimeRange::new(hours_from, newest.raw_horizon()));
        let is_past = |block: &BlockEntry| {
            let resolution = Retention::class_of(block).filter(|r| ROLLUPS.contains(r));
            let keep = resolution.and_then(|resolution| retention.of_rollups(resolution));
            let days = TimeRanges::from(whole_days(block.range));
            keep.is_some_and(|keep| day_end(block.range.end) <= ago(keep))
                && (resolution == Some(Resolution::Hour)
                    || days.intersection(&needed).without(&hours).is_empty())
        };
        let expired: Vec<BlockEntry> = blocks.iter().filter(|b| is_past(b)).cloned().collect();
        self.drop_blocks(tenant, Change::remove(Cause::Retention, &expired), &expired, summary)
            .await
    }

    async fn drop_blocks(
        &self,
        tenant: &TenantId,
        change: Change,
        blocks: &[BlockEntry],
        summary: &mut CompactionSummary,
    ) -> Result<(), Error> {
        if blocks.is_empty() {
            return Ok(());
        }
        self.catalog.commit(tenant, change).await?;
        tracing::info!(%tenant, blocks = blocks.len(), "removed blocks past the retention of their resolution");
        self.metrics.expired.inc_by(blocks.len() as u64);
        summary.expired.extend(blocks.iter().map(|block| block.id));
        Ok(())
    }
}

/// Returns the error for a `day` whose raw samples cannot expire without an operator.
fn blocked_expiry_error(day: TimeRange) -> Error {
    let start = CivilTime::from_unix(day.start / 1000);
    let text = format!(
        "failed to apply raw_retention to the samples after {start}Z: their rollups are incomplete \
         and cannot be rebuilt, usually because a block is quarantined"
    );
    Error::new(ErrorKind::Unavailable, text)
}

/// Returns the error for raw samples that are kept because a request to the ingesters has failed.
fn unshipped_error(cause: &Error) -> Error {
    let text =
        format!("failed to apply raw_retention: ingesters may hold unshipped samples: {cause}");
    Error::new(ErrorKind::Unavailable, text)
}
