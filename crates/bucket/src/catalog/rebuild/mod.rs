//! Rebuilds a catalog that is damaged, lost, or part of an inconsistent copy of a bucket.
//!
//! A rebuild starts from the newest readable version (`versions.rs`), and adds the later changes that
//! the block directories show (`blocks.rs`). `selection.rs` chooses the blocks, and determines the
//! periods that they lack. If blocks are missing, the newest version whose files all exist is tried too.

mod blocks;
mod lineage;
mod selection;
mod versions;

use std::collections::HashSet;

use futures::future::BoxFuture;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::{TenantId, TimeRanges};

use self::blocks::StoredBlocks;
use self::selection::{Evidence, Selection};
use super::block_marks::MarkKind;
use super::error::Result;
use super::tenant::Inner;
use super::{Catalog, CatalogContents};
use crate::MissingPeriod;

/// The result of a catalog rebuild.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RebuildReport {
    /// The catalog version that was created.
    pub version: u64,
    /// The version from which the rebuild started, or `None` if no version was readable.
    pub base: Option<u64>,
    /// Number of blocks in the rebuilt catalog version.
    pub blocks: u64,
    /// Blocks that were omitted because they were compacted into other blocks.
    pub replaced: Vec<Ulid>,
    /// Blocks that were omitted because they had been removed.
    pub removed: Vec<Ulid>,
    /// Blocks that were omitted because they were never committed, or because they duplicate
    /// another upload of the same samples by an ingester.
    pub uncommitted: Vec<Ulid>,
    /// Directories that do not contain a complete block, each with the reason.
    pub skipped: Vec<(String, String)>,
    /// The periods in which committed samples may be missing.
    pub missing: TimeRanges,
}

/// The contents that a rebuild would list.
#[derive(Clone, Debug)]
pub struct RecoveredCatalog {
    /// The contents. Their version is the newest one of which the bucket has a manifest, or 0.
    pub contents: CatalogContents,
    /// The version from which the recovery started, or `None` if no version was readable.
    pub base: Option<u64>,
    /// The periods in which the contents may lack samples that the bucket's objects refer to.
    pub missing: TimeRanges,
}

/// Creates a new catalog version that lists the tenant's current blocks, as far as the objects in the
/// bucket show them. Records the periods that may lack samples. No block is deleted.
///
/// The rebuild makes a few requests per block. It fails with `Contended` if another process commits
/// at the same time, and with `Format` if it cannot read a block's format.
pub fn rebuild_catalog<'a>(
    catalog: &'a Catalog,
    tenant: &'a TenantId,
) -> BoxFuture<'a, Result<RebuildReport>> {
    catalog.0.rebuild(tenant)
}

impl Catalog {
    /// Returns the contents that [`rebuild_catalog`] would list. Writes nothing.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable or a format is not supported.
    pub fn recover_contents<'a>(
        &'a self,
        tenant: &'a TenantId,
    ) -> BoxFuture<'a, Result<RecoveredCatalog>> {
        Box::pin(async move { Ok(self.0.select_blocks(tenant).await?.0) })
    }

    /// Returns the reason why a rebuild without a catalog would skip a block, such as a damaged
    /// `block.json`. Returns `None` if such a rebuild can list the block.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable or the block's format is not supported.
    pub async fn rebuild_obstacle(&self, tenant: &TenantId, block: Ulid) -> Result<Option<String>> {
        Ok(self.0.complete_block(tenant, block).await?.err())
    }
}

