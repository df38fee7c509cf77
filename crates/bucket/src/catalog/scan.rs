//! The first phase of garbage collection: determines which catalog versions can be deleted, and
//! which objects the remaining versions reference.
//!
//! A version can be deleted once a newer version has been *in the bucket* for the grace period
//! (`catalog.deletion_delay`). This delay protects queries that still use the older version
//! (invariant C-7 in `docs/formats/catalog.md`).
//!
//! A manifest's timestamp does not prove when the manifest reached the bucket, because its writer
//! may have stalled after taking the timestamp. However, a writer reads the previous version before
//! it takes its timestamp. Version *w* therefore proves that version *w*−1 existed at the
//! `created_ms` of *w*. Likewise, the record that an earlier garbage collection run wrote (`Floor`)
//! proves that its `observed_version` existed at its `created_ms`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::TenantId;

use super::block_marks::{Mark, MarkKind};
use super::deletions::DeletionEvent;
use super::error::Result;
use super::floor::Floor;
use super::format::{LeafRef, Manifest};
use super::newest::empty;
use super::tenant::Inner;
use super::{CutKey, Snapshot, deletions};

/// Maximum number of concurrent requests.
const IN_FLIGHT: usize = 16;

/// The leaves and blocks that a set of versions references.
#[derive(Default)]
pub(crate) struct References {
    pub(crate) leaves: HashSet<String>,
    pub(crate) blocks: HashSet<Ulid>,
    /// The key under which an ingester shipped each block in `blocks`. Blocks from other sources
    /// have no entry.
    pub(crate) cuts: HashMap<Ulid, CutKey>,
}

/// A summary of the catalog versions that have not been garbage collected yet.
#[derive(Default)]
pub(crate) struct Scan {
    /// The last version read.
    pub(crate) last: u64,
    /// The highest version that can be deleted, or 0 if no version can be deleted.
    pub(crate) target: u64,
    /// The `created_ms` of the last version read.
    pub(crate) last_created_ms: i64,
    /// Each leaf, with the last version that references it.
    leaves: BTreeMap<String, (LeafRef, u64)>,
    /// The blocks that were listed directly in a manifest instead of in a leaf. Each value holds
    /// the block's cut and the last version that listed the block in this way.
    fresh: HashMap<Ulid, (Option<CutKey>, u64)>,
    /// The differences between consecutive versions.
    diffs: Vec<WindowDiff>,
    /// The deletion state changes of each version.
    notes: Vec<(u64, DeletionEvent)>,
}

/// The change that one catalog version made to one window.
struct WindowDiff {
    version: u64,
    before: Window,
    after: Window,
}

/// The content of a window in one version.
#[derive(PartialEq)]
struct Window {
    leaf: Option<LeafRef>,
    /// The window's blocks that are listed directly in the manifest.
    fresh: BTreeMap<Ulid, Lineage>,
}

/// The compaction level and the sources of a block.
type Lineage = (u32, Vec<Ulid>);

fn lineage(block: &BlockEntry) -> (Ulid, Lineage) {
    (block.id, (block.level, block.sources.clone()))
}

impl Window {
    fn of(manifest: &Manifest, window: i64) -> Self {
        let fresh = manifest.fresh_of(window).into_iter().flat_map(|fresh| &fresh.blocks);
        let leaf = manifest.leaf_of(window).cloned();
        Self { leaf, fresh: fresh.map(lineage).collect() }
    }

    /// Returns the lineage of every block in the window.
    async fn blocks(&self, by: &Snapshot) -> Result<BTreeMap<Ulid, Lineage>> {
        let mut blocks = self.fresh.clone();
        if let Some(reference) = &self.leaf {
            blocks.extend(by.leaf(reference).await?.blocks.iter().map(lineage));
        }
        Ok(blocks)
    }
}

impl Scan {
    fn add(&mut self, manifest: &Manifest, limit_ms: i64) {
        self.last = manifest.version;
        self.last_created_ms = manifest.created_ms;
        if manifest.created_ms <= limit_ms {
            self.target = self.target.max(manifest.version.saturating_sub(2));
        }
        for leaf in &manifest.leaves {
            self.leaves.insert(leaf.name.clone(), (leaf.clone(), manifest.version));
        }
        for block in manifest.fresh.iter().flat_map(|fresh| &fresh.blocks) {
            self.fresh.insert(block.id, (CutKey::of(block), manifest.version));
        }
    }

    /// Records the differences between two consecutive versions.
    fn step(&mut self, before: &Manifest, manifest: &Manifest) {
        let notes = deletions::notes(before, manifest);
        self.notes.extend(notes.into_iter().map(|note| (manifest.version, note)));
        let windows = |m: &Manifest| {
            let leaves = m.leaves.iter().map(|l| l.window_end);
            leaves.chain(m.fresh.iter().map(|f| f.window_end)).collect::<BTreeSet<_>>()
        };
        for window in windows(before).union(&windows(manifest)) {
            let (mut old, mut new) = (Window::of(before, *window), Window::of(manifest, *window));
            if old == new {
                continue;
            }
            if old.leaf == new.leaf {
                // Only fresh entries changed, so the leaf does not have to be read.
                (old.leaf, new.leaf) = (None, None);
            }
            self.diffs.push(WindowDiff { version: manifest.version, before: old, after: new });
        }
    }

