//! Lists blocks again that retention has removed, as long as garbage collection has kept them.
//!
//! A deletion stops being active once no listed block holds its samples, which may be because such
//! a block has expired. A restore therefore also lists every deletion again whose samples may still
//! be in some file.

use std::collections::{BTreeMap, HashSet};

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::TenantId;

use super::error::Result;
use super::{Catalog, Cause, Change, ListedDeletion, Snapshot};

/// The blocks that retention has removed and that can still be restored.
#[derive(Debug)]
pub struct ExpiredBlocks {
    /// The catalog version that was the newest when the blocks were found.
    version: u64,
    /// The blocks, sorted by ID.
    pub blocks: Vec<BlockEntry>,
    /// The raw horizon before any of the blocks was removed.
    pub raw_horizon: i64,
}

/// The part of a [`Change`] that only a restore has.
#[derive(Clone, Debug)]
pub struct Restore {
    pub(super) deletions: Vec<ListedDeletion>,
    pub(super) raw_horizon: Option<i64>,
}

impl Catalog {
    /// Finds the blocks that retention has removed in a version that is not garbage collected yet.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable, or if garbage collection interferes.
    pub async fn expired_blocks(&self, tenant: &TenantId) -> Result<ExpiredBlocks> {
        let newest = self.refresh(tenant).await?;
        let (mut removed, mut raw_horizon) = (BTreeMap::new(), newest.raw_horizon());
        for version in self.floor(tenant).await?.version + 2..=newest.version() {
            let after = self.at(tenant, version).await?;
            if after.manifest().causes.contains(&Cause::Retention) {
                let before = self.at(tenant, version - 1).await?;
                raw_horizon = raw_horizon.min(before.raw_horizon());
                removed
                    .extend(removed_blocks(&before, &after).await?.into_iter().map(|b| (b.id, b)));
            }
        }
        // Skip the blocks that have already been restored, and rollups that have been rebuilt.
        let listed = newest.all_blocks().await?;
        let is_listed = |block: &BlockEntry| {
            listed.iter().any(|other| {
                let is_same_rollup = block.is_derived_rollup()
                    && other.is_derived_rollup()
                    && other.resolution == block.resolution
                    && other.range.overlaps(&block.range)
                    && other.matches_hashes(block.min_hash, block.max_hash);
                other.id == block.id || other.sources.contains(&block.id) || is_same_rollup
            })
        };
        let blocks =
            removed.into_values().filter(|b| b.quarantine_reason.is_none() && !is_listed(b));
        Ok(ExpiredBlocks { version: newest.version(), blocks: blocks.collect(), raw_horizon })
    }

    /// Lists `expired.blocks` again, and lowers the raw horizon to `expired.raw_horizon`. The change
    /// is atomic, and durable when this returns `Ok`.
    ///
    /// # Errors
    /// Returns `Conflict` if the catalog has changed since the blocks were found.
    pub async fn restore(&self, tenant: &TenantId, expired: ExpiredBlocks) -> Result<()> {
        let ExpiredBlocks { version: base, blocks, raw_horizon } = expired;
        let deletions = self.0.recorded_deletions(tenant, false).await?;
        let restore =
            Restore { deletions, raw_horizon: Some(raw_horizon).filter(|at| *at > i64::MIN) };
        let horizon = restore.raw_horizon;
        let change =
            Change { restore: Some(restore), ..Change::replace(Cause::Restore, blocks, []) };
        // A later version may have finished a deletion.
        self.commit(tenant, change.based_on(base)).await?;
        // A rebuild takes the latest recorded horizon.
        self.0.reset_raw_horizon(tenant, horizon).await
    }
}

/// Returns the blocks that `after` removed without replacing them.
async fn removed_blocks(before: &Snapshot, after: &Snapshot) -> Result<Vec<BlockEntry>> {
    let (mut old, new) = futures::try_join!(before.all_blocks(), after.all_blocks())?;
    let kept = new.iter().flat_map(|block| block.sources.iter().chain([&block.id]));
    let kept: HashSet<&Ulid> = kept.collect();
    old.retain(|block| !kept.contains(&block.id));
    Ok(old)
}
