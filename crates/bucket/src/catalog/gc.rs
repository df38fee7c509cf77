//! Garbage collection of old catalog versions and unreferenced files.
//!
//! Each catalog version consists of a *manifest* and the *leaves* (block lists) that it references.
//! The *floor* is the highest version that has been collected. A run has four steps:
//!
//! 1. Read the floor and every version above it (`scan.rs`).
//! 2. Write the marks that record which blocks these versions added and removed, in case a commit
//!    crashed before writing them (`block_marks.rs`).
//! 3. Raise the floor to the last version that was superseded at least `catalog.deletion_delay`
//!    ago.
//! 4. Delete the manifests up to the floor, then the leaves and blocks that no version above the
//!    floor references, and then old floor objects (`floor_gc.rs`).
//!
//! An unreferenced leaf or block is deleted immediately if it belonged to a version that this run
//! collected. Otherwise it is an *orphan* and is deleted when it reaches `catalog.orphan_min_age`.
//! A stalled commit may still be about to reference an orphan. The run therefore first creates a
//! *fence*, a version without changes, which makes the stalled commit fail with a conflict. No
//! fence is needed if the orphan was already too old to be committed when the newest version was
//! created.
//!
//! The run reads the floor before and after it reads the versions, and trusts the versions only if
//! the floor has not changed. The reason is that a version at or below the floor may be *void*: a
//! stalled process created it after its version number was collected. The blocks that a void
//! version references must not be deleted, because that process will commit them again.
//!
//! See invariants C-5 (void versions) and C-6 (fences) in `docs/formats/catalog.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::{BLOCK_JSON, BlockEntry};
use varve_model::TenantId;

use super::error::Result;
use super::floor::Floor;
use super::floor_gc::FLOORS_PER_COLLECTION;
use super::format::Manifest;
use super::scan::References;
use super::tenant::{Inner, Tenant};
use super::{Catalog, Cause, Snapshot};
use crate::bucket::PutOutcome;
use crate::paths::{self, ObjectPath};

/// Maximum number of concurrent requests.
const IN_FLIGHT: usize = 16;

/// The result of a garbage collection run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GcReport {
    /// The highest garbage collected version before the run.
    pub floor_before: u64,
    /// The highest garbage collected version after the run.
    pub floor: u64,
    /// The newest version, which is always kept.
    pub newest: u64,
    /// Number of deleted manifests.
    pub manifests: u64,
    /// Number of deleted leaves (the objects that list the blocks of one window).
    pub leaves: u64,
    /// The deleted blocks that belonged to a garbage collected version.
    pub replaced: Vec<Ulid>,
    /// The deleted orphan blocks, which no version referenced.
    pub orphans: Vec<Ulid>,
    /// The orphan blocks that were kept, because they are stranded (`stranded.rs`).
    pub stranded: Vec<BlockEntry>,
    /// Number of deleted block files.
    pub files: u64,
}

