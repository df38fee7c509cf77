//! Uploads the new blocks of a job, and keeps them young enough to be committed.
//!
//! Garbage collection takes old uncommitted blocks for orphans. A job therefore renews its uploaded
//! blocks during all of its later steps, however long one step takes.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use ulid::Ulid;
use varve_block::{BLOCK_JSON, BlockEntry, BlockMeta, FinishedBlock};
use varve_bucket::paths;
use varve_model::{Error, TenantId};

use crate::Compactor;

/// Interval between two checks of the ages of uploaded blocks. A check makes no request.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The description of a block that is uploaded but not committed.
pub(crate) trait UploadedBlock {
    /// Returns the block's catalog entry.
    fn entry(&self) -> BlockEntry;

    /// Records that the block was copied to `id`.
    fn set_id(&mut self, id: Ulid);
}

impl UploadedBlock for BlockMeta {
    fn entry(&self) -> BlockEntry {
        BlockEntry::new(self)
    }

    fn set_id(&mut self, id: Ulid) {
        self.id = id;
    }
}

impl UploadedBlock for BlockEntry {
    fn entry(&self) -> BlockEntry {
        self.clone()
    }

    fn set_id(&mut self, id: Ulid) {
        self.id = id;
    }
}

impl Compactor {
    /// Uploads all files of new blocks except `block.json`, and adds the blocks to `uploaded`.
    /// Each block gets a new ID, so that the time spent writing it does not count toward its age.
    pub(crate) async fn upload_data(
        &self,
        tenant: &TenantId,
        blocks: Vec<FinishedBlock>,
        uploaded: &mut Vec<BlockMeta>,
    ) -> Result<(), Error> {
        for block in blocks {
            let upload = Box::pin(self.upload_files(tenant, block));
            let meta = self.renew_during(tenant, uploaded.as_mut_slice(), upload).await?;
            uploaded.push(meta);
        }
        Ok(())
    }

    async fn upload_files(
        &self,
        tenant: &TenantId,
        mut block: FinishedBlock,
    ) -> Result<BlockMeta, Error> {
        block.meta.id = self.catalog.new_block_id();
        for (name, file) in block.files.iter().filter(|(name, _)| name != BLOCK_JSON) {
            let path = paths::block_file(tenant, block.meta.id, name);
            self.catalog.bucket().put_file(&path, file).await?;
        }
        Ok(block.meta)
    }

    /// Completes uploaded blocks with their `block.json`, and returns their catalog entries.
    pub(crate) async fn upload_metadata(
        &self,
        tenant: &TenantId,
        blocks: &[BlockMeta],
    ) -> Result<Vec<BlockEntry>, Error> {
        for block in blocks {
            let (path, json) = (paths::block_file(tenant, block.id, BLOCK_JSON), block.to_json()?);
            self.catalog.bucket().put(&path, json.into()).await?;
        }
        Ok(blocks.iter().map(BlockEntry::new).collect())
    }

    /// Runs `work`, and meanwhile renews each of `blocks` whenever it is due. A renewal that is in
    /// flight when `work` succeeds is completed.
    ///
    /// # Errors
    /// Returns the first error of `work` or of a renewal. The blocks must then be abandoned.
    pub(crate) async fn renew_during<T>(
        &self,
        tenant: &TenantId,
        blocks: &mut [impl UploadedBlock],
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (running, mut finished) = oneshot::channel::<()>();
        let work = async move {
            let result = work.await;
            drop(running);
            result
        };
        let renewals = async move {
            loop {
                self.renew_uploaded(tenant, &mut *blocks).await?;
                if timeout(RENEWAL_CHECK_INTERVAL, &mut finished).await.is_ok() {
                    return Ok::<(), Error>(());
                }
            }
        };
        let (output, ()) = tokio::try_join!(work, Box::pin(renewals))?;
        Ok(output)
    }

    /// Copies the blocks that are due for renewal to new IDs.
    pub(crate) async fn renew_uploaded(
        &self,
        tenant: &TenantId,
        blocks: &mut [impl UploadedBlock],
    ) -> Result<(), Error> {
        for block in blocks {
            let entry = block.entry();
            let id = self.catalog.renew_block(tenant, &entry, &self.scratch).await?;
            block.set_id(id);
        }
        Ok(())
    }
}
