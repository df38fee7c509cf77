//! Quarantine of unreadable blocks. A quarantined block stays listed, together with the reason.
//! Compaction jobs ignore it, and queries that need it are incomplete until its loss is acknowledged.
//!
//! One failed read proves nothing, because a gateway or the network may have damaged the response.
//! A block is quarantined only if a later read of all its files fails too, and it is released when
//! such a read succeeds.
//!
//! A note in the block's directory holds the block's entry. The note is written before the catalog
//! version that quarantines the block, and stays valid whether or not that commit succeeds. A
//! catalog rebuild lists the block from the note, even if `block.json` or other files are missing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use ulid::Ulid;
use varve_block::{BlockEntry, BlockReader};
use varve_model::rollup::Resolution;
use varve_model::{Error, TenantId, TimeRanges, window_end};

use super::error::{CatalogError, Result};
use super::format::{self, MAX_BYTES};
use super::tenant::Inner;
use super::{BlockKey, Catalog, Change, CommitOutcome};
use crate::{Suspect, paths};

/// Delay between a failed read of a block and the read that confirms the damage.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);

/// The content of `set-aside.json`.
#[derive(Serialize, Deserialize)]
struct QuarantineNote {
    format: u32,
    block: BlockEntry,
    /// Whether the rollups of both resolutions already included the block's samples.
    #[serde(default)]
    rolled_up: bool,
}

