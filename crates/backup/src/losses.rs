//! Finds the blocks of a snapshot that a tenant's catalog has lost by accident.
//!
//! Compaction lists a replaced block among the sources of its outputs. Any other commit that removes
//! a block keeps the leaf and the cuts of its window for `catalog.commit_dedup_window`. After that
//! time, and after a rebuild or a restore, only a deletion, an undone import or the retention
//! settings account for a removed block. Nothing accounts for it if the catalog was replaced.

use std::cell::Cell;
use std::collections::HashSet;
use std::future::ready;
use std::sync::Arc;

use futures::TryStreamExt;
use ulid::Ulid;
use varve_block::{BlockEntry, BlockReader};
use varve_bucket::catalog::{CatalogContents, ListedDeletion};
use varve_bucket::{Catalog, paths};
use varve_model::rollup::RollupNeeds;
use varve_model::{Labels, TenantId, TimeRange, TimeRanges, window_end};

use crate::blocks::is_damage;
use crate::deletions::read_deletions;
use crate::difference::with_sources;
use crate::state::StateObjects;
use crate::{Backup, Expiry, Result, Roles};

/// The way in which a catalog has changed since a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CatalogChange {
    /// Its marker is unchanged, so it has received commits or was rolled back.
    Commits,
    /// Its marker was written again, so it was rebuilt, copied or replaced.
    Replacement,
    /// It was restored.
    Restore,
}

/// A tenant's catalog in a snapshot and in the bucket.
pub(crate) struct Comparison<'a> {
    pub(crate) backup: &'a Backup,
    pub(crate) source: &'a Catalog,
    pub(crate) roles: &'a dyn Roles,
    pub(crate) tenant: &'a TenantId,
    pub(crate) saved: &'a CatalogContents,
    pub(crate) current: &'a CatalogContents,
    pub(crate) change: CatalogChange,
    /// Set if the catalog no longer shows whether rollups or the size limit have removed a saved block.
    pub(crate) is_unproven: &'a Cell<bool>,
}

