//! Reads the block directories of a tenant: each block's metadata, its marks and the state of its files.

use std::collections::BTreeMap;

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::{BLOCK_JSON, BlockEntry, BlockError, BlockMeta};
use varve_model::TenantId;

use crate::catalog::block_marks::{Mark, MarkKind};
use crate::catalog::error::{CatalogError, Result};
use crate::catalog::tenant::Inner;
use crate::{BlockListing, paths};

/// Maximum number of concurrent requests.
const IN_FLIGHT: usize = 16;
/// Maximum size of a `block.json`.
const MAX_BLOCK_JSON: u64 = 16 << 20;

/// A block with a readable `block.json` or quarantine note.
pub(crate) struct StoredBlock {
    pub(crate) entry: BlockEntry,
    pub(crate) marks: Vec<Mark>,
    /// The other blocks that were added in the same catalog version, each with the mark that names it.
    pub(super) listed_with: Vec<(Ulid, Mark)>,
    /// The reason why the block is incomplete. A quarantined block counts as complete.
    pub(super) defect: Option<String>,
}

/// All block directories of a tenant.
pub(super) struct StoredBlocks {
    pub(super) listing: BlockListing,
    pub(super) blocks: BTreeMap<Ulid, StoredBlock>,
    /// The other directories, each with the reason why it is not a block.
    pub(super) unreadable: Vec<(String, String)>,
}

impl StoredBlock {
    /// Returns the mark with the highest version, which takes precedence.
    pub(super) fn mark(&self) -> Option<Mark> {
        self.marks.iter().max_by_key(|mark| mark.version).copied()
    }

    /// Returns the entry with the data version of the block's `block.json`, or else with the earliest
    /// version that listed the block according to its marks.
    ///
    /// That version may be later than the original one, which is safe. At worst, a rollup that
    /// already includes the block's samples is treated as if it did not.
    pub(super) fn dated_entry(&self) -> BlockEntry {
        let mut entry = self.entry.clone();
        if entry.data_version == 0 || entry.quarantine_reason.is_some() {
            let listed = self.marks.iter().filter(|mark| mark.kind == MarkKind::Listed);
            entry.data_version = listed.map(|mark| mark.version).min().unwrap_or(0);
        }
        entry
    }
}

impl Inner {
    pub(super) async fn stored_blocks(&self, tenant: &TenantId) -> Result<StoredBlocks> {
        let listing = self.bucket.list_blocks(&paths::blocks(tenant)).await?;
        let files = &listing;
        let reads = stream::iter(listing.ids().collect::<Vec<_>>()).map(|id| async move {
            Ok::<_, CatalogError>((id, self.stored_block(tenant, id, files).await?))
        });
        let read: Vec<_> = reads.buffered(IN_FLIGHT).try_collect().await?;
        let (mut blocks, mut unreadable) = (BTreeMap::new(), Vec::new());
        for (id, block) in read {
            match block {
                Ok(block) => drop(blocks.insert(id, block)),
                Err(reason) => unreadable.push((id.to_string(), reason)),
            }
        }
        let stray = |dir: &String| (dir.clone(), "the directory name is not a block ID".to_owned());
        unreadable.extend(listing.strays.iter().map(stray));
        // A writer may have crashed after writing only some of the marks of its version.
        let shared: Vec<(Ulid, Mark)> =
            blocks.values().flat_map(|b| b.listed_with.clone()).collect();
        for (id, mark) in shared {
            let block = blocks.get_mut(&id).filter(|block| !block.marks.contains(&mark));
            block.into_iter().for_each(|block| block.marks.push(mark));
        }
        Ok(StoredBlocks { listing, blocks, unreadable })
    }

    /// Reads one complete block. The inner error explains why the block is incomplete, and the outer
    /// error is a bucket failure or an unsupported format.
    pub(crate) async fn complete_block(
        &self,
        tenant: &TenantId,
        id: Ulid,
    ) -> Result<Result<StoredBlock, String>> {
        let listing = self.bucket.list_block(&paths::blocks(tenant), id).await?;
        let block = self.stored_block(tenant, id, &listing).await?;
        Ok(block.and_then(|mut block| block.defect.take().map_or(Ok(block), Err)))
    }

    async fn stored_block(
        &self,
        tenant: &TenantId,
        id: Ulid,
        listing: &BlockListing,
    ) -> Result<Result<StoredBlock, String>> {
        let entry = match listing.size(id, paths::QUARANTINE_NOTE) {
            Some(_) => self.quarantined_entry(tenant, id).await?,
            None => self.read_block_json(tenant, id).await?,
        };
        let mut entry = match entry {
            Ok(entry) => entry,
            Err(reason) => return Ok(Err(reason)),
        };
        let mut defect = None;
        if entry.quarantine_reason.is_none() {
            listing.omit_missing_filter(&mut entry);
            defect = listing.defect(&entry);
        }
        let (marks, mut listed_with) = (Vec::from_iter(Mark::all(listing, id)), Vec::new());
        for &mark in &marks {
            if mark.kind == MarkKind::Listed && listing.size(id, &mark.file_name()) > Some(0) {
                let others = self.listed_with(tenant, id, mark).await?;
                listed_with.extend(others.into_iter().map(|other| (other, mark)));
            }
        }
        Ok(Ok(StoredBlock { entry, marks, listed_with, defect }))
    }

    async fn read_block_json(
        &self,
        tenant: &TenantId,
        id: Ulid,
    ) -> Result<Result<BlockEntry, String>> {
        let json = paths::block_file(tenant, id, BLOCK_JSON);
        let bytes = match self.bucket.get(&json, MAX_BLOCK_JSON).await {
            Ok(bytes) => bytes,
            Err(error) if !error.kind().is_retryable() => return Ok(Err(error.to_string())),
            Err(error) => return Err(error.into()),
        };
        match BlockMeta::from_json(&bytes) {
            Ok(meta) if meta.id == id && meta.tenant == tenant.as_str() => {
                Ok(Ok(BlockEntry::new(&meta)))
            }
            Ok(BlockMeta { id, tenant, .. }) => {
                Ok(Err(format!("block.json describes block {id} of tenant {tenant:?}")))
            }
            // Garbage collection would delete a block that was skipped.
            Err(BlockError::Version { source, .. }) => {
                Err(CatalogError::Format { path: json.to_string(), source })
            }
            Err(error) => Ok(Err(error.to_string())),
        }
    }
}
