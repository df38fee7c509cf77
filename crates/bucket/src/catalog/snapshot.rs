//! Read access to one version of a tenant's catalog.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use varve_block::BlockEntry;
use varve_model::{TenantId, TimeRange, window_end};
use varve_runtime::Clock;

use super::CutKey;
use super::error::{CatalogError, Result};
use super::format::{Leaf, LeafRef, ListedDeletion, Manifest};
use super::leaves::Leaves;

/// Maximum number of concurrent leaf reads.
const READS_IN_FLIGHT: usize = 64;

/// An immutable version of a tenant's catalog. The block lists (*leaves*) are loaded from the
/// bucket on demand. Version 0 is the empty catalog and is not stored in the bucket.
pub struct Snapshot {
    tenant: TenantId,
    manifest: Manifest,
    leaves: Arc<Leaves>,
}

impl Snapshot {
    pub(crate) fn new(tenant: TenantId, manifest: Manifest, leaves: Arc<Leaves>) -> Self {
        Self { tenant, manifest, leaves }
    }

    /// Returns the tenant that owns the catalog.
    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    /// Returns the version number.
    pub fn version(&self) -> u64 {
        self.manifest.version
    }

    /// Returns the commit time according to the committer's clock, in milliseconds since the epoch.
    pub fn created_ms(&self) -> i64 {
        self.manifest.created_ms
    }

    pub(crate) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the time up to which raw samples have expired, in milliseconds since the epoch. Up
    /// to this time, raw blocks may be incomplete and queries must use only rollups.
    pub fn raw_horizon(&self) -> i64 {
        self.manifest.raw_horizon.unwrap_or(i64::MIN)
    }

    /// Returns the active deletions. Readers must apply each deletion to every block that was built
    /// from a catalog version older than the deletion's.
    pub fn deletions(&self) -> &[ListedDeletion] {
        &self.manifest.deletions
    }

    /// Returns the number of blocks.
    pub fn block_count(&self) -> u64 {
        let fresh: usize = self.manifest.fresh.iter().map(|f| f.blocks.len()).sum();
        self.manifest.leaves.iter().map(|l| l.blocks).sum::<u64>() + fresh as u64
    }

    /// Returns references to the leaves (per-window block lists) whose blocks may hold samples in
    /// `range`, sorted by window.
    ///
    /// The leaf names, together with the block IDs from `Self::fresh`, form a cache key for query
    /// results over `range`. The key changes whenever a block entry in the range changes.
    pub fn leaves(&self, range: TimeRange) -> impl Iterator<Item = &LeafRef> {
        let touches = move |l: &&LeafRef| {
            l.blocks > 0 && TimeRange::new(l.start, l.window_end).overlaps(&range)
        };
        self.manifest.leaves.iter().filter(touches)
    }

    /// Returns the recently added blocks that may hold samples in `range` and are not yet in any of
    /// the lists that `Self::leaves` returns.
    pub fn fresh(&self, range: TimeRange) -> impl Iterator<Item = &BlockEntry> {
        let all = self.manifest.fresh.iter().flat_map(|leaf| &leaf.blocks);
        all.filter(move |block| block.range.overlaps(&range))
    }

