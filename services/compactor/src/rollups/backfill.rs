//! Backfill: raw blocks that come, as by an import, to days whose raw samples have expired.
//!
//! The rollups of these days cannot be made anew, so they take the windows that they lack, and
//! one commit exchanges them and removes the raw blocks. Queries have put both together in the
//! same way until then.

use varve_block::{BlockEntry, CompactTarget};
use varve_bucket::Change;
use varve_bucket::catalog::Cause;
use varve_model::Error;
use varve_model::rollup::Resolution;

use super::plan::Backfill;
use super::{ROLLUPS, Round};
use crate::compaction::Wanted;
use crate::plan::{Job, day_end};

impl Round<'_> {
    /// Does all backfills that are due.
    pub(super) async fn backfill(&mut self) -> Result<(), Error> {
        let mut passed = i64::MIN;
        while let Some(backfill) = self.days(Resolution::Raw).await?.1.backfill(passed) {
            let filled = self.fill(&backfill).await;
            if self.note(filled) != Some(true) {
                passed = backfill.day;
            }
        }
        Ok(())
    }

    /// Returns whether the catalog has changed.
    async fn fill(&mut self, Backfill { raw, rollups, .. }: &Backfill) -> Result<bool, Error> {
        let (compactor, tenant, mut made) = (self.compactor, self.tenant, Vec::new());
        for resolution in ROLLUPS {
            let old = || rollups.iter().filter(|block| block.resolution == resolution.ms());
            // Where there is none, one of the raw blocks alone would pass for all series.
            let Some(seen) = old().map(|block| block.seen).min() else { continue };
            let job = Job { blocks: old().chain(raw).cloned().collect(), parts: 1 };
            let end = old().map(|block| day_end(block.range.end)).max().unwrap_or_default();
            let filter = compactor.filter(tenant, end);
            let target = CompactTarget { resolution, seen, ..CompactTarget::default() };
            match compactor.make(tenant, end, &job, Wanted::new(vec![target], &filter)).await? {
                Ok(blocks) => made.extend(blocks),
                Err(outcome) => return Ok(compactor.note(outcome, &[], self.done)),
            }
        }
        let old: Vec<BlockEntry> = rollups.iter().chain(raw).cloned().collect();
        let outcome =
            compactor.exchange(tenant, Change::replace(Cause::Rollup, made, &old)).await?;
        Ok(compactor.note(outcome, &old, self.done))
    }
}
