//! Splits joined rollups that reach a retention cutoff or the size limit.
//!
//! Retention removes whole blocks, and drops a series from a block only when the block's last day
//! is past the series' retention. A joined rollup would therefore return samples for weeks after
//! their raw samples were removed. After the split, the rollups expire day by day.

use varve_block::BlockEntry;
use varve_model::{DAY_MS, Error, TenantId, TimeRange};

use super::RollupPass;
use super::plan::DueDays;
use crate::Compactor;
use crate::plan::{day_of, is_inside};
use crate::tenant_run::TenantRun;

impl Compactor {
    /// Splits the joined rollups that contain a retention cutoff into weeks, and the week of the
    /// cutoff into days.
    ///
    /// # Errors
    /// Returns the first error after finishing all other work.
    pub(crate) async fn split_rollups_at_cutoffs(
        &self,
        tenant: &TenantId,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let retention = self.retention(tenant);
        let cutoffs = retention.cutoffs(self.clock.now_ms());
        let mut pass = RollupPass { compactor: self, tenant, retention, run, first_error: None };
        for cutoff in cutoffs {
            let next = cutoff.saturating_add(1);
            let newest = self.catalog.refresh(tenant).await?;
            let mut joined = newest.blocks(TimeRange::new(cutoff, next)).await?;
            joined.retain(|block| {
                block.resolution != 0
                    && block.quarantine_reason.is_none()
                    && day_of(block.range).is_none()
                    && is_inside(cutoff, block.range)
            });
            let result =
                pass.split(&DueDays { days: vec![TimeRange::aligned(next, DAY_MS)], joined }).await;
            pass.ok_or_log(result);
        }
        pass.first_error.map_or(Ok(()), Err)
    }

    /// Splits each of the `joined` rollups into weeks, and its first week into days.
    ///
    /// # Errors
    /// Returns the first error.
    pub(crate) async fn split_oldest_rollups(
        &self,
        tenant: &TenantId,
        joined: Vec<BlockEntry>,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let retention = self.retention(tenant);
        let mut pass = RollupPass { compactor: self, tenant, retention, run, first_error: None };
        for block in joined {
            let first_day = TimeRange::aligned(block.range.start.saturating_add(1), DAY_MS);
            pass.split(&DueDays { days: vec![first_day], joined: vec![block] }).await?;
        }
        Ok(())
    }
}
