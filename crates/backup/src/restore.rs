//! Replaces the contents of a bucket with a restore point, while no process uses the bucket.
//!
//! Every step can be repeated. Until the last step, the bucket records that all periods may be
//! missing, so a cluster that starts on a partly restored bucket reports it.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::catalog::{CatalogContents, ListedDeletion};
use varve_bucket::{Catalog, MissingPeriod, ObjectPath, paths};
use varve_model::{Error, ErrorKind, TenantId, TimeRange, TimeRanges};

use crate::deletions::{is_record_of, read_deletions, scheduled_purges};
use crate::restore_record::RestoreRecord;
use crate::state::{StateObjects, delete_all, delete_dir};
use crate::transfer::{Transfer, is_present};
use crate::{BlockStore, DamagedBlock, Difference, Progress, RestorePoint, Result, Roles, Undo};

/// The record of a restore that has not finished.
pub(crate) const UNFINISHED: MissingPeriod = MissingPeriod { tenant: None, range: TimeRange::ALL };

/// A planned restore of a whole bucket.
pub struct Restore {
    point: RestorePoint,
    target: Catalog,
    /// The state objects of the target, and their replacements.
    stored_state: StateObjects,
    state: StateObjects,
    /// The effect on each tenant of the restore point or of the target.
    pub differences: BTreeMap<TenantId, Difference>,
    /// The later deletions that stay in effect.
    pub enforced: Vec<(TenantId, ListedDeletion)>,
    /// The later deletions that the restore undoes.
    pub undone: Vec<(TenantId, ListedDeletion)>,
    /// The tenants that the restored cluster purges once their grace period is over.
    pub scheduled_purges: BTreeSet<TenantId>,
}

/// The result of a restore or of its verification.
#[derive(Clone, Debug, Default)]
pub struct RestoreReport {
    /// The blocks that could not be restored.
    pub damaged: Vec<DamagedBlock>,
    /// The periods in which samples may be missing afterward.
    pub missing: Vec<MissingPeriod>,
}

impl Restore {
    /// Plans to restore `point` into the bucket of `target`. Writes nothing.
    ///
    /// # Errors
    /// Fails if a bucket is unavailable, if `undo` names a deletion that does not follow `point`, or if
    /// the only record of a deletion is corrupt.
    pub async fn plan(
        mut point: RestorePoint,
        target: &Catalog,
        undo: &Undo,
        roles: &dyn Roles,
    ) -> Result<Self> {
        let stored_tenants = target.tenants().await?;
        let stored_state = StateObjects::read(target.bucket(), &stored_tenants).await?;
        let mut records = stored_state.clone();
        // The backup's copies replace the records that are corrupt in the bucket.
        records.0.retain(|path, _| {
            !point.state.0.contains_key(path) && !point.later_records.0.contains_key(path)
        });
        let (mut differences, mut enforced, mut undone) = (BTreeMap::new(), Vec::new(), Vec::new());
        let tenants: BTreeSet<TenantId> =
            stored_tenants.into_iter().chain(point.catalogs.keys().cloned()).collect();
        for tenant in tenants {
            let stored = match target.recover_contents(&tenant).await {
                Err(error) if error.kind() == ErrorKind::Corrupt => None,
                recovered => Some(recovered?.contents),
            };
            let mut recorded = read_deletions(&records, &tenant)?;
            recorded.extend(stored.iter().flat_map(|stored| stored.deletions.clone()));
            let later = point.later_deletions(&tenant, recorded)?;
            let (named, kept): (Vec<_>, Vec<_>) =
                later.into_iter().partition(|deletion| undo.names(&tenant, deletion));
            let contents = point.catalogs.entry(tenant.clone()).or_default();
            contents
                .deletions
                .retain(|listed| !named.iter().chain(&kept).any(|later| later.id == listed.id));
            contents.deletions.extend_from_slice(&kept);
            // A purge is not undone even for the time until the next compaction.
            let is_purged = |block: &BlockEntry| {
                kept.iter().any(|listed| {
                    listed.selects_all() && block.may_be_affected_by(&listed.deletion)
                })
            };
            contents.blocks.retain(|block| !is_purged(block));
            let difference = match &stored {
                Some(stored) => Difference::new(contents, stored, &named),
                None => Difference {
                    lost: TimeRange::new(point.complete_until_ms, target.now_ms()).into(),
                    ..Difference::new(contents, &CatalogContents::default(), &named)
                },
            };
            enforced.extend(kept.into_iter().map(|deletion| (tenant.clone(), deletion)));
            undone.extend(named.into_iter().map(|deletion| (tenant.clone(), deletion)));
            differences.insert(tenant, difference);
        }
        let scheduled =
            scheduled_purges(&point.restored_state(&stored_state, &Undo::default(), roles), roles);
        let started = Undo { purges: &undo.purges - &scheduled, ..undo.clone() };
        started.check(&point, undone.iter().map(|(tenant, deletion)| (tenant, deletion)))?;
        let state = point.restored_state(&stored_state, undo, roles);
        Ok(Self {
            point,
            target: target.clone(),
            stored_state,
            state,
            differences,
            enforced,
            undone,
            scheduled_purges: &scheduled - &undo.purges,
        })
    }

