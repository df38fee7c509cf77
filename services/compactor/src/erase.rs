//! Applies deletions by rewriting the blocks that contain deleted samples.
//!
//! Rewriting is not urgent, because readers filter out deleted samples and every compaction drops
//! them. Blocks are rewritten just for a deletion only when the deletion is older than
//! `compactor.erase_delay`, when many deletions are pending, or on request. Each block that the
//! deletion may affect is then checked. If no series matches, the block is marked as *clean* in the
//! catalog instead of being rewritten. A deletion is complete when no block in the catalog can
//! contain its samples.
//!
//! Raw blocks are processed first. The affected days are then removed from the rollups and rolled
//! up again from the remaining raw samples. If the raw samples have expired, each window that
//! contained a deleted sample is removed from the rollups instead. Other compactions of a rollup
//! are postponed until its deletions have been applied.

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use varve_block::{BlockEntry, BlockError, BlockReader, CompactTarget};
use varve_bucket::catalog::{Cause, ListedDeletion, MAX_DELETIONS};
use varve_bucket::{Change, Snapshot};
use varve_model::rollup::RollupNeeds;
use varve_model::{Deletion, Error, ErrorKind, SeriesFilter, TenantId, TimeRange, TimeRanges};

use crate::compaction::{Outcome, OutputSpec, is_permanent, target_like};
use crate::plan::Job;
use crate::tenant_run::{TenantRun, Trigger};
use crate::{CompactionSummary, Compactor, rollups};

/// Maximum number of blocks that are checked concurrently.
const CHECK_CONCURRENCY: usize = 4;
/// Maximum number of blocks that one commit marks as free of deleted samples.
const MAX_CLEAN_PER_COMMIT: usize = 256;
/// Maximum number of attempts to remove days from a rollup while its raw blocks are being replaced.
const MAX_COMMIT_ATTEMPTS: usize = 8;

/// The result of checking a set of blocks against the pending deletions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DeletionImpact {
    /// The catalog version up to which deletions were checked.
    checked_version: u64,
    /// The version of the newest deletion that removes samples from the blocks, if any.
    pub(crate) newest_affecting: Option<u64>,
}

