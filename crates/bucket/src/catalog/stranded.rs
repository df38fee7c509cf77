//! *Stranded* blocks: blocks that an ingester shipped completely, but whose cut is not in the
//! catalog. Such a block may be the only copy of its samples, so garbage collection keeps it.
//!
//! A block is stranded if its ingester lost its disk before the commit, or if the store lost the
//! commit. A catalog rebuild lists stranded blocks.

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::TenantId;

use super::block_marks::{Mark, MarkKind};
use super::error::Result;

use super::tenant::Inner;
use super::{Catalog, Change, CommitOutcome, CutKey, ListedDeletion, Snapshot};

impl Inner {
    /// Returns the entry of the unreferenced block `id` if the block is stranded.
    pub(crate) async fn stranded(&self, newest: &Snapshot, id: Ulid) -> Result<Option<BlockEntry>> {
        let Ok(block) = self.complete_block(newest.tenant(), id).await? else {
            return Ok(None);
        };
        // Any mark proves that the block was once listed, or that it was discarded.
        let Some(cut) = CutKey::of(&block.entry).filter(|_| block.marks.is_empty()) else {
            return Ok(None);
        };
        let is_committed =
            newest.has_cut(cut).await? || self.deleted_cuts(newest.tenant()).await?.contains(&cut);
        if is_committed {
            return Ok(None);
        }
        // The numbers of lost versions are used again, so only the IDs show which deletions are newer.
        let mut entry = block.entry;
        let deletions = self.recorded_deletions(newest.tenant(), true).await?;
        let newer = deletions.iter().filter(|listed| listed.id.timestamp_ms() > id.timestamp_ms());
        let before = newer.map(|listed| listed.deletion.version.saturating_sub(1));
        entry.source_version = before.fold(entry.source_version.min(newest.version()), u64::min);
        Ok(Some(entry))
    }
}

impl Catalog {
    /// Lets the next garbage collection delete a stranded block.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn discard_stranded(&self, tenant: &TenantId, block: &BlockEntry) -> Result<()> {
        let mark = Mark { kind: MarkKind::Removed, version: self.refresh(tenant).await?.version() };
        self.0.mark(tenant, vec![(block.id, mark)]).await
    }

    /// Commits `replacements` as the cut of a stranded block. The block is then an ordinary orphan.
    ///
    /// # Errors
    /// Fails like [`Catalog::commit`].
    pub async fn replace_stranded(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        replacements: Vec<BlockEntry>,
    ) -> Result<()> {
        if let Some(cut) = CutKey::of(block).filter(|_| !replacements.is_empty()) {
            let ids: Vec<Ulid> = replacements.iter().map(|entry| entry.id).collect();
            let outcome = self.commit(tenant, Change::ship(cut, replacements)).await?;
            if let CommitOutcome::Applied { version } = outcome {
                // A rebuild lists a compacted block only if it has a mark.
                let mark = Mark { kind: MarkKind::Listed, version };
                self.0.mark(tenant, ids.into_iter().map(|id| (id, mark)).collect()).await?;
            }
        }
        self.discard_stranded(tenant, block).await
    }

    /// Returns all recorded deletions, sorted by version. They include deletions that no longer apply
    /// to any listed block.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn all_deletions(&self, tenant: &TenantId) -> Result<Vec<ListedDeletion>> {
        self.0.recorded_deletions(tenant, true).await
    }
}