    /// Returns the restore point, with the later deletions applied to its catalogs.
    pub fn point(&self) -> &RestorePoint {
        &self.point
    }

    /// Returns the number of uploaded rule groups that the restore adds, and the number that it
    /// replaces or removes.
    pub fn changed_rule_groups(&self) -> (usize, usize) {
        let added = self
            .state
            .in_dir(paths::rules())
            .filter(|(path, _)| !self.stored_state.0.contains_key(path));
        let replaced = self
            .stored_state
            .in_dir(paths::rules())
            .filter(|(path, bytes)| self.state.0.get(path) != Some(bytes));
        (added.count(), replaced.count())
    }

    /// Reads and verifies all blocks of the restore point, and returns the report that a restore into
    /// an empty bucket would have. Writes nothing.
    pub async fn verify(&self, progress: &Progress) -> Result<RestoreReport> {
        let mut report = RestoreReport { damaged: Vec::new(), missing: self.known_losses() };
        for (tenant, contents) in &self.point.catalogs {
            let damaged = self.point.blocks.verify_all(tenant, &contents.blocks, progress).await?;
            report.omit(tenant, &mut contents.clone(), damaged);
        }
        Ok(report)
    }

    /// Restores the bucket, and removes its cluster table. Everything is durable on return, and the
    /// next cluster reports the missing periods.
    ///
    /// # Errors
    /// Returns `Conflict` if a process uses the bucket. Unless `may_discard` is set, returns `Corrupt`
    /// if the bucket has samples in the period of a damaged block. Both errors precede all changes
    /// to the catalogs. Also fails if a bucket is unavailable.
    pub async fn run(&self, may_discard: bool, progress: &Progress) -> Result<RestoreReport> {
        let bucket = self.target.bucket();
        if bucket.is_in_use().await? {
            return Err(self.in_use());
        }
        let was_unfinished = bucket.missing_periods().await?.contains(&UNFINISHED);
        bucket.record_missing(&UNFINISHED).await?;
        let mut report = RestoreReport { damaged: Vec::new(), missing: self.known_losses() };
        let mut catalogs = self.point.catalogs.clone();
        for (tenant, contents) in &mut catalogs {
            let damaged = self.copy_blocks(tenant, &mut contents.blocks, progress).await?;
            let stored = &self.differences[tenant].stored;
            let omitted = report.omit(tenant, contents, damaged);
            if omitted.iter().any(|period| stored.overlaps(period.range)) && !may_discard {
                if !was_unfinished {
                    bucket.clear_missing(&UNFINISHED).await?;
                }
                return Err(self.would_discard(&report));
            }
        }
        for period in &report.missing {
            bucket.record_missing(period).await?;
        }
        // The table of a copy lists the nodes of the original cluster.
        delete_dir(bucket, &paths::cluster()).await?;
        bucket.delete(&paths::has_cluster()).await?;
        self.state.write_changes(bucket, &self.stored_state).await?;
        let mut versions = BTreeMap::new();
        for (tenant, contents) in catalogs {
            versions.insert(tenant.to_string(), self.target.install(&tenant, contents).await?);
            // The cuts of discarded blocks can be shipped again.
            delete_dir(bucket, &paths::gone(&tenant)).await?;
        }
        delete_all(bucket, self.discarded_objects()).await?;
        let (time_ms, snapshot) =
            (self.target.now_ms(), self.point.snapshot.map(|id| id.to_string()));
        RestoreRecord { time_ms, bucket: bucket.address(), snapshot, versions }
            .write(bucket)
            .await?;
        if bucket.probed_ms().await?.is_some() || !bucket.list(&paths::cluster()).await?.is_empty()
        {
            return Err(self.in_use());
        }
        if !report.missing.contains(&UNFINISHED) {
            bucket.clear_missing(&UNFINISHED).await?;
        }
        Ok(report)
    }

    /// Returns the periods that are missing even if all blocks are intact.
    fn known_losses(&self) -> Vec<MissingPeriod> {
        let recent = TimeRange::new(self.point.complete_until_ms, self.target.now_ms());
        let mut missing = self.point.missing.clone();
        missing.retain(|period| *period != UNFINISHED || !self.is_in_place());
        missing
            .extend((!recent.is_empty()).then_some(MissingPeriod { tenant: None, range: recent }));
        for (tenant, difference) in &self.differences {
            missing.extend(periods(tenant, &difference.lost.without(&recent.into())));
        }
        missing
    }