/// Deletes the tenant's unneeded catalog versions, leaves and blocks, using the delays in the
/// catalog settings.
///
/// Any number of runs may execute concurrently in any process. A run may be killed at any point,
/// and the next run finishes its work.
pub fn collect<'a>(catalog: &'a Catalog, tenant: &'a TenantId) -> BoxFuture<'a, Result<GcReport>> {
    Box::pin(async move {
        let inner = &*catalog.0;
        let state = inner.tenant(tenant);
        let newest = inner.refresh(tenant, &state, true).await?;
        let before = inner.read_floor(tenant, &state).await?;
        let mut report = GcReport {
            floor_before: before.version,
            floor: before.version,
            newest: newest.version(),
            ..GcReport::default()
        };
        let now_ms = inner.clock.now_ms();
        let limit_ms = now_ms.saturating_sub(inner.config.deletion_delay.as_ms());
        let scan = inner.scan(tenant, before, &newest, limit_ms).await?;
        if scan.last != newest.version() || scan.last == 0 {
            // The tenant has no catalog, or a concurrent run interfered.
            return Ok(report);
        }
        if scan.target > before.version {
            // The scanned versions are valid only if the floor has not moved since.
            if inner.read_floor(tenant, &state).await? != before {
                return Ok(report);
            }
            match inner.marks_due(&scan, &newest, scan.target).await {
                Ok(marks) => {
                    inner.mark(tenant, marks).await?;
                    inner.put_notes(tenant, scan.notes_due(scan.target)).await?;
                }
                // A missing leaf is corruption, unless a concurrent run deleted it.
                Err(error) if inner.read_floor(tenant, &state).await? == before => {
                    return Err(error);
                }
                Err(_) => return Ok(report),
            }
            if !inner.raise_floor(tenant, &state, before, scan.target, newest.version()).await? {
                // A concurrent run raised the floor and will do the deletions.
                return Ok(report);
            }
            report.floor = scan.target;
        } else if scan.last > before.version + 1 && before.observed_version <= before.version + 1 {
            // Some versions are superseded, but their grace period has not ended. Write a floor
            // object with the current time and the same floor. A later run can use it to prove the
            // age of these versions, even if there are no further commits.
            if !inner.raise_floor(tenant, &state, before, before.version, newest.version()).await? {
                return Ok(report);
            }
        }
        // The bucket is listed below after the versions were read, so a listing may contain objects
        // from later commits. Those objects are not deleted by mistake: a later commit references
        // only objects that are in `live` or are too young to be orphans.
        let (live, collected) = inner.references(&newest, scan, report.floor).await?;
        let run = Run { inner, tenant, state, live, collected, now_ms };
        debug_assert!(report.floor < newest.version(), "C-3: the newest manifest is deleted");
        run.delete_manifests(&mut report).await?;
        let mut leaves = run.dead_leaves().await?;
        let mut blocks = Vec::new();
        for dead in run.dead_blocks().await? {
            match if dead.orphan { inner.stranded(&newest, dead.id).await? } else { None } {
                Some(entry) => report.stranded.push(entry),
                None => blocks.push(dead),
            }
        }
        // A stalled commit may still be about to reference one of these orphans.
        let fenced = |id: Ulid| {
            age_ms(id, newest.created_ms()) >= inner.config.orphan_min_age.as_ms() / 4 * 3
        };
        let orphans = leaves.iter().chain(&blocks).filter(|dead| dead.orphan);
        if orphans.clone().any(|dead| !fenced(dead.id))
            && inner.fence(&run.state, &newest).await?.is_none()
        {
            leaves.retain(|dead| !dead.orphan);
            blocks.retain(|dead| !dead.orphan);
        }
        debug_assert!(
            !leaves.iter().any(|dead| run.live.leaves.contains(&dead.name))
                && !blocks.iter().any(|dead| run.live.blocks.contains(&dead.id)),
            "C-5: an object is deleted that a version above the floor references"
        );
        run.delete_leaves(leaves, &mut report).await?;
        run.delete_blocks(blocks, &mut report).await?;
        inner.update_receipts(&newest, report.floor, &run.live.blocks, &report.stranded).await?;
        run.delete_floors(before).await?;
        Ok(report)
    })
}

/// Returns the age of an object from the timestamp in its ID, which is taken when writing starts.
fn age_ms(id: Ulid, now_ms: i64) -> i64 {
    now_ms.saturating_sub(i64::try_from(id.timestamp_ms()).unwrap_or(i64::MAX))
}

impl Inner {
    /// Creates a fence, which is a catalog version without changes. Any stalled commit based on
    /// `newest` then fails with a conflict. When that commit retries, its blocks are rejected as
    /// too old (invariant C-6).
    ///
    /// Returns `None` if another process created the version first.
    pub(crate) async fn fence(
        &self,
        state: &Tenant,
        newest: &Snapshot,
    ) -> Result<Option<Arc<Snapshot>>> {
        let (tenant, version) = (newest.tenant(), newest.version() + 1);
        let manifest = Manifest {
            version,
            token: self.token().to_string(),
            created_ms: self.clock.now_ms(),
            causes: vec![Cause::Fence],
            ..newest.manifest().clone()
        };
        let path = paths::manifest(tenant, version);
        if self.bucket.put_if_absent(&path, manifest.encode()?).await? == PutOutcome::Exists {
            return Ok(None);
        }
        let floor = self.read_floor(tenant, state).await?;
        if floor.version >= version {
            self.bucket.delete(&path).await?;
            return Ok(None);
        }
        if version == 1 {
            self.put_catalog_marker(tenant).await?;
        }
        self.write_hint(tenant, version, floor).await;
        Ok(Some(self.snapshot(tenant, manifest)))
    }
}

/// The state of the deletion phase of one garbage collection run.
struct Run<'a> {
    inner: &'a Inner,
    tenant: &'a TenantId,
    state: Arc<Tenant>,
    /// Objects referenced by the versions that are kept.
    live: References,
    /// Objects referenced by the versions that this run collected.
    collected: References,
    /// The start time of the run.
    now_ms: i64,
}

/// A leaf or block that no remaining version references.
struct UnreferencedObject {
    id: Ulid,
    /// The file name of a leaf; empty for a block.
    name: String,
    /// Whether the object is an orphan, meaning that no version collected by this run referenced
    /// it.
    orphan: bool,
}

