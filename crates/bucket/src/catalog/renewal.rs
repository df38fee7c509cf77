//! Keeps the uploaded blocks of a long job young enough to be committed.
//!
//! Commits and garbage collection take the age of an uncommitted block from its ID (invariant C-6).
//! A job therefore *renews* its old blocks: it copies them to new IDs. Garbage collection needs no
//! knowledge of running jobs, and deletes the originals as orphans.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use tempfile::NamedTempFile;
use ulid::Ulid;
use varve_block::{BLOCK_JSON, BlockEntry, BlockError, BlockMeta, BlockReader};
use varve_model::TenantId;

use super::Catalog;
use super::error::{CatalogError, Result};
use super::format::MAX_BYTES;
use crate::BucketError;
use crate::paths::{self, ObjectPath};

/// Maximum size of one read of a file that is being copied.
const COPY_REQUEST_BYTES: u64 = 8 << 20;

/// The description of a block that is uploaded but not committed. A job keeps a [`BlockMeta`] until
/// it has uploaded `block.json`, and a [`BlockEntry`] afterward.
pub trait UploadedBlock: Clone + Send + Sync + 'static {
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

impl Catalog {
    /// Renews the uncommitted `blocks` that are due for renewal, and updates their IDs. The
    /// directory `scratch` holds one file at a time.
    ///
    /// # Errors
    /// Fails if the bucket or the disk is unavailable, or if garbage collection has deleted a block.
    pub async fn renew_blocks(
        &self,
        tenant: &TenantId,
        blocks: &mut [impl UploadedBlock],
        scratch: &Path,
    ) -> Result<()> {
        for block in blocks {
            let entry = block.entry();
            block.set_id(self.renew_block(tenant, &entry, scratch).await?);
        }
        Ok(())
    }

    /// Copies an uncommitted block to a new ID if it is older than a quarter of
    /// `catalog.orphan_min_age`, and returns the ID to commit. The copy is verified and durable on
    /// return. Makes no request for a younger block.
    ///
    /// The block may still lack its `block.json`.
    fn renew_block<'a>(
        &'a self,
        tenant: &'a TenantId,
        block: &'a BlockEntry,
        scratch: &'a Path,
    ) -> BoxFuture<'a, Result<Ulid>> {
        Box::pin(async move {
            if self.0.check_age(block.id, self.config().orphan_min_age.as_ms() / 4).is_ok() {
                return Ok(block.id);
            }
            let (bucket, id) = (self.bucket(), self.0.token());
            let invalid = |file: &str, error: BlockError| CatalogError::BlockFile {
                id: block.id,
                file: file.to_owned(),
                detail: error.to_string(),
            };
            for (name, file) in &block.files {
                let [from, to] = [block.id, id].map(|id| paths::block_file(tenant, id, name));
                self.copy_file(&from, &to, file.size, scratch).await?;
            }
            let copy = BlockEntry { id, ..block.clone() };
            let files = Arc::new(bucket.files(tenant, &copy));
            BlockReader::new(copy, files)
                .verify()
                .await
                .map_err(|e| invalid("a copied file", e))?;

            let [from, to] = [block.id, id].map(|id| paths::block_file(tenant, id, BLOCK_JSON));
            let json = match bucket.get(&from, MAX_BYTES).await {
                Err(error) if error.is_not_found() => return Ok(id),
                json => json?,
            };
            let json =
                BlockMeta::from_json(&json).and_then(|meta| BlockMeta { id, ..meta }.to_json());
            bucket.put(&to, json.map_err(|e| invalid(BLOCK_JSON, e))?.into()).await?;
            // A complete original could count as stranded.
            bucket.delete(&from).await?;
            Ok(id)
        })
    }

    /// Copies an object of `size` bytes through a temporary file in `scratch`.
    async fn copy_file(
        &self,
        from: &ObjectPath,
        to: &ObjectPath,
        size: u64,
        scratch: &Path,
    ) -> Result<(), BucketError> {
        let local = |source| BucketError::Local { path: scratch.display().to_string(), source };
        let file = Arc::new(NamedTempFile::new_in(scratch).map_err(local)?);
        for start in (0..size).step_by(COPY_REQUEST_BYTES as usize) {
            let range = start..size.min(start + COPY_REQUEST_BYTES);
            let (bytes, file) = (self.bucket().get_range(from, range).await?, Arc::clone(&file));
            let write = varve_runtime::spawn_blocking(move || file.as_file().write_all(&bytes));
            write.await.map_err(Into::into).flatten().map_err(local)?;
        }
        self.bucket().put_file(to, file.path()).await.map(drop)
    }
}