    /// Returns the deletions that started or finished in any version up to `target + 1`. These
    /// events must be recorded before the versions up to `target` are garbage collected.
    pub(crate) fn notes_due(&self, target: u64) -> Vec<DeletionEvent> {
        let due = self.notes.iter().filter(|(version, _)| *version <= target + 1);
        due.map(|(_, note)| note.clone()).collect()
    }

    /// Splits the references into two parts: objects that versions above `target` reference, and
    /// objects that only older versions reference.
    fn split(self, target: u64) -> (ManifestRefs, ManifestRefs) {
        let (mut live, mut old) = (ManifestRefs::default(), ManifestRefs::default());
        for (leaf, last) in self.leaves.into_values() {
            if last > target { &mut live } else { &mut old }.leaves.push(leaf);
        }
        for (id, (cut, last)) in self.fresh {
            if last > target { &mut live } else { &mut old }.fresh.push((id, cut));
        }
        (live, old)
    }
}

/// The leaves that a range of versions references, and the blocks that these versions list directly
/// in their manifests.
#[derive(Default)]
struct ManifestRefs {
    leaves: Vec<LeafRef>,
    /// The blocks that are listed directly in a manifest, each with the cut that it was shipped
    /// for.
    fresh: Vec<(Ulid, Option<CutKey>)>,
}

impl Inner {
    /// Reads every version that has not been garbage collected yet, in ascending order. `limit_ms`
    /// is the current time minus `catalog.deletion_delay`.
    pub(crate) async fn scan(
        &self,
        tenant: &TenantId,
        floor: Floor,
        newest: &Snapshot,
        limit_ms: i64,
    ) -> Result<Scan> {
        let mut scan = Scan::default();
        let mut manifests = stream::iter(floor.version + 1..=newest.version())
            .map(|version| self.read_manifest(tenant, version))
            .buffered(IN_FLIGHT);
        // The oldest remaining version need not be compared with its predecessor. The run that
        // collected the predecessor already wrote the block marks for that change.
        let mut previous = (floor.version == 0).then(|| empty(tenant));
        // A missing manifest means that a concurrent run deleted versions. Skipping it is safe:
        // this run then fails to raise the floor, and uses the references read here only to protect
        // objects from deletion.
        while let Some(manifest) = manifests.try_next().await? {
            let Some(manifest) = manifest else { continue };
            scan.add(&manifest, limit_ms);
            if let Some(before) = &previous {
                scan.step(before, &manifest);
            }
            previous = Some(manifest);
        }
        if floor.observed_version > floor.version && floor.created_ms <= limit_ms {
            scan.target = scan.target.max(floor.observed_version - 1);
        }
        // Keep the newest version that this run has read, even if another run saw a newer one.
        scan.target = scan.target.min(scan.last.saturating_sub(1));
        Ok(scan)
    }

    /// Returns a mark for each block that was added or removed in any version up to `target + 1`.
    /// These marks must be written before the versions up to `target` are garbage collected.
    pub(crate) async fn marks_due(
        &self,
        scan: &Scan,
        by: &Snapshot,
        target: u64,
    ) -> Result<Vec<(Ulid, Mark)>> {
        let mut marks = Vec::new();
        let due = scan.diffs.partition_point(|step| step.version <= target + 1);
        for steps in scan.diffs[..due].chunk_by(|a, b| a.version == b.version) {
            let (version, mut removed, mut sources) =
                (steps[0].version, Vec::new(), HashSet::new());
            for step in steps {
                let (before, mut after) =
                    (step.before.blocks(by).await?, step.after.blocks(by).await?);
                removed.extend(before.into_keys().filter(|id| after.remove(id).is_none()));
                for (id, (_, replaced)) in after.into_iter().filter(|(_, (level, _))| *level > 0) {
                    marks.push((id, Mark { kind: MarkKind::Listed, version }));
                    sources.extend(replaced);
                }
            }
            marks.extend(
                removed
                    .into_iter()
                    .map(|id| (id, Mark::of_removal(version, sources.contains(&id)))),
            );
        }
        Ok(marks)
    }

    /// Returns the objects to keep and the objects that can be deleted along with the versions up
    /// to `target`. Leaves are read through `by`, which can be any snapshot of the tenant.
    pub(crate) async fn references(
        &self,
        by: &Snapshot,
        scan: Scan,
        target: u64,
    ) -> Result<(References, References)> {
        let (live, old) = scan.split(target);
        Ok((self.resolve_references(by, live).await?, self.resolve_references(by, old).await?))
    }

    async fn resolve_references(&self, by: &Snapshot, part: ManifestRefs) -> Result<References> {
        let mut references = References::default();
        for reference in part.leaves {
            let leaf = by.leaf(&reference).await?;
            references.blocks.extend(leaf.blocks.iter().map(|b| b.id));
            references.cuts.extend(leaf.blocks.iter().filter_map(|b| Some((b.id, CutKey::of(b)?))));
            references.leaves.insert(reference.name);
        }
        for (id, cut) in part.fresh {
            references.blocks.insert(id);
            references.cuts.extend(cut.map(|cut| (id, cut)));
        }
        Ok(references)
    }
}