impl Inner {
    /// Rebuilds a tenant's catalog. See [`rebuild_catalog`].
    pub(crate) fn rebuild<'a>(
        &'a self,
        tenant: &'a TenantId,
    ) -> BoxFuture<'a, Result<RebuildReport>> {
        Box::pin(async move {
            let (RecoveredCatalog { contents, base, missing }, stored) =
                self.select_blocks(tenant).await?;
            for &range in missing.as_slice() {
                self.bucket
                    .record_missing(&MissingPeriod { tenant: Some(tenant.clone()), range })
                    .await?;
            }
            let version = self.next_version(tenant, &contents, &stored.listing).await?;
            let blocks = contents.blocks.len() as u64;
            let mut report =
                RebuildReport { version, base, blocks, missing, ..RebuildReport::default() };
            let marks = stored.report(&contents.blocks, &mut report);
            self.write_contents(tenant, contents, version, marks).await?;
            Ok(report)
        })
    }

    async fn select_blocks(&self, tenant: &TenantId) -> Result<(RecoveredCatalog, StoredBlocks)> {
        let stored = self.stored_blocks(tenant).await?;
        let versions = self.stored_versions(tenant, &stored.listing).await?;
        let evidence = Evidence {
            stored: &stored,
            newest: &versions.newest,
            collected_cuts: self.deleted_cuts(tenant).await?,
            undos: self.undo_records(tenant).await?,
            raw_horizon: self.raw_horizons(tenant).await?.into_iter().max(),
        };
        let mut best = evidence.select(versions.readable.as_ref(), None);
        if let Some(complete) = versions.complete.as_ref().filter(|_| !best.missing.is_empty()) {
            let other = evidence.select(Some(complete), Some(&best.imports));
            if other.missing_ms() < best.missing_ms() {
                best = other;
            }
        }
        let Selection { mut contents, base, missing, .. } = best;
        if base.is_none() {
            contents.cuts.extend(self.cuts_in_leaves(tenant).await?);
        }
        // A block that is listed again may hold the samples of a finished deletion.
        let mut finished = self.recorded_deletions(tenant, true).await?;
        finished.extend(versions.deletions.into_values());
        finished.retain(|listed| {
            contents.blocks.iter().any(|block| block.may_be_affected_by(&listed.deletion))
        });
        contents.deletions.extend(finished);
        contents.deletions.extend(self.recorded_deletions(tenant, false).await?);
        contents.deletions.sort_by_key(|listed| listed.id);
        contents.deletions.dedup_by_key(|listed| listed.id);
        Ok((RecoveredCatalog { contents, base, missing }, stored))
    }
}

impl StoredBlocks {
    /// Adds the blocks that are not `listed` to `report`. Returns the marks that make the block
    /// directories agree with `listed`.
    fn report(&self, listed: &[BlockEntry], report: &mut RebuildReport) -> Vec<(Ulid, MarkKind)> {
        let ids: HashSet<Ulid> = listed.iter().map(|block| block.id).collect();
        let committed =
            self.blocks.values().filter(|block| block.mark().is_some()).map(|block| &block.entry);
        let sources: HashSet<&Ulid> = committed.chain(listed).flat_map(|b| &b.sources).collect();
        let mut marks = Vec::new();
        report.skipped.clone_from(&self.unreadable);
        report.skipped.retain(|(dir, _)| !dir.parse().is_ok_and(|id| ids.contains(&id)));
        for (id, block) in &self.blocks {
            let kind = block.mark().map(|mark| mark.kind);
            if ids.contains(id) {
                let counts_as_listed =
                    kind.map_or(block.entry.level == 0, |kind| kind == MarkKind::Listed);
                // Without a new mark, the next rebuild would take a partial replacement for complete.
                let needs_mark = !counts_as_listed || sources.contains(id);
                marks.extend(needs_mark.then_some((*id, MarkKind::Listed)));
            } else if let Some(defect) = &block.defect {
                report.skipped.push((id.to_string(), defect.clone()));
            } else {
                match kind {
                    _ if sources.contains(id) => report.replaced.push(*id),
                    Some(_) => report.removed.push(*id),
                    None => report.uncommitted.push(*id),
                }
                let is_removed = kind.is_some_and(|kind| kind != MarkKind::Listed);
                marks.extend((!is_removed).then_some((*id, MarkKind::Removed)));
            }
        }
        marks
    }
}
