//! Blocks whose samples do not pass through an ingester, such as imports, rule backfills and the
//! results of compactions.

use varve_block::{BLOCK_JSON, BlockEntry, BlockMeta, BlockSpec, FinishedBlock};
use varve_model::{TenantId, TimeRange, WINDOW_MS};

use super::{Catalog, CatalogError, Snapshot};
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

    /// Uploads all files of a block except `block.json`. The block gets a new ID, so that the time
    /// spent writing it does not count toward its age.
    ///
    /// # Errors
    /// Fails like [`Catalog::upload_block`].
    pub async fn upload_data(
        &self,
        tenant: &TenantId,
        mut block: FinishedBlock,
    ) -> Result<BlockMeta> {
        block.entry.id = self.0.token();
        block.files.retain(|(name, _)| name != BLOCK_JSON);
        let meta = BlockMeta { id: block.entry.id, ..block.meta.clone() };
        self.upload_block(tenant, block).await?;
        Ok(meta)
    }

    /// Completes a block from [`Catalog::upload_data`] with its `block.json`, and returns its entry.
    ///
    /// # Errors
    /// Fails if the upload fails.
    pub async fn upload_metadata(
        &self,
        tenant: &TenantId,
        block: &BlockMeta,
    ) -> Result<BlockEntry, CatalogError> {
        let json = block.to_json().map_err(|error| CatalogError::BlockFile {
            id: block.id,
            file: BLOCK_JSON.to_owned(),
            detail: error.to_string(),
        })?;
        self.bucket().put(&paths::block_file(tenant, block.id, BLOCK_JSON), json.into()).await?;
        Ok(BlockEntry::new(block))
    }
}
