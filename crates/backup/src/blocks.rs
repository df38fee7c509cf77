//! Reads and verifies the blocks in a bucket or in a backup.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::{
    BLOCK_JSON, BlockEntry, BlockError, BlockFiles, BlockMeta, BlockReader, FILTER_FILE,
};
use varve_bucket::{BlockListing, Bucket, ObjectPath, paths};
use varve_model::{Error, ErrorKind, TenantId};

use crate::{Progress, Result};

/// Maximum size of a `block.json`.
const MAX_JSON_BYTES: u64 = 16 << 20;
/// Maximum number of blocks that are read concurrently.
pub(crate) const BLOCKS_IN_FLIGHT: usize = 16;

/// The location of the blocks of all tenants.
#[derive(Clone)]
pub struct BlockStore {
    pub(crate) bucket: Bucket,
    /// The directory that has one subdirectory per tenant.
    pub(crate) root: ObjectPath,
}

/// A block that is missing or fails verification.
#[derive(Clone, Debug)]
pub struct DamagedBlock {
    /// The tenant that owns the block.
    pub tenant: TenantId,
    /// The block's ID.
    pub id: Ulid,
    /// The human-readable cause.
    pub cause: String,
}

impl fmt::Display for DamagedBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "block {} of tenant {} is damaged: {}", self.id, self.tenant, self.cause)
    }
}

impl DamagedBlock {
    /// Separates damage from other errors in the `result` of reading a block.
    pub(crate) fn from_result(
        tenant: &TenantId,
        id: Ulid,
        result: Result<()>,
    ) -> Result<Option<Self>> {
        match result {
            Err(error) if is_damage(error.kind) => {
                Ok(Some(Self { tenant: tenant.clone(), id, cause: error.to_string() }))
            }
            result => result.map(|()| None),
        }
    }
}

pub(crate) fn is_damage(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::NotFound | ErrorKind::Corrupt)
}

/// The files of one block.
struct Files {
    bucket: Bucket,
    dir: ObjectPath,
}

#[async_trait]
impl BlockFiles for Files {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        let read = self.bucket.get_range(&self.dir.join(file), range).await;
        read.map_err(|error| BlockError::read(file, error.kind(), error))
    }
}

impl BlockStore {
    /// Returns the blocks of a bucket that Varve uses, or of a plain copy of such a bucket.
    pub(crate) fn of_bucket(bucket: &Bucket) -> Self {
        Self { bucket: bucket.clone(), root: paths::root() }
    }

    /// Returns an uncached reader for the files of a block. Makes no request.
    pub fn files(&self, tenant: &TenantId, block: Ulid) -> impl BlockFiles + use<> {
        Files { bucket: self.bucket.clone(), dir: self.block_dir(tenant, block) }
    }

    pub(crate) fn block_dir(&self, tenant: &TenantId, block: Ulid) -> ObjectPath {
        self.blocks_dir(tenant).join(&block.to_string())
    }

    pub(crate) fn blocks_dir(&self, tenant: &TenantId) -> ObjectPath {
        self.root.join(tenant.as_str()).join("blocks")
    }

    pub(crate) async fn list(&self, tenant: &TenantId) -> Result<BlockListing> {
        Ok(self.bucket.list_blocks(&self.blocks_dir(tenant)).await?)
    }

    /// Returns a block's `block.json`, parsed and unparsed, unless it is missing or damaged.
    pub(crate) async fn metadata(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
    ) -> Result<Option<(BlockMeta, Bytes)>> {
        let bytes = match self
            .bucket
            .get(&self.block_dir(tenant, block.id).join(BLOCK_JSON), MAX_JSON_BYTES)
            .await
        {
            Err(error) if is_damage(error.kind()) => return Ok(None),
            bytes => bytes?,
        };
        let describes_block = |meta: &BlockMeta| {
            meta.id == block.id
                && block
                    .files
                    .iter()
                    .all(|(name, file)| meta.files.get(name).is_some_and(|f| f.size == file.size))
        };
        Ok(BlockMeta::from_json(&bytes).ok().filter(describes_block).map(|meta| (meta, bytes)))
    }

    /// Reads all files that queries of a block need, and verifies their checksums.
    ///
    /// # Errors
    /// Returns `NotFound` or `Corrupt` if the block is damaged.
    pub(crate) async fn verify(&self, tenant: &TenantId, block: &BlockEntry) -> Result<()> {
        let files = self.files(tenant, block.id);
        match self.metadata(tenant, block).await? {
            Some((mut meta, _)) => {
                meta.files.remove(FILTER_FILE);
                Ok(varve_block::verify(&meta, &files).await.map(drop)?)
            }
            None => Ok(BlockReader::new(block.clone(), Arc::new(files)).verify().await?),
        }
    }

    /// Reads all files of a block, and returns whether they exist and have their checksums.
    pub(crate) async fn is_whole(&self, tenant: &TenantId, block: &BlockEntry) -> Result<bool> {
        let Some((meta, _)) = self.metadata(tenant, block).await? else { return Ok(false) };
        let result = varve_block::verify(&meta, &self.files(tenant, block.id)).await;
        let result = result.map(drop).map_err(Error::from);
        Ok(DamagedBlock::from_result(tenant, block.id, result)?.is_none())
    }

    /// Verifies the `blocks` that are not quarantined, and returns the damaged ones.
    pub(crate) async fn verify_all(
        &self,
        tenant: &TenantId,
        blocks: &[BlockEntry],
        progress: &Progress,
    ) -> Result<Vec<DamagedBlock>> {
        let blocks: Vec<&BlockEntry> =
            blocks.iter().filter(|block| block.quarantine_reason.is_none()).collect();
        progress.plan(blocks.iter().map(|block| block.size()).sum());
        let checks = stream::iter(blocks).map(|block| async move {
            let result = self.verify(tenant, block).await;
            progress.advance(block.size());
            DamagedBlock::from_result(tenant, block.id, result)
        });
        let results: Result<Vec<_>, Error> =
            checks.buffer_unordered(BLOCKS_IN_FLIGHT).try_collect().await;
        Ok(results?.into_iter().flatten().collect())
    }
}
