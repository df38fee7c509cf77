//! Uploads the new blocks of a job. Their `block.json` files follow after the job's last pass.

use varve_block::{BlockEntry, BlockMeta, FinishedBlock};
use varve_bucket::catalog::Uploads;
use varve_model::{Error, TenantId};

use crate::Compactor;

impl Compactor {
    /// Uploads all files of new blocks except `block.json`, and adds the blocks to `uploads`.
    pub(crate) async fn upload_data(
        &self,
        tenant: &TenantId,
        blocks: Vec<FinishedBlock>,
        uploads: &Uploads<BlockMeta>,
    ) -> Result<(), Error> {
        for block in blocks {
            let meta = Box::pin(self.catalog.upload_data(tenant, block)).await?;
            uploads.add([meta]).await?;
        }
        Ok(())
    }

    /// Completes uploaded blocks with their `block.json`, and returns their catalog entries.
    pub(crate) async fn upload_metadata(
        &self,
        tenant: &TenantId,
        blocks: &[BlockMeta],
    ) -> Result<Vec<BlockEntry>, Error> {
        let mut entries = Vec::with_capacity(blocks.len());
        for block in blocks {
            entries.push(self.catalog.upload_metadata(tenant, block).await?);
        }
        Ok(entries)
    }
}
