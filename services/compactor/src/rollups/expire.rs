//! Finer samples that expire while coarser ones stay: raw ones and rollups of five
//! minutes, when the rollups are there that are kept for longer.

use varve_block::BlockEntry;
use varve_bucket::Change;
use varve_bucket::catalog::Cause;
use varve_model::rollup::Resolution;
use varve_model::{Error, TenantId, TimeRange, TimeRanges};

use super::plan::{Deadlines, whole_days};
use super::{ROLLUPS, days};
use crate::plan::{DAY_MS, day_end};
use crate::{Compacted, Compactor, Retention};

/// How much longer raw samples stay than new ones are taken of their time, in
/// milliseconds: by then ingesters have shipped the last of these.
const SHIPPING_MS: i64 = DAY_MS;

impl Compactor {
    /// Drops blocks that are past the retention of their resolution, as far as coarser
    /// ones that are kept have the same time.
    pub(crate) async fn thin(&self, tenant: &TenantId, done: &mut Compacted) -> Result<(), Error> {
        let retention = self.retentions.of(tenant);
        self.expire_raw(tenant, &retention, done).await?;
        self.expire_rollups(tenant, &retention, done).await
    }

    /// Drops raw blocks, day after day from the first one on, as far as rollups
    /// stand for them.
    async fn expire_raw(
        &self,
        tenant: &TenantId,
        retention: &Retention,
        done: &mut Compacted,
    ) -> Result<(), Error> {
        let Some(keep) = retention.raw() else { return Ok(()) };
        let now_ms = self.clock.now_ms();
        let closed = now_ms.saturating_sub(keep).saturating_sub(SHIPPING_MS);
        let newest = self.catalog.refresh(tenant).await?;
        let deadlines = Deadlines { rolled_up: closed, closed, gone: i64::MIN, dense_from: 0 };
        let days = days(&newest, deadlines).await?;
        let (mut horizon, mut expired, mut rollups) = (i64::MIN, Vec::new(), Vec::new());
        for (end, day) in days.open(TimeRange::ALL) {
            let mut kept = ROLLUPS.iter().filter(|r| retention.keeps_rollups(**r, now_ms - end));
            if !kept.all(|resolution| day.is_covered(*resolution, u64::MAX)) {
                tracing::warn!(%tenant, day = end, "raw samples stay until there are rollups");
                break;
            }
            horizon = end;
            // No rollup stands for what cannot be read: answers go on saying so.
            expired.extend(day.raw.iter().filter(|block| block.set_aside.is_none()).cloned());
            rollups.extend(ROLLUPS.iter().flat_map(|r| day.of(*r)).map(|b| BlockEntry::clone(b)));
        }
        let change = Change::expire_raw(horizon, &expired).given(&rollups);
        self.drop_blocks(tenant, change, &expired, done).await
    }

    /// Drops rollups that are past their retention: those of five minutes where there
    /// are raw samples or rollups of an hour, if any are kept.
    async fn expire_rollups(
        &self,
        tenant: &TenantId,
        retention: &Retention,
        done: &mut Compacted,
    ) -> Result<(), Error> {
        let ago = |age: i64| self.clock.now_ms().saturating_sub(age);
        let Some(newest_gone) = ROLLUPS.iter().filter_map(|r| retention.of_rollups(*r)).min()
        else {
            return Ok(());
        };
        let newest = self.catalog.refresh(tenant).await?;
        let blocks = newest.blocks(TimeRange::new(i64::MIN, ago(newest_gone))).await?;
        let is_hour =
            |b: &&BlockEntry| b.resolution == Resolution::Hour.ms() && b.set_aside.is_none();
        let hours: TimeRanges =
            blocks.iter().filter(is_hour).map(|b| whole_days(b.range)).collect();
        let hours_from = retention.of_rollups(Resolution::Hour).map_or(i64::MIN, ago);
        // When nothing finer is there, and rollups of an hour should be.
        let needed = TimeRanges::from(TimeRange::new(hours_from, newest.raw_horizon()));
        let is_past = |block: &BlockEntry| {
            let resolution = Resolution::from_ms(block.resolution).filter(|r| ROLLUPS.contains(r));
            let keep = resolution.and_then(|resolution| retention.of_rollups(resolution));
            let days = TimeRanges::from(whole_days(block.range));
            keep.is_some_and(|keep| day_end(block.range.end) <= ago(keep))
                && (resolution == Some(Resolution::Hour)
                    || days.and(&needed).without(&hours).is_empty())
        };
        let expired: Vec<BlockEntry> = blocks.iter().filter(|b| is_past(b)).cloned().collect();
        self.drop_blocks(tenant, Change::remove(Cause::Retention, &expired), &expired, done).await
    }

    async fn drop_blocks(
        &self,
        tenant: &TenantId,
        change: Change,
        blocks: &[BlockEntry],
        done: &mut Compacted,
    ) -> Result<(), Error> {
        if blocks.is_empty() {
            return Ok(());
        }
        self.catalog.commit(tenant, change).await?;
        tracing::info!(%tenant, blocks = blocks.len(), "dropped blocks that coarser ones stand for");
        self.metrics.expired.inc_by(blocks.len() as u64);
        done.expired.extend(blocks.iter().map(|block| block.id));
        Ok(())
    }
}
