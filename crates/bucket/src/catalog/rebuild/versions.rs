//! Finds the catalog versions from which a rebuild can start.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::{ErrorKind, TenantId, TimeRange, TimeRanges};

use crate::catalog::error::{CatalogError, Result};
use crate::catalog::format::{self, Leaf, LeafRef, MAX_BYTES, Manifest};
use crate::catalog::tenant::Inner;
use crate::catalog::{CatalogContents, Cause, CutKey, ListedDeletion};
use crate::{BlockListing, ObjectPath, paths};

/// Maximum number of concurrent requests.
const IN_FLIGHT: usize = 16;
/// Maximum number of manifests that are read. A copy that never deletes objects has all old versions.
const MAX_VERSIONS: usize = 1000;

/// A version whose manifest and leaves are readable.
pub(super) struct Base {
    pub(super) contents: CatalogContents,
    /// The periods to which later manifests may have added samples.
    pub(super) later_samples: TimeRanges,
}

/// The readable part of the version with the newest readable manifest.
#[derive(Default)]
pub(super) struct NewestVersion {
    pub(super) contents: CatalogContents,
    unreadable_leaves: Vec<LeafRef>,
    /// The blocks that any manifest lists itself. Unlike a block's directory, an entry has the
    /// version that committed the block.
    fresh_blocks: HashMap<Ulid, BlockEntry>,
    /// The cuts that any manifest lists itself.
    fresh_cuts: BTreeSet<CutKey>,
}

impl NewestVersion {
    /// Returns the unreadable leaves whose blocks `rebuilt` may lack.
    ///
    /// Only the hash in a leaf's name shows that `rebuilt` has the same blocks. An outdated block can
    /// have the same range as its replacement, but lacks the samples that arrived in between.
    pub(super) fn unknown_leaves(
        &self,
        rebuilt: &CatalogContents,
        collected_cuts: &BTreeSet<CutKey>,
    ) -> Vec<&LeafRef> {
        if self.unreadable_leaves.is_empty() {
            return Vec::new();
        }
        let readable: HashSet<Ulid> = self.contents.blocks.iter().map(|block| block.id).collect();
        let blocks = rebuilt.blocks.iter().filter(|block| !readable.contains(&block.id));
        let blocks = blocks.map(|block| self.fresh_blocks.get(&block.id).unwrap_or(block).clone());
        let cuts = rebuilt.cuts.iter().chain(collected_cuts).chain(&self.fresh_cuts);
        let cuts = cuts.filter(|cut| !self.contents.cuts.contains(cut)).copied().collect();
        let others = CatalogContents { blocks: blocks.collect(), cuts, ..Default::default() };
        let leaves = others.to_leaves();
        let is_known = |reference: &LeafRef| {
            leaves.get(&reference.window_end).is_some_and(|leaf| leaf.has_content_of(reference))
        };
        self.unreadable_leaves.iter().filter(|reference| !is_known(reference)).collect()
    }
}

/// A summary of the versions in the bucket.
#[derive(Default)]
pub(super) struct StoredVersions {
    pub(super) newest: NewestVersion,
    /// The newest readable version.
    pub(super) readable: Option<Base>,
    /// The newest version whose blocks are all complete, if it is older than `readable`.
    pub(super) complete: Option<Base>,
    /// The deletions that any version lists.
    pub(super) deletions: BTreeMap<Ulid, ListedDeletion>,
}

/// The leaves that were requested, by name. An unreadable leaf is `None`.
type Leaves = HashMap<String, Option<Leaf>>;

impl Inner {
    /// Reads the versions from the newest to the oldest, including garbage collected ones.
    pub(super) async fn stored_versions(
        &self,
        tenant: &TenantId,
        listing: &BlockListing,
    ) -> Result<StoredVersions> {
        let numbers = self.manifest_versions(tenant).await?.into_iter().rev().take(MAX_VERSIONS);
        let read =
            |version| async move { unless_damaged(self.read_manifest(tenant, version).await) };
        let mut manifests = stream::iter(numbers).map(read).buffered(IN_FLIGHT);
        let (mut found, mut leaves) = (StoredVersions::default(), Leaves::new());
        let (mut later, mut later_samples, mut is_done) = (None, TimeRanges::default(), false);
        let (mut fresh_blocks, mut fresh_cuts) = (HashMap::new(), BTreeSet::new());
        while let Some(manifest) = manifests.try_next().await? {
            let Some(manifest) = manifest.flatten() else { continue };
            found
                .deletions
                .extend(manifest.deletions.iter().map(|listed| (listed.id, listed.clone())));
            for fresh in &manifest.fresh {
                fresh_cuts.extend(&fresh.cuts);
                for block in &fresh.blocks {
                    fresh_blocks.entry(block.id).or_insert_with(|| block.clone());
                }
            }
            if is_done {
                continue;
            }
            let version = self.read_version(tenant, &manifest, &mut leaves).await?;
            let contents = version.unreadable_leaves.is_empty().then(|| version.contents.clone());
            match &later {
                Some(later) => {
                    later_samples = later_samples.union(&added_samples(&manifest, later));
                }
                None => found.newest = version,
            }
            later = Some(manifest);
            let Some(contents) = contents else { continue };
            let mut needed =
                contents.blocks.iter().filter(|block| block.quarantine_reason.is_none());
            is_done = needed.all(|block| listing.defect(block).is_none());
            let base = Some(Base { contents, later_samples: later_samples.clone() });
            if found.readable.is_none() {
                found.readable = base;
            } else if is_done {
                found.complete = base;
            }
        }
        found.newest = NewestVersion { fresh_blocks, fresh_cuts, ..found.newest };
        Ok(found)
    }