impl Comparison<'_> {
    /// Returns whether the catalogs have a block in common, possibly compacted.
    pub(crate) fn is_related(&self) -> bool {
        let lineage = lineage(self.current);
        self.saved.blocks.iter().flat_map(with_sources).any(|id| lineage.contains(id))
    }

    /// Returns the periods of the saved blocks that the bucket has lost. `damaged` are the current
    /// blocks that cannot be copied, and `reported` are the periods that a rebuild could not recover.
    pub(crate) async fn lost_periods(
        &self,
        damaged: &HashSet<Ulid>,
        reported: &TimeRanges,
    ) -> Result<TimeRanges> {
        let Self { saved, current, .. } = *self;
        let saved_ids: HashSet<Ulid> = saved.blocks.iter().map(|block| block.id).collect();
        let (unreadable, intact): (Vec<&BlockEntry>, Vec<_>) =
            current.blocks.iter().partition(|block| {
                damaged.contains(&block.id)
                    || (block.quarantine_reason.is_some() && !saved_ids.contains(&block.id))
            });
        let kept: HashSet<Ulid> = intact.iter().map(|block| block.id).collect();
        let spoiled: HashSet<&Ulid> = unreadable.iter().copied().flat_map(with_sources).collect();
        let rollups = unreadable.iter().filter(|block| block.is_derived_rollup());
        let spoiled_periods = rollups
            .map(|block| current.needed_period(block))
            .collect::<TimeRanges>()
            .union(reported);
        let (lineage, mut lost, mut removed) = (lineage(current), Vec::new(), Vec::new());
        for block in &saved.blocks {
            let period = saved.needed_period(block);
            if period.is_empty() || kept.contains(&block.id) {
                continue;
            }
            if spoiled.contains(&block.id) || spoiled_periods.overlaps(period) {
                lost.push(block);
            } else if !lineage.contains(&block.id) {
                removed.push(block);
            }
        }
        if !removed.is_empty() {
            lost.extend(self.unexplained(removed).await?);
        }
        Ok(lost.into_iter().map(|block| saved.needed_period(block)).collect())
    }

    /// Returns the `removed` blocks that no commit of the catalog has removed.
    async fn unexplained<'b>(
        &self,
        mut removed: Vec<&'b BlockEntry>,
    ) -> Result<Vec<&'b BlockEntry>> {
        let Self { source, tenant, saved, current, .. } = *self;
        let is_continued = self.is_continued().await?;
        if is_continued {
            let dedup_window_ms = source.config().commit_dedup_window.as_ms();
            let (forgotten, windows) =
                (saved.forgotten_cuts(current, dedup_window_ms), current.windows());
            removed.retain(|block| {
                !windows.contains(&window_end(block.range.end)) || forgotten.overlaps(block.range)
            });
            if removed.is_empty() {
                return Ok(removed);
            }
        }
        let is_same = is_continued || self.change == CatalogChange::Restore || self.is_related();
        let records =
            StateObjects::read_dirs(source.bucket(), vec![paths::deletions(tenant)]).await?;
        let mut deletions = read_deletions(&records, tenant)?;
        deletions.extend_from_slice(&current.deletions);
        let is_purged = |block: &BlockEntry| {
            deletions.iter().any(|of| of.selects_all() && block.may_be_affected_by(&of.deletion))
        };
        removed.retain(|block| !is_purged(block));
        if !is_same || removed.is_empty() {
            return Ok(removed);
        }
        let undos = source.undo_records(tenant).await?;
        let undone: Vec<Ulid> = undos.into_iter().flat_map(|undo| undo.imports).collect();
        let expiry = self.roles.expiry(source.bucket(), tenant).await?;
        let rollups = current.blocks.iter().filter(|block| block.is_derived_rollup());
        let rolled_up: TimeRanges = rollups.map(|block| block.range).collect();
        let oldest_ms = current.blocks.iter().map(|block| block.max_time).min();
        let mut lost = Vec::new();
        for block in removed {
            let is_rolled_up = match block.resolution {
                0 if Some(block.max_time) > current.raw_horizon => false,
                // After a rollback, the horizon also passes blocks that no rollup includes.
                0 if self.change == CatalogChange::Commits => {
                    let elapsed_ms = current.created_ms - saved.created_ms;
                    let may_have_forgotten =
                        elapsed_ms >= source.config().commit_dedup_window.as_ms();
                    self.is_unproven.set(self.is_unproven.get() || may_have_forgotten);
                    may_have_forgotten
                }
                0 => true,
                _ => {
                    let rest = TimeRanges::from(saved.needed_period(block)).without(&rolled_up);
                    block.is_derived_rollup() && rest.is_empty()
                }
            };
            let is_evicted =
                expiry.has_size_limit && oldest_ms.is_none_or(|oldest| block.max_time <= oldest);
            if is_rolled_up
                || (is_evicted && is_continued)
                || block.provenance.is_only_from(&undone)
            {
                continue;
            }
            match self.has_kept_series(block, &deletions, &expiry).await {
                // Only commits show that the size limit, and no accident, has removed the block.
                Ok(true) if is_evicted => self.is_unproven.set(true),
                Ok(true) => lost.push(block),
                Err(error) if !is_damage(error.kind) => return Err(error),
                // A damaged copy preserves no history.
                _ => {}
            }
        }
        Ok(lost)
    }

    /// Returns whether the backup's copy of `block` has a series that is neither deleted nor expired.
    async fn has_kept_series(
        &self,
        block: &BlockEntry,
        deletions: &[ListedDeletion],
        expiry: &Expiry,
    ) -> Result<bool> {
        let files = Arc::new(self.backup.blocks().files(self.tenant, block.id));
        let reader = BlockReader::new(block.clone(), files)
            .with_deletions(deletions.iter().map(|listed| &listed.deletion));
        let (age_ms, is_raw) = (self.source.now_ms() - block.max_time, block.resolution == 0);
        let is_kept = |labels: &Labels| !(expiry.is_past)(labels, age_ms, is_raw);
        let found = match (reader.has_deletions(), is_raw) {
            (false, _) => {
                reader.series(Vec::new(), 0).try_any(|all| ready(all.iter().any(is_kept))).await
            }
            (true, true) => {
                let series = reader.select(Vec::new(), TimeRange::ALL);
                series.try_any(|all| ready(all.iter().any(|series| is_kept(&series.labels)))).await
            }
            (true, false) => {
                let series =
                    reader.select_rollups(Vec::new(), TimeRange::ALL, RollupNeeds::default());
                series.try_any(|all| ready(all.iter().any(|series| is_kept(&series.labels)))).await
            }
        };
        Ok(found?)
    }

    /// Returns whether neither the marker nor the manifests contradict that commits have led from the
    /// saved version to the current version.
    async fn is_continued(&self) -> Result<bool> {
        if self.change != CatalogChange::Commits || self.current.version < self.saved.version {
            return Ok(false);
        }
        match self.source.at(self.tenant, self.saved.version).await {
            Ok(stored) => Ok(stored.created_ms() == self.saved.created_ms),
            Err(error) if !error.is_version_gone() && error.kind().is_retryable() => {
                Err(error.into())
            }
            Err(_) => Ok(true),
        }
    }
}

/// Returns the IDs of the blocks of `contents`, and of all blocks that were compacted into them.
fn lineage(contents: &CatalogContents) -> HashSet<&Ulid> {
    contents.blocks.iter().flat_map(with_sources).collect()
}
