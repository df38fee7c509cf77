//! Restores the data of one tenant from a restore point into a running cluster.
//!
//! This is an import that only adds blocks. `samples.rs` writes the raw samples that the tenant
//! lacks, and `windows.rs` writes the windows of the periods that have only rollups. Each block is
//! committed on its own, so an interrupted restore can be repeated.

mod samples;
#[cfg(test)]
mod tests;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ulid::Ulid;
use varve_backup::{RestorePoint, Undo};
use varve_block::{BlockEntry, BlockSpec, BlockWriter, Provenance};
use varve_bucket::catalog::{CatalogContents, ListedDeletion};
use varve_bucket::{Catalog, Change, CutKey, Snapshot};
use varve_model::{DAY_MS, Error, Labels, Matcher, TenantId, TimeRange, TimeRanges, window_end};
use varve_runtime::random_bytes;

use crate::error::Result;
use crate::import::stored::is_readable_raw;
use crate::import::{TenantCheck, new_id};
use crate::stored_block::StoredBlock;
use crate::{Ingesters, MigrateError, Scratch};

/// A function that returns the name of the limit under which a series expires at an age in
/// milliseconds, if there is one. The last argument is `true` for raw samples.
pub type RetentionCheck = Box<dyn Fn(&Labels, i64, bool) -> Option<&'static str> + Send + Sync>;

/// The data to restore.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The tenant.
    pub tenant: TenantId,
    /// The matchers of the series. An empty list selects all series.
    pub matchers: Vec<Matcher>,
    /// The period. A rollup window is selected if it overlaps this period.
    pub range: TimeRange,
}

/// The cluster that receives the data.
pub struct Destination {
    /// The catalog of its bucket.
    pub catalog: Catalog,
    /// Its ingesters, whose samples take precedence. Without them, only blocks are compared.
    pub ingesters: Option<Ingesters>,
    /// The check that the tenant is not deleted.
    pub check_tenant: TenantCheck,
    /// The retention of the tenant.
    pub retention: RetentionCheck,
    /// Whether all nodes can read imported rollups.
    pub supports_rollups: bool,
    /// The local directory for sorting and for new blocks.
    pub scratch: Scratch,
}

/// The amount of data that a restore has found to be missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// Number of restored raw samples.
    pub samples: u64,
    /// Number of restored rollup windows.
    pub windows: u64,
    /// The periods with restored data.
    pub times: TimeRanges,
    /// Number of raw samples that were omitted, because only the rollups of their period are kept.
    pub rolled_up: u64,
    /// The periods that were refused, by the limit that would remove them again.
    pub refused: BTreeMap<&'static str, TimeRanges>,
}

/// A restore of one tenant's data.
pub struct TenantRestore {
    id: Ulid,
    point: RestorePoint,
    selection: Selection,
    undo: Undo,
    destination: Destination,
    dry_run: bool,
    /// The imports in the restore point that the cluster has undone since.
    undone_imports: BTreeSet<Ulid>,
}

/// The state from which one block is restored.
struct Step {
    /// The destination's catalog version. Readers apply later deletions to the new block.
    base: Arc<Snapshot>,
    /// The deletions that apply to the blocks of the restore point.
    deletions: Vec<ListedDeletion>,
}

impl TenantRestore {
    /// Prepares to restore `selection`. A dry run writes nothing to the bucket.
    ///
    /// # Errors
    /// Fails if `point` lacks the tenant, if the tenant is deleted, or if `undo` names a deletion that
    /// does not follow `point`.
    pub async fn new(
        point: RestorePoint,
        selection: Selection,
        undo: Undo,
        destination: Destination,
        dry_run: bool,
    ) -> Result<Self> {
        let mut restore = Self {
            id: new_id(destination.catalog.now_ms()),
            undone_imports: BTreeSet::new(),
            point,
            selection,
            undo,
            destination,
            dry_run,
        };
        let tenant = &restore.selection.tenant;
        if !restore.point.catalogs.contains_key(tenant) {
            let text = format!(
                "{} has no tenant {tenant}; check --tenant and --snapshot",
                restore.point.name
            );
            return Err(MigrateError::Tenant(Error::invalid(text)));
        }
        restore.check_tenant().await?;
        let later = restore.later_deletions().await?;
        restore
            .undo
            .check(&restore.point, later.iter().map(|deletion| (tenant, deletion)))
            .map_err(MigrateError::Tenant)?;
        let undos = restore.destination.catalog.undo_records(tenant).await?;
        let imported =
            restore.contents().blocks.iter().filter(|block| block.provenance.is_only_imported());
        let is_undone = |id: &&Ulid| undos.iter().any(|undo| undo.imports.contains(id));
        restore.undone_imports = imported
            .flat_map(|block| block.provenance.imports())
            .filter(is_undone)
            .copied()
            .collect();
        Ok(restore)
    }

