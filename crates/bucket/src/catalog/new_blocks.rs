//! Blocks whose samples do not pass through an ingester, such as imports and rule backfills.

use varve_block::{BlockEntry, BlockSpec, FinishedBlock};
use varve_model::{TenantId, TimeRange, WINDOW_MS};

use super::{Catalog, Snapshot};
use crate::{Result, paths};

impl Catalog {
    /// Returns the spec of a new block for the samples in `span`, which must be within one UTC day.
    ///
    /// The deletions that `base` lists do not apply to the block. Later deletions do.
    pub fn new_block_spec(&self, base: &Snapshot, span: TimeRange) -> BlockSpec {
        BlockSpec {
            source_version: base.version(),
            created_ms: self.0.clock.now_ms(),
            ..BlockSpec::new(self.0.token(), base.tenant().clone(), span.whole(WINDOW_MS))
        }
    }

    /// Uploads the files of a block and returns its entry. The files are durable on return, but
    /// queries read them only after the entry is committed.
    ///
    /// # Errors
    /// Fails if an upload fails. Garbage collection removes the files that were uploaded.
    pub async fn upload_block(
        &self,
        tenant: &TenantId,
        block: FinishedBlock,
    ) -> Result<BlockEntry> {
        for (name, file) in &block.files {
            self.bucket().put_file(&paths::block_file(tenant, block.entry.id, name), file).await?;
        }
        Ok(block.entry)
    }
}