    /// Returns whether the source is a plain copy that seems to be the target. The server is ignored,
    /// because it can have several endpoints.
    fn is_in_place(&self) -> bool {
        let BlockStore { bucket, root } = &self.point.blocks;
        bucket.address().url == self.target.bucket().address().url && *root == paths::root()
    }

    /// Copies the blocks that are not intact in the target, and releases the quarantined blocks that
    /// are intact afterward. Returns the damaged blocks that are not quarantined.
    async fn copy_blocks(
        &self,
        tenant: &TenantId,
        blocks: &mut [BlockEntry],
        progress: &Progress,
    ) -> Result<Vec<DamagedBlock>> {
        let to = &BlockStore::of_bucket(self.target.bucket());
        let listing = to.list(tenant).await?;
        let is_unchecked =
            |block: &BlockEntry| !self.is_in_place() || block.quarantine_reason.is_some();
        let (present, mut copied): (Vec<_>, Vec<_>) =
            blocks.iter().cloned().partition(|block| is_present(block, &listing));
        let present = present
            .into_iter()
            .filter(is_unchecked)
            .map(|block| BlockEntry { quarantine_reason: None, ..block });
        let present: Vec<BlockEntry> = present.collect();
        let damaged = ids(&to.verify_all(tenant, &present, progress).await?);
        copied.extend(present.into_iter().filter(|block| damaged.contains(&block.id)));
        let transfer = Transfer { from: &self.point.blocks, to, tenant, progress };
        let mut damaged = transfer.run(&copied).await?;
        let unreadable = ids(&damaged);
        for block in blocks.iter_mut() {
            if unreadable.contains(&block.id) {
                damaged.retain(|other| other.id != block.id || block.quarantine_reason.is_none());
                continue;
            }
            block.is_loss_acknowledged = false;
            // Rollups that were built during a quarantine lack the block's samples.
            if block.quarantine_reason.take().is_some()
                && !std::mem::take(&mut block.missing_rollups).is_empty()
            {
                block.data_version = 0;
            }
            if listing.size(block.id, paths::QUARANTINE_NOTE).is_some() {
                to.bucket
                    .delete(&paths::block_file(tenant, block.id, paths::QUARANTINE_NOTE))
                    .await?;
            }
        }
        Ok(damaged)
    }

    /// Returns the state objects that must not remain in the target.
    fn discarded_objects(&self) -> Vec<ObjectPath> {
        let is_undone = |path: &ObjectPath| {
            self.undone.iter().any(|(tenant, listed)| is_record_of(path, tenant, listed.id))
        };
        // Deletions stay in effect, and the longest published retention still applies.
        let kept: HashSet<_> =
            self.differences.keys().map(paths::deletions).chain([paths::retention()]).collect();
        let is_kept = |path: &ObjectPath| {
            self.state.0.contains_key(path) || path.parent().is_some_and(|dir| kept.contains(&dir))
        };
        let all = self.stored_state.0.keys().chain(self.state.0.keys());
        all.filter(|path| is_undone(path) || !is_kept(path)).cloned().collect()
    }

    fn would_discard(&self, report: &RestoreReport) -> Error {
        let block = report.damaged.last().map(ToString::to_string).unwrap_or_default();
        let text = format!(
            "in {}, {block}; the bucket has samples of its period, so choose another snapshot, or pass --yes to discard them",
            self.point.name
        );
        Error::new(ErrorKind::Corrupt, text)
    }

    fn in_use(&self) -> Error {
        let text = format!(
            "bucket {} is in use; stop all Varve processes and any replication into the bucket, and run the command again",
            self.target.bucket().url()
        );
        Error::new(ErrorKind::Conflict, text)
    }
}

impl RestoreReport {
    /// Removes the `damaged` blocks from `contents`, and returns the periods that this adds.
    fn omit(
        &mut self,
        tenant: &TenantId,
        contents: &mut CatalogContents,
        damaged: Vec<DamagedBlock>,
    ) -> &[MissingPeriod] {
        let (lost, known) = (ids(&damaged), self.missing.len());
        self.missing.extend(periods(tenant, &contents.omit_blocks(|id| lost.contains(&id))));
        self.damaged.extend(damaged);
        &self.missing[known..]
    }
}

pub(crate) fn periods(tenant: &TenantId, ranges: &TimeRanges) -> Vec<MissingPeriod> {
    ranges
        .as_slice()
        .iter()
        .map(|&range| MissingPeriod { tenant: Some(tenant.clone()), range })
        .collect()
}

fn ids(blocks: &[DamagedBlock]) -> HashSet<Ulid> {
    blocks.iter().map(|block| block.id).collect()
}