    /// Returns every block that may hold samples in `range`, sorted by window and ID. Fails with
    /// `LeafMissing` if this version has been garbage collected.
    pub fn blocks(&self, range: TimeRange) -> BoxFuture<'_, Result<Vec<BlockEntry>>> {
        Box::pin(async move {
            let references: Vec<LeafRef> = self.leaves(range).cloned().collect();
            let leaves: Vec<Arc<Leaf>> = stream::iter(references)
                .map(|reference| async move { self.leaf(&reference).await })
                .buffered(READS_IN_FLIGHT)
                .try_collect()
                .await?;
            let all = leaves.iter().flat_map(|leaf| &leaf.blocks);
            let mut all: Vec<_> = all.filter(|b| b.range.overlaps(&range)).cloned().collect();
            let in_leaves = all.len();
            all.extend(self.fresh(range).cloned());
            if all.len() > in_leaves {
                all.sort_by_key(|b| (window_end(b.range.end), b.id));
            }
            Ok(all)
        })
    }

    /// Returns all blocks in this version.
    pub async fn all_blocks(&self) -> Result<Vec<BlockEntry>> {
        self.blocks(TimeRange::ALL).await
    }

    /// Returns the total size of all blocks, in bytes.
    pub async fn stored_bytes(&self) -> Result<u64> {
        Ok(self.all_blocks().await?.iter().map(BlockEntry::size).sum())
    }

    /// Returns the quarantined blocks. Reads only the leaves that list one.
    pub async fn quarantined(&self) -> Result<Vec<BlockEntry>> {
        let mut blocks = Vec::new();
        for reference in self.manifest.leaves.iter().filter(|leaf| leaf.quarantined) {
            let leaf = self.leaf(reference).await?;
            blocks.extend(leaf.blocks.iter().filter(|b| b.quarantine_reason.is_some()).cloned());
        }
        Ok(blocks)
    }

    /// Returns whether the blocks that an ingester shipped for `cut` have been committed, even if
    /// they have since been replaced.
    pub async fn has_cut(&self, cut: CutKey) -> Result<bool> {
        let has = |leaf: &Leaf| leaf.cuts.binary_search(&cut).is_ok();
        if self.manifest.fresh_of(cut.window_end).is_some_and(has) {
            return Ok(true);
        }
        match self.manifest.leaf_of(cut.window_end) {
            Some(reference) => Ok(has(&*self.leaf(reference).await?)),
            None => Ok(false),
        }
    }

    /// Returns the committed cuts of the window that ends at `window_end`, sorted.
    pub async fn cuts(&self, window_end: i64) -> Result<Vec<CutKey>> {
        Ok(self.window(window_end).await?.cuts)
    }

    /// Returns all entries and cuts of a window, from both its leaf and its fresh entries.
    pub(crate) async fn window(&self, window: i64) -> Result<Leaf> {
        let mut all = match self.manifest.leaf_of(window) {
            Some(reference) => Leaf::clone(&*self.leaf(reference).await?),
            None => Leaf::empty(window),
        };
        if let Some(fresh) = self.manifest.fresh_of(window) {
            all.merge(fresh);
        }
        Ok(all)
    }

    pub(crate) fn leaf<'a>(&'a self, reference: &'a LeafRef) -> BoxFuture<'a, Result<Arc<Leaf>>> {
        Box::pin(async move {
            let leaf = match self.leaves.read(&self.tenant, reference).await {
                Err(CatalogError::Bucket(error)) if error.is_not_found() => {
                    let (tenant, version) = (self.tenant.clone(), self.version());
                    let path = crate::paths::leaf(&tenant, &reference.name).to_string();
                    Err(CatalogError::LeafMissing { tenant, version, path })
                }
                other => other,
            };
            self.leaves.suspects.note_read(&self.tenant, leaf)
        })
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot")
            .field("tenant", &self.tenant)
            .field("version", &self.version())
            .field("blocks", &self.block_count())
            .finish_non_exhaustive()
    }
}

/// A snapshot that a reader holds for a limited time. The files that it references are guaranteed
/// to exist until the pin expires.
#[derive(Clone)]
pub struct Pin {
    snapshot: Arc<Snapshot>,
    clock: Arc<dyn Clock>,
    until_ms: i64,
}

impl Pin {
    pub(crate) fn new(snapshot: Arc<Snapshot>, clock: Arc<dyn Clock>, until_ms: i64) -> Self {
        Self { snapshot, clock, until_ms }
    }

    /// Returns the snapshot, or `VersionGone` if the pin has expired.
    pub fn snapshot(&self) -> Result<&Arc<Snapshot>> {
        if self.clock.now_ms() < self.until_ms {
            return Ok(&self.snapshot);
        }
        let (tenant, version) = (self.snapshot.tenant().clone(), self.snapshot.version());
        Err(CatalogError::VersionGone { tenant, version, floor: version })
    }

    /// Returns the pinned version number.
    pub fn version(&self) -> u64 {
        self.snapshot.version()
    }
}