impl Run<'_> {
    /// Deletes the manifest of every garbage collected version. This includes manifests that a
    /// stalled commit created again after an earlier run had deleted them.
    async fn delete_manifests(&self, report: &mut GcReport) -> Result<()> {
        let listing = self.inner.bucket.list_dir(&paths::catalog(self.tenant)).await?;
        let versions: BTreeSet<u64> = listing
            .objects
            .iter()
            .filter_map(|o| paths::manifest_version(o.path.file_name()))
            .filter(|version| *version <= report.floor)
            .collect();
        report.manifests = versions.len() as u64;
        let paths = versions.into_iter().map(|version| paths::manifest(self.tenant, version));
        self.delete_all(paths.collect()).await?;
        self.count("manifest", report.manifests);
        Ok(())
    }

    async fn dead_leaves(&self) -> Result<Vec<UnreferencedObject>> {
        let listing = self.inner.bucket.list_dir(&paths::leaves(self.tenant)).await?;
        let names = listing.objects.iter().map(|o| o.path.file_name());
        let dead = names.filter_map(|name| {
            let (id, _) = paths::parse_leaf_name(name)?;
            let orphan = !self.collected.leaves.contains(name);
            let dead = !self.live.leaves.contains(name) && (!orphan || self.is_old(id));
            dead.then(|| UnreferencedObject { id, name: name.to_owned(), orphan })
        });
        Ok(dead.collect())
    }

    async fn dead_blocks(&self) -> Result<Vec<UnreferencedObject>> {
        let listing = self.inner.bucket.list_dir(&paths::blocks(self.tenant)).await?;
        let ids = listing.dirs.iter().filter_map(|id| Ulid::from_string(id).ok());
        let dead = ids.filter_map(|id| {
            let orphan = !self.collected.blocks.contains(&id);
            let dead = !self.live.blocks.contains(&id) && (!orphan || self.is_old(id));
            dead.then(|| UnreferencedObject { id, name: String::new(), orphan })
        });
        let mut dead: Vec<UnreferencedObject> = dead.collect();
        dead.sort_by_key(|dead| dead.id);
        Ok(dead)
    }

    async fn delete_leaves(
        &self,
        dead: Vec<UnreferencedObject>,
        report: &mut GcReport,
    ) -> Result<()> {
        report.leaves = dead.len() as u64;
        let paths = dead.into_iter().map(|dead| paths::leaf(self.tenant, &dead.name));
        self.delete_all(paths.collect()).await?;
        self.count("leaf", report.leaves);
        Ok(())
    }

    async fn delete_blocks(
        &self,
        dead: Vec<UnreferencedObject>,
        report: &mut GcReport,
    ) -> Result<()> {
        let (bucket, tenant) = (&self.inner.bucket, self.tenant);
        let cuts = dead.iter().filter_map(|dead| self.collected.cuts.get(&dead.id).copied());
        self.inner.put_deleted_cuts(tenant, cuts.collect()).await?;
        for UnreferencedObject { id, orphan, .. } in dead {
            let dir = paths::block(tenant, id);
            let files: Vec<_> = bucket.list(&dir).await?.into_iter().map(|o| o.path).collect();
            report.files += files.len() as u64;
            // Delete the files that identify the block first, so that a catalog rebuild does not
            // list a partially deleted block.
            let is_metadata = |path: &ObjectPath| {
                [BLOCK_JSON, paths::QUARANTINE_NOTE].contains(&path.file_name())
            };
            let (first, rest) = files.into_iter().partition(is_metadata);
            self.delete_all(first).await?;
            self.delete_all(rest).await?;
            if orphan { &mut report.orphans } else { &mut report.replaced }.push(id);
        }
        let old = |id| age_ms(id, self.now_ms) >= 2 * self.inner.config.orphan_min_age.as_ms();
        self.delete_all(self.inner.expired_deleted_cuts(tenant, old).await?).await?;
        self.count("block", (report.replaced.len() + report.orphans.len()) as u64);
        Ok(())
    }

    /// Deletes old floor objects if a collection has become due since the floor was `before`.
    async fn delete_floors(&self, before: Floor) -> Result<()> {
        let sequence = self.state.cache.lock().floor.sequence;
        if sequence / FLOORS_PER_COLLECTION == before.sequence / FLOORS_PER_COLLECTION {
            return Ok(());
        }
        let dead = self.inner.dead_floors(self.tenant).await?;
        let count = dead.len() as u64;
        self.delete_all(dead).await?;
        self.count("floor", count);
        Ok(())
    }

    fn is_old(&self, id: Ulid) -> bool {
        age_ms(id, self.now_ms) >= self.inner.config.orphan_min_age.as_ms()
    }

    async fn delete_all(&self, paths: Vec<ObjectPath>) -> Result<()> {
        stream::iter(paths)
            .map(Ok)
            .try_for_each_concurrent(IN_FLIGHT, |path| async move {
                Ok(self.inner.bucket.delete(&path).await?)
            })
            .await
    }

    fn count(&self, kind: &str, deleted: u64) {
        self.inner.bucket.metrics().collected.with_label_values(&[kind]).inc_by(deleted);
    }
}
