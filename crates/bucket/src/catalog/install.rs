//! Replaces a tenant's catalog with given contents, whatever state the old catalog is in.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::BLOCK_JSON;
use varve_model::TenantId;

use super::block_marks::{Mark, MarkKind};
use super::error::{CatalogError, Result};
use super::floor::Floor;
use super::format::{self, Manifest};
use super::tenant::Inner;
use super::{Catalog, CatalogContents, Cause};
use crate::{BlockListing, PutOutcome, paths};

/// Maximum number of concurrent requests.
const IN_FLIGHT: usize = 16;
/// Number of version numbers that are skipped if no manifest or hint remains. The lost catalog may
/// have had later versions than any block refers to, and their numbers must not be reused.
const UNRECORDED_VERSIONS: u64 = 1 << 10;

impl Catalog {
    /// Creates a version that lists exactly `contents`, and returns its number. The version is durable
    /// on return, and garbage collection deletes all other blocks. No process may use the bucket.
    ///
    /// The number is at least the current time in seconds. It therefore also exceeds the versions of
    /// a lost bucket, to which copies and data directories may still refer.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable, or with `Contended` if another process commits.
    pub fn install<'a>(
        &'a self,
        tenant: &'a TenantId,
        mut contents: CatalogContents,
    ) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let inner = &*self.0;
            let listing = inner.bucket.list_blocks(&paths::blocks(tenant)).await?;
            let seconds = u64::try_from(inner.clock.now_ms() / 1000).unwrap_or(0);
            let version = inner.next_version(tenant, &contents, &listing).await?.max(seconds);
            contents.blocks.iter_mut().for_each(|block| listing.omit_missing_filter(block));
            let listed: BTreeSet<Ulid> = contents.blocks.iter().map(|block| block.id).collect();
            let discarded = listing
                .ids()
                .filter(|id| !listed.contains(id) && listing.size(*id, BLOCK_JSON).is_some());
            let marks = discarded.map(|id| (id, MarkKind::Removed));
            let marks = marks.chain(listed.iter().map(|id| (*id, MarkKind::Listed))).collect();
            inner.write_contents(tenant, contents, version, marks).await?;
            Ok(version)
        })
    }
}

impl Inner {
    /// Returns the lowest version number to which neither `contents` nor any object refers.
    pub(super) async fn next_version(
        &self,
        tenant: &TenantId,
        contents: &CatalogContents,
        listing: &BlockListing,
    ) -> Result<u64> {
        let stored = self.manifest_versions(tenant).await?.into_iter().max().unwrap_or(0);
        let stored = stored.max(self.read_hint(tenant).await?.version);
        let marks = listing.ids().flat_map(|id| Mark::all(listing, id)).map(|mark| mark.version);
        let blocks = contents.blocks.iter().flat_map(|b| [b.source_version, b.clean_version]);
        let deletions = contents.deletions.iter().map(|listed| listed.deletion.version);
        let floor = self.repair_floors(tenant).await?.version;
        let others = [contents.version, floor, self.last_erasure(tenant).await?];
        let last = marks.chain(blocks).chain(deletions).chain(others).fold(stored, u64::max);
        // Ingesters may have seen a later version to which no remaining object refers.
        let is_lost = stored == 0 && !contents.blocks.is_empty();
        Ok(last + 1 + if is_lost { UNRECORDED_VERSIONS } else { 0 })
    }

    /// Returns the numbers of all manifests, in ascending order.
    pub(super) async fn manifest_versions(&self, tenant: &TenantId) -> Result<Vec<u64>> {
        let objects = self.bucket.list_dir(&paths::catalog(tenant)).await?.objects;
        Ok(objects.iter().filter_map(|o| paths::manifest_version(o.path.file_name())).collect())
    }

    /// Writes `contents` as `version`, together with `marks` and the records that a rebuild needs.
    /// A block without a `data_version` counts as new.
    pub(super) async fn write_contents(
        &self,
        tenant: &TenantId,
        mut contents: CatalogContents,
        version: u64,
        marks: Vec<(Ulid, MarkKind)>,
    ) -> Result<()> {
        let (token, now_ms) = (self.token(), self.clock.now_ms());
        contents
            .blocks
            .iter_mut()
            .filter(|b| b.data_version == 0)
            .for_each(|b| b.data_version = version);
        contents.deletions.sort_by_key(|listed| (listed.deletion.version, listed.id));
        self.reactivate(tenant, &contents.deletions).await?;
        let leaves = stream::iter(contents.to_leaves().into_values()).map(|leaf| async move {
            let (reference, bytes) = leaf.encode(token, now_ms)?;
            self.bucket.put(&paths::leaf(tenant, &reference.name), bytes).await?;
            Ok::<_, CatalogError>(reference)
        });
        let manifest = Manifest {
            format: format::write_version(),
            tenant: tenant.to_string(),
            version,
            token: token.to_string(),
            created_ms: now_ms,
            causes: vec![Cause::Rebuild],
            leaves: leaves.buffered(IN_FLIGHT).try_collect().await?,
            fresh: Vec::new(),
            raw_horizon: contents.raw_horizon,
            deletions: contents.deletions,
        };
        self.put_catalog_marker(tenant).await?;
        let floor = self.create_as_only_version(tenant, &manifest).await?;
        self.write_hint(tenant, version, floor).await;
        self.reset_raw_horizon(tenant, contents.raw_horizon).await?;
        let marks = marks.into_iter().map(|(id, kind)| {
            (paths::block_file(tenant, id, &Mark { kind, version }.file_name()), Default::default())
        });
        let writes = stream::iter(marks.collect::<Vec<_>>()).map(Ok);
        let write = |(path, empty)| async move { self.bucket.put(&path, empty).await };
        writes.try_for_each_concurrent(IN_FLIGHT, write).await?;
        self.tenant(tenant).cache.lock().invalidate();
        Ok(())
    }

    /// Creates a manifest, and records all earlier versions as garbage collected, because their
    /// leaves may be missing. Returns the new floor.
    async fn create_as_only_version(
        &self,
        tenant: &TenantId,
        manifest: &Manifest,
    ) -> Result<Floor> {
        let (state, previous) = (self.tenant(tenant), manifest.version - 1);
        let contended = || CatalogError::Contended { tenant: tenant.clone(), lost: 1, ms: 0 };
        let raise_floor = async || {
            let floor = self.read_floor(tenant, &state).await?;
            let is_valid = floor.version == previous
                || (floor.version < previous
                    && self.raise_floor(tenant, &state, floor, previous, previous).await?);
            is_valid.then_some(()).ok_or_else(contended)
        };
        // The versions above the floor must have no gap (invariant C-1).
        let floor = self.read_floor(tenant, &state).await?.version;
        let above = self.manifest_versions(tenant).await?.into_iter().filter(|v| *v > floor);
        if !(floor + 1..=previous).eq(above.filter(|v| *v <= previous)) {
            raise_floor().await?;
        }
        let path = paths::manifest(tenant, manifest.version);
        if self.bucket.put_if_absent(&path, manifest.encode()?).await? == PutOutcome::Exists {
            return Err(contended());
        }
        raise_floor().await?;
        self.read_floor(tenant, &state).await
    }
}