impl Catalog {
    /// Reads all files of a block from the bucket, without a cache, and verifies their checksums.
    /// Returns a description of the damage, or `None` if the block is intact.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn find_damage(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
    ) -> Result<Option<String>, Error> {
        let files = Arc::new(self.0.bucket.files(tenant, block));
        match BlockReader::new(block.clone(), files).verify().await {
            Ok(()) => Ok(None),
            Err(error) if error.is_damage() => Ok(Some(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    /// Quarantines a block that could not be read, if a later read confirms the damage. Returns the
    /// reason, or `None` if the block is intact, already quarantined or no longer listed.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn quarantine_if_damaged(
        &self,
        tenant: &TenantId,
        block: BlockKey,
    ) -> Result<Option<String>, Error> {
        tokio::time::sleep(CONFIRMATION_DELAY).await;
        self.confirm_and_quarantine(tenant, block).await
    }

    async fn confirm_and_quarantine(
        &self,
        tenant: &TenantId,
        block: BlockKey,
    ) -> Result<Option<String>, Error> {
        let window = self.refresh(tenant).await?.window(window_end(block.range_end)).await?;
        let is_readable = |b: &&BlockEntry| b.id == block.id && b.quarantine_reason.is_none();
        let Some(block) = window.blocks.iter().find(is_readable) else { return Ok(None) };
        let Some(reason) = self.find_damage(tenant, block).await? else { return Ok(None) };
        let outcome = self.quarantine(tenant, block, &reason).await?;
        Ok(matches!(outcome, CommitOutcome::Applied { .. }).then_some(reason))
    }

    /// Quarantines the damaged blocks among `suspects`, one at a time, until the channel closes.
    pub fn quarantine_suspects(
        self,
        mut suspects: mpsc::Receiver<Suspect>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut batch = Vec::new();
            while suspects.recv_many(&mut batch, usize::MAX).await > 0 {
                tokio::time::sleep(CONFIRMATION_DELAY).await;
                // Each failed query reports the block again.
                let queued = suspects.len();
                suspects.recv_many(&mut batch, queued).await;
                for (tenant, block) in batch.drain(..).collect::<BTreeSet<_>>() {
                    if let Err(error) = self.confirm_and_quarantine(&tenant, block).await {
                        tracing::warn!(%tenant, block = %block.id, %error, "failed to verify or quarantine an unreadable block");
                    }
                }
            }
        })
    }

    /// Marks a block as unreadable for the given `reason`. The change is durable when this returns
    /// `Ok`. A block that was already removed is not listed again.
    pub async fn quarantine(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        reason: &str,
    ) -> Result<CommitOutcome> {
        let others = self.refresh(tenant).await?.blocks(block.range).await?;
        let is_covered = |resolution: Resolution| {
            let covers = |b: &&BlockEntry| {
                b.is_derived_rollup()
                    && b.resolution == resolution.ms()
                    && b.source_version >= block.data_version
                    && b.matches_hashes(block.min_hash, block.max_hash)
            };
            let covered: TimeRanges = others.iter().filter(covers).map(|b| b.range).collect();
            TimeRanges::from(block.span()).without(&covered).is_empty()
        };
        // A missing resolution may be built during the quarantine, without the block's samples.
        let missing = [Resolution::FiveMinutes, Resolution::Hour].into_iter();
        let missing = missing.filter(|r| block.resolution == 0 && !is_covered(*r));
        let missing_rollups: Vec<i64> = missing.map(Resolution::ms).collect();
        let (rolled_up, quarantine_reason) = (missing_rollups.is_empty(), Some(reason.to_owned()));
        let block = BlockEntry {
            quarantine_reason,
            missing_rollups,
            is_loss_acknowledged: false,
            ..block.clone()
        };
        let (id, change) = (block.id, Change::quarantine(block.clone()));
        let note =
            format::encode(&QuarantineNote { format: format::write_version(), block, rolled_up })?;
        self.0.bucket.put(&paths::block_file(tenant, id, paths::QUARANTINE_NOTE), note).await?;
        let outcome = self.commit(tenant, change).await?;
        if matches!(outcome, CommitOutcome::Applied { .. }) {
            self.0.bucket.metrics().quarantined.inc();
            self.0.leaves.suspects.add(tenant);
            tracing::error!(%tenant, block = %id, reason, "quarantined unreadable block");
        }
        Ok(outcome)
    }

    /// Accepts the loss of quarantined `blocks`, which stay listed. The change is durable when this
    /// returns `Ok`. A block that has been released or removed is skipped.
    pub async fn acknowledge_loss(&self, tenant: &TenantId, blocks: Vec<BlockEntry>) -> Result<()> {
        let acknowledge = |block| {
            let block = BlockEntry { is_loss_acknowledged: true, ..block };
            self.commit(tenant, Change::quarantine(block))
        };
        try_join_all(blocks.into_iter().map(acknowledge)).await?;
        self.check_damage(tenant).await
    }

    /// Ends the quarantine of a block. The change is durable when this returns `Ok`.
    ///
    /// Rollups that were built during the quarantine lack the block's samples. Unless both
    /// resolutions included them before, the samples therefore count as newly added.
    pub async fn release(&self, tenant: &TenantId, block: &BlockEntry) -> Result<()> {
        let note = self.0.quarantine_note(tenant, block.id).await?;
        let is_new = block.resolution == 0 && !note.is_ok_and(|note| note.rolled_up);
        self.commit(tenant, Change::release(block, is_new)).await?;
        tracing::info!(%tenant, block = %block.id, "released block from quarantine, because it is intact again");
        Ok(self
            .0
            .bucket
            .delete(&paths::block_file(tenant, block.id, paths::QUARANTINE_NOTE))
            .await?)
    }
}

impl Inner {
    /// Reads the block entry that was saved in the block's directory when the block was
    /// quarantined. The inner error explains why the saved entry is invalid, and the outer error is
    /// a failure to read it.
    pub(crate) async fn quarantined_entry(
        &self,
        tenant: &TenantId,
        id: Ulid,
    ) -> Result<Result<BlockEntry, String>> {
        Ok(self.quarantine_note(tenant, id).await?.map(|note| note.block))
    }

    async fn quarantine_note(
        &self,
        tenant: &TenantId,
        id: Ulid,
    ) -> Result<Result<QuarantineNote, String>> {
        let path = paths::block_file(tenant, id, paths::QUARANTINE_NOTE);
        let bytes = match self.bucket.get(&path, MAX_BYTES).await {
            Err(error) if error.is_not_found() => return Ok(Err(error.to_string())),
            bytes => bytes?,
        };
        match format::decode::<QuarantineNote>(&path, &bytes) {
            Ok(note) if note.block.id == id => Ok(Ok(note)),
            Ok(QuarantineNote { block, .. }) => {
                Ok(Err(format!("the quarantine record is for a different block ({})", block.id)))
            }
            Err(error @ CatalogError::Corrupt { .. }) => Ok(Err(error.to_string())),
            Err(error) => Err(error),
        }
    }
}