impl Compactor {
    /// Applies all of a tenant's deletions. On return, no readable block contains deleted samples.
    ///
    /// The replaced files are deleted from the bucket later;
    /// [`Catalog::receipts`](varve_bucket::Catalog::receipts) reports when.
    ///
    /// # Errors
    /// Returns the first error after finishing all other work. Completed work is not rolled back.
    pub fn erase<'a>(
        &'a self,
        tenant: &'a TenantId,
    ) -> BoxFuture<'a, Result<CompactionSummary, Error>> {
        Box::pin(async move {
            // Rewrites apply retention, so they need the same safeguards as a run.
            self.check_clock().await?;
            self.read_publications().await?;
            let _lock = self.tenant_locks.lock(tenant).await;
            let mut run = TenantRun::new(Trigger::Request { force: false });
            self.erase_and_roll_up(tenant, true, &mut run).await.map(|()| run.summary)
        })
    }

    /// Applies deletions and builds the rollups that are due. With `immediately`, does not wait for
    /// `compactor.erase_delay`.
    ///
    /// # Errors
    /// Returns the first error after finishing all other work.
    pub(crate) async fn erase_and_roll_up(
        &self,
        tenant: &TenantId,
        immediately: bool,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let erased =
            self.erase_selected(tenant, |block| block.resolution == 0, immediately, run).await;
        let rest =
            self.erase_selected(tenant, |block| block.resolution != 0, immediately, run).await;
        let rolled = self.roll_up(tenant, run).await;
        let completed = self.complete_deletions(tenant).await;
        erased.and(rest).and(rolled).and(completed)
    }

    /// Applies deletions to the blocks that match `is_selected` and that `run` claims. Unless
    /// `immediately` is set, does nothing until a rewrite is due.
    async fn erase_selected(
        &self,
        tenant: &TenantId,
        is_selected: impl Fn(&BlockEntry) -> bool,
        immediately: bool,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let mut blocks = affected_blocks(&newest).await?;
        blocks.retain(|block| block.quarantine_reason.is_none() && is_selected(block));
        if !immediately && !self.is_due(newest.deletions(), &blocks) {
            return Ok(());
        }
        blocks.retain(|block| {
            let job = Job::rewrite(block.clone());
            let is_claimed = self.claims(tenant, &job, run);
            if !is_claimed {
                run.await_day(job.day());
            }
            is_claimed
        });
        let (mut clean, mut dirty, mut first_error) = (Vec::new(), Vec::new(), None);
        let checks = blocks.into_iter().map(|block| async {
            let checked = self.check_deletions(
                tenant,
                std::slice::from_ref(&block),
                &newest,
                DeletionImpact::default(),
            );
            let checked = checked.await;
            (block, checked)
        });
        let mut checks = stream::iter(checks).buffer_unordered(CHECK_CONCURRENCY);
        while let Some((block, checked)) = checks.next().await {
            match checked {
                Ok(DeletionImpact { newest_affecting: None, .. }) => clean.push(block),
                Ok(impact) => dirty.push((block, impact)),
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        drop(checks);
        for batch in clean.chunks(MAX_CLEAN_PER_COMMIT) {
            let result = self.catalog.commit(tenant, Change::clean(newest.version(), batch)).await;
            if let Err(error) = result {
                first_error.get_or_insert(error.into());
            }
        }
        for (block, impact) in dirty {
            if let Err(error) = self.erase_from(tenant, block, impact, run).await {
                self.note_failure(tenant, &error, run);
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Rewrites a block without its deleted samples. A rollup is removed instead if all of its days
    /// can be rebuilt from raw samples.
    async fn erase_from(
        &self,
        tenant: &TenantId,
        block: BlockEntry,
        impact: DeletionImpact,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let (job, all) = (Job::rewrite(block.clone()), SeriesFilter::default());
        let output = |target| OutputSpec { impact, ..OutputSpec::new(vec![target], &all) };
        let is_done = if block.is_derived_rollup() && has_raw(&newest, &block).await? {
            // Rebuilding from raw samples is more exact than dropping windows from the rollup.
            // Remove the affected days from the rollup, so that they are rolled up again.
            let periods = unaffected_ranges(&block, &newest);
            let rest = if periods.is_empty() {
                Ok(Vec::new())
            } else {
                let target = CompactTarget { periods, ..target_like(&block) };
                self.build_blocks(tenant, &job, output(target)).await?
            };
            let outcome = match rest {
                Ok(rest) => self.remove_days(tenant, &block, rest, newest.raw_horizon()).await?,
                Err(outcome) => outcome,
            };
            self.record_outcome(outcome, &job.blocks, run)
        } else {
            self.compact_blocks(tenant, &job, output(target_like(&block)), run).await?
        };
        let superseded = || {
            Error::new(
                ErrorKind::Unavailable,
                "failed to erase deleted samples: a newer deletion also affects the block",
            )
        };
        is_done.then_some(()).ok_or_else(superseded)
    }

    /// Replaces `rollup` with `rest`, which lacks days that must be rolled up again. `raw_horizon` is
    /// the raw horizon that was used to select these days.
    ///
    /// # Errors
    /// Fails if another compactor has removed raw samples since then, because the rollup may be the
    /// only remaining copy of their days.
    async fn remove_days(
        &self,
        tenant: &TenantId,
        rollup: &BlockEntry,
        rest: Vec<BlockEntry>,
        raw_horizon: i64,
    ) -> Result<Outcome, Error> {
        for _ in 0..MAX_COMMIT_ATTEMPTS {
            let newest = self.catalog.refresh(tenant).await?;
            let listed = newest.blocks(rollup.range).await?;
            if !listed.iter().any(|block| block.id == rollup.id) {
                return Ok(Outcome::Conflict);
            }
            if newest.raw_horizon() > raw_horizon.max(rollup.range.start) {
                break;
            }
            let raw = listed.iter().filter(|block| block.resolution == 0);
            let change = Change::replace(Cause::Erase, rest.clone(), [rollup]).requiring(raw);
            let outcome = self.commit_replacement(tenant, change).await?;
            if !matches!(outcome, Outcome::Conflict) {
                return Ok(outcome);
            }
        }
        let text = format!(
            "failed to erase deleted samples from rollup {}: another compactor has changed its raw \
             blocks",
            rollup.id
        );
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Returns whether it is time to rewrite `blocks` just to apply deletions. This is the case if
    /// many deletions are pending, or if a deletion that may affect the blocks is older than
    /// `compactor.erase_delay`.
    fn is_due(&self, deletions: &[ListedDeletion], blocks: &[BlockEntry]) -> bool {
        let before = self.clock.now_ms().saturating_sub(self.config.erase_delay.as_ms());
        let has_waited = |listed: &&ListedDeletion| {
            i64::try_from(listed.id.timestamp_ms()).is_ok_and(|requested_ms| requested_ms <= before)
        };
        let affects_blocks =
            |listed: &ListedDeletion| blocks.iter().any(|b| b.may_be_affected_by(&listed.deletion));
        deletions.len() >= MAX_DELETIONS / 2
            || deletions.iter().filter(has_waited).any(affects_blocks)
    }

    /// Removes completed deletions from the catalog. Logs the quarantined blocks that prevent other
    /// deletions from completing.
    async fn complete_deletions(&self, tenant: &TenantId) -> Result<(), Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let remaining = affected_blocks(&newest).await?;
        for block in remaining.iter().filter(|block| block.quarantine_reason.is_some()) {
            tracing::warn!(%tenant, block = %block.id, "quarantined block may contain deleted samples, so its deletions stay pending");
        }
        let is_complete = |listed: &ListedDeletion| {
            !remaining.iter().any(|b| b.may_be_affected_by(&listed.deletion))
        };
        if newest.deletions().iter().any(is_complete) {
            self.catalog.commit(tenant, Change::clean(newest.version(), [])).await?;
        }
        Ok(())
    }

    /// Checks which deletions affect `blocks`, without decoding samples. Deletions that `previous`
    /// already covers are skipped.
    pub(crate) async fn check_deletions(
        &self,
        tenant: &TenantId,
        blocks: &[BlockEntry],
        snapshot: &Snapshot,
        previous: DeletionImpact,
    ) -> Result<DeletionImpact, Error> {
        let mut newest_affecting = previous.newest_affecting;
        for block in blocks {
            let reader = self.reader(tenant, block);
            let deletions = snapshot.deletions().iter().rev().map(|listed| &listed.deletion);
            let deletions =
                deletions.take_while(|deletion| deletion.version > previous.checked_version);
            for deletion in deletions.filter(|deletion| block.may_be_affected_by(deletion)) {
                if newest_affecting >= Some(deletion.version) {
                    break;
                }
                let _scan = self.admit_scan(&reader).await?;
                match is_affected(&reader, deletion).await {
                    Ok(false) => {}
                    Ok(true) => newest_affecting = Some(deletion.version),
                    // Treat an unreadable block as affected, so that the compaction quarantines it.
                    Err(error) if is_permanent(error.kind()) => {
                        newest_affecting = newest_affecting.max(Some(0));
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(DeletionImpact { checked_version: snapshot.version(), newest_affecting })
    }
}

/// Returns the blocks that may contain deleted samples.
async fn affected_blocks(snapshot: &Snapshot) -> Result<Vec<BlockEntry>, Error> {
    if snapshot.deletions().is_empty() {
        return Ok(Vec::new());
    }
    let mut blocks = snapshot.all_blocks().await?;
    blocks.retain(|b| {
        snapshot.deletions().iter().any(|listed| b.may_be_affected_by(&listed.deletion))
    });
    Ok(blocks)
}

/// Returns the time ranges of a rollup, excluding days whose raw samples are affected by a
/// deletion.
fn unaffected_ranges(rollup: &BlockEntry, snapshot: &Snapshot) -> Vec<TimeRange> {
    let raw = TimeRanges::from(TimeRange::new(snapshot.raw_horizon(), i64::MAX));
    let deletions = snapshot.deletions().iter().map(|listed| &listed.deletion);
    let deleted: TimeRanges =
        deletions.filter(|d| rollup.may_be_affected_by(d)).map(|d| d.range).collect();
    rollups::without_days(rollup.range, &deleted.intersection(&raw))
}

/// Returns whether the rollup can be rebuilt from raw samples. This requires that its range ends
/// after the time up to which raw samples have expired, and that no raw block in its range is
/// quarantined.
async fn has_raw(snapshot: &Snapshot, rollup: &BlockEntry) -> Result<bool, Error> {
    let blocks = snapshot.blocks(rollup.range).await?;
    let unreadable =
        |block: &BlockEntry| block.resolution == 0 && block.quarantine_reason.is_some();
    Ok(rollup.range.end > snapshot.raw_horizon() && !blocks.iter().any(unreadable))
}

/// Returns whether the block has a chunk or rollup window that the deletion overlaps.
pub(crate) async fn is_affected(
    reader: &BlockReader,
    deletion: &Deletion,
) -> Result<bool, BlockError> {
    for selector in &deletion.selectors {
        let has_match = if reader.entry().resolution == 0 {
            reader.select(selector.clone(), deletion.range).try_next().await?.is_some()
        } else {
            let windows =
                reader.select_rollups(selector.clone(), deletion.range, RollupNeeds::default());
            windows.boxed().try_next().await?.is_some()
        };
        if has_match {
            return Ok(true);
        }
    }
    Ok(false)
}