    async fn read_version(
        &self,
        tenant: &TenantId,
        manifest: &Manifest,
        leaves: &mut Leaves,
    ) -> Result<NewestVersion> {
        // Consecutive versions share most leaves.
        let names: HashSet<&String> = manifest.leaves.iter().map(|leaf| &leaf.name).collect();
        leaves.retain(|name, _| names.contains(name));
        let new: Vec<LeafRef> = manifest
            .leaves
            .iter()
            .filter(|leaf| !leaves.contains_key(&leaf.name))
            .cloned()
            .collect();
        let reads = stream::iter(new).map(|reference| async move {
            let path = paths::leaf(tenant, &reference.name);
            let leaf =
                self.read_leaf(&path, |bytes| Leaf::decode(&path, &reference, bytes)).await?;
            Ok::<_, CatalogError>((reference.name, leaf))
        });
        leaves.extend(reads.buffered(IN_FLIGHT).try_collect::<Vec<_>>().await?);
        let is_unreadable = |leaf: &&LeafRef| leaves[&leaf.name].is_none();
        Ok(NewestVersion {
            contents: CatalogContents::new(manifest, leaves.values().flatten()),
            unreadable_leaves: manifest.leaves.iter().filter(is_unreadable).cloned().collect(),
            ..NewestVersion::default()
        })
    }

    /// Returns the cuts recorded in all readable leaves.
    pub(super) async fn cuts_in_leaves(&self, tenant: &TenantId) -> Result<BTreeSet<CutKey>> {
        let listing = self.bucket.list_dir(&paths::leaves(tenant)).await?;
        let reads = stream::iter(listing.objects).map(|object| async move {
            let leaf =
                self.read_leaf(&object.path, |bytes| format::decode(&object.path, bytes)).await?;
            Ok::<_, CatalogError>(leaf.map(|leaf| leaf.cuts))
        });
        let cuts: Vec<_> = reads.buffered(IN_FLIGHT).try_collect().await?;
        Ok(cuts.into_iter().flatten().flatten().collect())
    }

    async fn read_leaf(
        &self,
        path: &ObjectPath,
        decode: impl FnOnce(&[u8]) -> Result<Leaf>,
    ) -> Result<Option<Leaf>> {
        let bytes = self.bucket.get(path, MAX_BYTES).await.map_err(CatalogError::from);
        unless_damaged(bytes.and_then(|bytes| decode(&bytes)))
    }
}

/// Returns `None` for an object that is missing or corrupt, which may be the reason for the rebuild.
fn unless_damaged<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(error) if [ErrorKind::NotFound, ErrorKind::Corrupt].contains(&error.kind()) => Ok(None),
        read => read.map(Some),
    }
}

/// Returns the periods to which the versions after `before`, up to `after`, may have added samples.
fn added_samples(before: &Manifest, after: &Manifest) -> TimeRanges {
    let adds_samples = |cause: &Cause| {
        matches!(cause, Cause::Ship(_) | Cause::Import | Cause::Restore | Cause::Rebuild)
    };
    if after.version == before.version + 1 && !after.causes.iter().any(adds_samples) {
        return TimeRanges::default();
    }
    let changed = after.leaves.iter().filter(|leaf| before.leaf_of(leaf.window_end) != Some(leaf));
    let fresh = after.fresh.iter().filter(|fresh| before.fresh_of(fresh.window_end) != Some(fresh));
    let fresh = fresh.flat_map(|fresh| &fresh.blocks).map(|block| block.range);
    // A later version may have compacted the added blocks, which leaves an empty leaf.
    let period = |leaf: &LeafRef| {
        TimeRange::window(leaf.window_end).hull(TimeRange::new(leaf.start, leaf.window_end))
    };
    changed.map(period).chain(fresh).collect()
}