    /// Returns the IDs of the imports that are not restored, because they were undone.
    pub fn undone_imports(&self) -> &BTreeSet<Ulid> {
        &self.undone_imports
    }

    /// Returns the ID with which `varve tools undo-import` removes the restored data.
    pub fn id(&self) -> Ulid {
        self.id
    }

    /// Returns the restore point.
    pub fn point(&self) -> &RestorePoint {
        &self.point
    }

    /// Returns the later deletions that stay in effect and may cover a part of the selection.
    pub async fn enforced_deletions(&self) -> Result<Vec<ListedDeletion>> {
        let Selection { tenant, matchers, range } = &self.selection;
        let mut later = self.later_deletions().await?;
        later.retain(|listed| {
            !self.undo.names(tenant, listed)
                && listed.deletion.range.overlaps(range)
                && listed.deletion.may_match(matchers)
        });
        Ok(later)
    }

    /// Returns the periods of the selection whose blocks are quarantined in the restore point.
    pub fn unreadable_periods(&self) -> TimeRanges {
        let quarantined = self.selected_blocks().filter(|block| block.quarantine_reason.is_some());
        TimeRanges::from_iter(quarantined.map(|block| self.contents().needed_period(block)))
            .intersection(&self.selection.range.into())
    }

    /// Restores the data, and calls `on_progress` with the share of the work that is done, from 0 to 1.
    /// The data is durable on return. Blocks the calling thread while it sorts and encodes samples.
    ///
    /// # Errors
    /// Fails if a block is unreadable or a bucket is unavailable. The committed blocks remain.
    pub async fn run(&self, mut on_progress: impl FnMut(f64)) -> Result<Restored> {
        let days_of = |block: &BlockEntry| {
            let TimeRange { start, end } = self.selected(block.span()).whole(DAY_MS);
            (start..end).step_by(DAY_MS as usize).map(|start| TimeRange::new(start, start + DAY_MS))
        };
        let days: BTreeSet<TimeRange> = self
            .selected_blocks()
            .filter(|block| is_readable_raw(block))
            .flat_map(days_of)
            .collect();
        let is_needed = |block: &&BlockEntry| {
            block.resolution != 0
                && block.quarantine_reason.is_none()
                && !self.rollup_period(block).is_empty()
        };
        let mut rollups: Vec<&BlockEntry> = self.selected_blocks().filter(is_needed).collect();
        rollups.sort_by_key(|block| (block.resolution, block.range));
        let (mut restored, steps) = (Restored::default(), (rollups.len() + days.len()) as f64);
        // A window of a rollup takes precedence over the late raw samples in it.
        for (done, block) in rollups.iter().enumerate() {
            self.restore_windows(block, &self.start_step().await?, &mut restored).await?;
            on_progress((done + 1) as f64 / steps);
        }
        for (done, day) in days.iter().enumerate() {
            self.restore_samples(self.selected(*day), &self.start_step().await?, &mut restored)
                .await?;
            on_progress((rollups.len() + done + 1) as f64 / steps);
        }
        if self.undo.purges.contains(&self.selection.tenant) && !self.dry_run {
            for (path, group) in self.point.rule_groups(&self.selection.tenant) {
                self.destination.catalog.bucket().put_if_absent(path, group.clone()).await?;
            }
        }
        Ok(restored)
    }

