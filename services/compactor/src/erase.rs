//! Applying deletions: blocks that hold deleted samples are written anew without them.
//!
//! Readers leave deleted samples out, so nothing hurries. Any compaction leaves them
//! out, too, and for their sake alone a block is written when a deletion has waited for
//! `erase_delay`, or when somebody asks for it. Then each block is looked into that one
//! may concern: where no series matches, the catalog is told so. A deletion is over when
//! no listed block can hold its samples.
//!
//! Raw blocks come first. Rollups lose the days of which raw samples were deleted, and these
//! are rolled up anew; where raw samples have expired they lose the windows of which a sample
//! was deleted. Whatever else is to rewrite them has that done first.

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use varve_block::{BlockEntry, BlockError, BlockReader};
use varve_bucket::catalog::{Cause, ListedDeletion, MAX_DELETIONS};
use varve_bucket::{Change, Snapshot};
use varve_model::rollup::Needs;
use varve_model::{Deletion, Error, ErrorKind, SeriesFilter, TenantId, TimeRange, TimeRanges};

use crate::compaction::{Wanted, is_damage, like};
use crate::plan::{Job, day_end};
use crate::{Compacted, Compactor, rollups};

/// Blocks that are looked into at once.
const LOOKS_IN_FLIGHT: usize = 4;
/// Blocks that one commit says are clean.
const CLEAN_AT_ONCE: usize = 256;

/// What is known of the deletions that concern some blocks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Look {
    /// The catalog version whose deletions were looked up.
    upto: u64,
    /// The version of the newest one that takes something; `None` when none does.
    pub(crate) taken: Option<u64>,
}

impl Compactor {
    /// Applies all deletions of a tenant, and returns when no block that can be read
    /// holds deleted samples. Their files leave the bucket later, as
    /// [`Catalog::receipts`](varve_bucket::Catalog::receipts) tells.
    ///
    /// # Errors
    /// The first failure, when all else is done. What was done stays done.
    pub fn erase<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, Result<Compacted, Error>> {
        Box::pin(async move {
            let _turn = self.turns.wait(tenant).await;
            let mut done = Compacted::default();
            self.erase_and_roll_up(tenant, true, &mut done).await.map(|()| done)
        })
    }

    /// Applies deletions, those that have not waited long enough only when it is to be
    /// done `at_once`, and makes the rollups that are due.
    ///
    /// # Errors
    /// The first failure, when all else is done.
    pub(crate) async fn erase_and_roll_up(
        &self,
        tenant: &TenantId,
        at_once: bool,
        done: &mut Compacted,
    ) -> Result<(), Error> {
        let erased = self.erase_some(tenant, |block| block.resolution == 0, at_once, done).await;
        let rest = self.erase_some(tenant, |block| block.resolution != 0, at_once, done).await;
        let rolled = self.roll_up(tenant, done).await;
        let settled = self.settle(tenant).await;
        erased.and(rest).and(rolled).and(settled)
    }

