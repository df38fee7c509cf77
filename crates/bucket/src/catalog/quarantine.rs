//! Quarantine of unreadable blocks. A quarantined block stays listed, together with the reason.
//! Compaction jobs ignore it, and queries skip it and return a warning.
//!
//! A note in the block's directory holds the block's entry. The note is written before the catalog
//! version that quarantines the block, and stays valid whether or not that commit succeeds. A
//! catalog rebuild lists the block from the note, even if `block.json` or other files are missing.

use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::TenantId;

use super::error::{CatalogError, Result};
use super::format::{self, FORMAT, MAX_BYTES};
use super::tenant::Inner;
use super::{Catalog, Change, CommitOutcome};
use crate::paths;

/// The content of `set-aside.json`.
#[derive(Serialize, Deserialize)]
struct QuarantineNote {
    format: u32,
    block: BlockEntry,
}

impl Catalog {
    /// Marks a block as unreadable for the given `reason`. The change is durable when this returns
    /// `Ok`. A block that was already removed is not listed again.
    pub async fn quarantine(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        reason: &str,
    ) -> Result<CommitOutcome> {
        let block = BlockEntry { quarantine_reason: Some(reason.to_owned()), ..block.clone() };
        let change = Change::quarantine(&block, reason);
        let path = paths::block_file(tenant, block.id, paths::QUARANTINE_NOTE);
        let note = format::encode(&QuarantineNote { format: FORMAT, block })?;
        self.0.bucket.put(&path, note).await?;
        self.commit(tenant, change).await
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
        let path = paths::block_file(tenant, id, paths::QUARANTINE_NOTE);
        let read = match self.bucket.get(&path, MAX_BYTES).await {
            Ok(bytes) => format::decode::<QuarantineNote>(&path, &bytes),
            Err(error) => Err(error.into()),
        };
        match read {
            Ok(QuarantineNote { block, .. }) if block.id == id => Ok(Ok(block)),
            Ok(QuarantineNote { block, .. }) => {
                Ok(Err(format!("the quarantine record is for a different block ({})", block.id)))
            }
            Err(error @ CatalogError::Corrupt { .. }) => Ok(Err(error.to_string())),
            Err(error) => Err(error),
        }
    }
}