    fn contents(&self) -> &CatalogContents {
        &self.point.catalogs[&self.selection.tenant]
    }

    fn selected_blocks(&self) -> impl Iterator<Item = &BlockEntry> {
        let Selection { matchers, range, .. } = &self.selection;
        let is_undone = |provenance: &Provenance| {
            provenance.is_only_imported()
                && provenance.imports().iter().all(|id| self.undone_imports.contains(id))
        };
        let blocks = self.contents().blocks.iter();
        blocks
            .filter(move |block| block.may_match(matchers, range) && !is_undone(&block.provenance))
    }

    /// Returns the part of `range` that is selected.
    fn selected(&self, range: TimeRange) -> TimeRange {
        TimeRange::new(
            range.start.max(self.selection.range.start),
            range.end.min(self.selection.range.end),
        )
    }

    async fn check_tenant(&self) -> Result<()> {
        (self.destination.check_tenant)(self.selection.tenant.clone())
            .await
            .map_err(MigrateError::Tenant)
    }

    async fn later_deletions(&self) -> Result<Vec<ListedDeletion>> {
        let (catalog, tenant) = (&self.destination.catalog, &self.selection.tenant);
        let mut recorded = catalog.refresh(tenant).await?.deletions().to_vec();
        let receipts = catalog.receipts(tenant, usize::MAX).await?.into_iter();
        recorded.extend(
            receipts.map(|receipt| ListedDeletion { id: receipt.id, deletion: receipt.deletion }),
        );
        self.point.later_deletions(tenant, recorded).map_err(MigrateError::Tenant)
    }

    async fn start_step(&self) -> Result<Step> {
        let base = self.destination.catalog.refresh(&self.selection.tenant).await?;
        let mut deletions = self.later_deletions().await?;
        deletions.extend_from_slice(&self.contents().deletions);
        deletions.retain(|listed| !self.undo.names(&self.selection.tenant, listed));
        Ok(Step { base, deletions })
    }

    fn open_restored(&self, block: &BlockEntry, step: &Step) -> StoredBlock {
        let tenant = &self.selection.tenant;
        StoredBlock::with_deletions(
            tenant,
            block,
            self.point.blocks.files(tenant, block.id),
            &step.deletions,
        )
    }

    fn open_stored(&self, snapshot: &Snapshot, block: &BlockEntry) -> StoredBlock {
        StoredBlock::new(
            snapshot,
            block,
            self.destination.catalog.bucket().files(snapshot.tenant(), block),
        )
    }

    /// Returns the limit that would remove the data of a series in the day that contains `time`.
    fn exceeded_limit(&self, labels: &Labels, time: i64, is_raw: bool) -> Option<&'static str> {
        let age_ms =
            self.destination.catalog.now_ms().saturating_sub(TimeRange::aligned(time, DAY_MS).end);
        (self.destination.retention)(labels, age_ms, is_raw)
    }

    fn block_spec(&self, step: &Step, span: TimeRange) -> BlockSpec {
        // With these fields, a catalog rebuild treats the block like a shipped block.
        let (partition, cut) =
            (CutKey::IMPORT_PARTITION, u32::from_le_bytes(random_bytes()).into());
        let spec = self.destination.catalog.new_block_spec(&step.base, span);
        BlockSpec { partition, cut, index: 1, provenance: Provenance::import(self.id), ..spec }
    }

    async fn commit(&self, writer: BlockWriter) -> Result<()> {
        let (catalog, tenant) = (&self.destination.catalog, &self.selection.tenant);
        let meta = catalog.upload_data(tenant, writer.finish()?).await?;
        let entry = catalog.upload_metadata(tenant, &meta).await?;
        self.check_tenant().await?;
        let cut = CutKey {
            partition: entry.partition,
            window_end: window_end(entry.range.end),
            cut: entry.cut,
        };
        Ok(catalog.commit(tenant, Change::ship(cut, vec![entry])).await.map(drop)?)
    }
}

impl Restored {
    fn refuse(&mut self, limit: &'static str, period: TimeRange) {
        let periods = self.refused.entry(limit).or_default();
        *periods = periods.union(&period.whole(DAY_MS).into());
    }
}
