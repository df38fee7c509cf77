//! Merges the raw blocks of a day until a rollup can read all of them.
//!
//! A rollup needs all samples of a series in one pass, and a pass reads a limited number of blocks.
//! The regular merges usually leave far fewer blocks, but they skip the blocks of a cardinality spike.
//! The merges in this module are never skipped. They are divided by hash until they fit in memory.

use varve_block::CompactTarget;
use varve_bucket::Change;
use varve_bucket::catalog::Cause;
use varve_model::{Error, SeriesFilter};

use super::RollupPass;
use crate::compaction::{Outcome, OutputSpec};
use crate::plan::{Job, overlap_job};

impl RollupPass<'_> {
    /// Merges sources of `rollup` while too many of them overlap. The merged blocks replace these
    /// sources, both in the catalog and in `rollup`.
    ///
    /// Returns `false` if a source was quarantined, or replaced by another compactor. The caller must
    /// then discard `rollup`.
    pub(super) async fn reduce_overlap(
        &mut self,
        rollup: &mut Job,
        filter: &SeriesFilter,
    ) -> Result<bool, Error> {
        let (compactor, tenant) = (self.compactor, self.tenant);
        while let Some(merge) = overlap_job(&rollup.blocks) {
            let raw = vec![CompactTarget::default()];
            let output = OutputSpec { is_required: true, ..OutputSpec::new(raw, filter) };
            let outcome = match compactor.build_blocks(tenant, &merge, output).await? {
                Ok(merged) => {
                    rollup.blocks.retain(|block| !merge.blocks.contains(block));
                    rollup.blocks.extend_from_slice(&merged);
                    let change = Change::replace(Cause::Merge, merged, &merge.blocks);
                    compactor.commit_replacement(tenant, change).await?
                }
                Err(outcome) => outcome,
            };
            let is_committed = matches!(outcome, Outcome::Committed(_));
            compactor.record_outcome(outcome, &merge.blocks, self.run);
            if !is_committed {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