    /// Applies deletions to some blocks, if that is due.
    async fn erase_some(
        &self,
        tenant: &TenantId,
        is_meant: impl Fn(&BlockEntry) -> bool,
        at_once: bool,
        done: &mut Compacted,
    ) -> Result<(), Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let mut blocks = concerned(&newest).await?;
        blocks.retain(|block| block.set_aside.is_none() && is_meant(block));
        if !at_once && !self.is_due(newest.deletions(), &blocks) {
            return Ok(());
        }
        let (mut clean, mut dirty, mut first_error) = (Vec::new(), Vec::new(), None);
        let looks = blocks.into_iter().map(|block| async {
            let looked = self.look(tenant, std::slice::from_ref(&block), &newest, Look::default());
            let looked = looked.await;
            (block, looked)
        });
        let mut looks = stream::iter(looks).buffer_unordered(LOOKS_IN_FLIGHT);
        while let Some((block, looked)) = looks.next().await {
            match looked {
                Ok(Look { taken: None, .. }) => clean.push(block),
                Ok(look) => dirty.push((block, look)),
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        drop(looks);
        for some in clean.chunks(CLEAN_AT_ONCE) {
            let told = self.catalog.commit(tenant, Change::clean(newest.version(), some)).await;
            if let Err(error) = told {
                first_error.get_or_insert(error.into());
            }
        }
        for (block, look) in dirty {
            let id = block.id;
            if let Err(error) = self.erase_from(tenant, block, look, &newest, done).await {
                tracing::warn!(%tenant, block = %id, %error, "erase samples, tried again later");
                self.metrics.compactions.with_label_values(&["failed"]).inc();
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Writes a block anew without the samples that are deleted of it, or removes it
    /// when others make up for all that is left.
    async fn erase_from(
        &self,
        tenant: &TenantId,
        block: BlockEntry,
        look: Look,
        newest: &Snapshot,
        done: &mut Compacted,
    ) -> Result<(), Error> {
        let mut target = like(&block);
        if block.resolution != 0 && has_raw(newest, &block).await? {
            // Raw samples tell more of some windows than it will: these days leave it,
            // and get new rollups.
            target.periods = untouched(&block, newest);
            if target.periods.is_empty() {
                self.catalog.commit(tenant, Change::remove(Cause::Erase, [&block])).await?;
                done.replaced.push(block.id);
                return Ok(());
            }
        }
        let day = day_end(block.range.end);
        let (job, all) = (Job { blocks: vec![block], parts: 1 }, SeriesFilter::default());
        let wanted = Wanted { look, ..Wanted::new(vec![target], &all) };
        let is_done = self.compact_blocks(tenant, day, &job, wanted, done).await?;
        let overtaken = || Error::new(ErrorKind::Unavailable, "more was deleted meanwhile");
        is_done.then_some(()).ok_or_else(overtaken)
    }

    /// Whether blocks are to be written for the sake of deletions alone.
    fn is_due(&self, deletions: &[ListedDeletion], blocks: &[BlockEntry]) -> bool {
        let before = self.clock.now_ms().saturating_sub(self.config.erase_delay.as_ms());
        let has_waited = |listed: &&ListedDeletion| {
            i64::try_from(listed.id.timestamp_ms()).is_ok_and(|asked| asked <= before)
        };
        let concerns =
            |listed: &ListedDeletion| blocks.iter().any(|b| b.may_lose(&listed.deletion));
        deletions.len() >= MAX_DELETIONS / 2 || deletions.iter().filter(has_waited).any(concerns)
    }

    /// Lets the catalog forget deletions that are over, and tells of blocks that keep
    /// others in force.
    async fn settle(&self, tenant: &TenantId) -> Result<(), Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let left = concerned(&newest).await?;
        for block in left.iter().filter(|block| block.set_aside.is_some()) {
            tracing::warn!(%tenant, block = %block.id, "may hold deleted samples and cannot be read: deletions stay in force for it");
        }
        let is_over = |listed: &ListedDeletion| !left.iter().any(|b| b.may_lose(&listed.deletion));
        if newest.deletions().iter().any(is_over) {
            self.catalog.commit(tenant, Change::clean(newest.version(), [])).await?;
        }
        Ok(())
    }

    /// Looks which deletions take something from some blocks, as far as one can tell
    /// without decoding them. What `known` tells of older ones is not looked up again.
    pub(crate) async fn look(
        &self,
        tenant: &TenantId,
        blocks: &[BlockEntry],
        of: &Snapshot,
        known: Look,
    ) -> Result<Look, Error> {
        let mut taken = known.taken;
        for block in blocks {
            let reader = self.reader(tenant, block);
            let deletions = of.deletions().iter().rev().map(|listed| &listed.deletion);
            let deletions = deletions.take_while(|deletion| deletion.version > known.upto);
            for deletion in deletions.filter(|deletion| block.may_lose(deletion)) {
                if taken >= Some(deletion.version) {
                    break;
                }
                match takes(&reader, deletion).await {
                    Ok(false) => {}
                    Ok(true) => taken = Some(deletion.version),
                    // Compacting it tells what is wrong with it.
                    Err(error) if is_damage(error.kind()) => taken = taken.max(Some(0)),
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(Look { upto: of.version(), taken })
    }
}

/// The blocks that may hold deleted samples.
async fn concerned(of: &Snapshot) -> Result<Vec<BlockEntry>, Error> {
    if of.deletions().is_empty() {
        return Ok(Vec::new());
    }
    let mut blocks = of.all_blocks().await?;
    blocks.retain(|b| of.deletions().iter().any(|listed| b.may_lose(&listed.deletion)));
    Ok(blocks)
}

/// The times of a rollup without the days of which raw samples are deleted.
fn untouched(rollup: &BlockEntry, of: &Snapshot) -> Vec<TimeRange> {
    let raw = TimeRanges::from(TimeRange::new(of.raw_horizon(), i64::MAX));
    let deletions = of.deletions().iter().map(|listed| &listed.deletion);
    let deleted: TimeRanges = deletions.filter(|d| rollup.may_lose(d)).map(|d| d.range).collect();
    rollups::without_days(rollup.range, &deleted.and(&raw))
}

/// Whether all raw samples are there that a rollup was made of.
async fn has_raw(of: &Snapshot, rollup: &BlockEntry) -> Result<bool, Error> {
    let blocks = of.blocks(rollup.range).await?;
    let unreadable = |block: &BlockEntry| block.resolution == 0 && block.set_aside.is_some();
    Ok(rollup.range.end > of.raw_horizon() && !blocks.iter().any(unreadable))
}

/// Whether some series has coded samples or windows that a deletion touches.
async fn takes(reader: &BlockReader, deletion: &Deletion) -> Result<bool, BlockError> {
    for selector in &deletion.selectors {
        let found = if reader.entry().resolution == 0 {
            reader.select(selector.clone(), deletion.range).try_next().await?.is_some()
        } else {
            let windows = reader.select_rollups(selector.clone(), deletion.range, Needs::default());
            windows.boxed().try_next().await?.is_some()
        };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}
