//! Access to the files of one block in the bucket.
//!
//! [`BucketFiles`] reads directly from the bucket, which suits callers that read a whole block
//! once. Queries read through [`crate::FileCache`] instead.

use std::collections::BTreeMap;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use ulid::Ulid;
use varve_block::{BlockEntry, BlockError, BlockFiles};
use varve_model::{ErrorKind, TenantId};

use crate::paths::{self, ObjectPath};
use crate::{Bucket, BucketError};

/// The locations and sizes of a block's files.
#[derive(Clone)]
pub(crate) struct BlockObjects {
    tenant: TenantId,
    id: Ulid,
    sizes: BTreeMap<String, u64>,
}

impl BlockObjects {
    pub(crate) fn new(tenant: &TenantId, entry: &BlockEntry) -> Self {
        let sizes = entry.files.iter().map(|(name, file)| (name.clone(), file.size)).collect();
        Self { tenant: tenant.clone(), id: entry.id, sizes }
    }

    /// Returns the path and size of a block file, after checking that `range` is within the file.
    pub(crate) fn find(
        &self,
        file: &str,
        range: &Range<u64>,
    ) -> Result<(ObjectPath, u64), BlockError> {
        let Some(size) = self.sizes.get(file).copied() else {
            let detail = format!("block {} has no such file", self.id);
            return Err(BlockError::read(file, ErrorKind::NotFound, detail));
        };
        if range.end > size || range.start > range.end {
            let detail = format!(
                "range {}..{} is out of bounds for a file of {size} bytes",
                range.start, range.end
            );
            return Err(BlockError::corrupt(file, detail));
        }
        Ok((paths::block_file(&self.tenant, self.id, file), size))
    }
}

/// An uncached reader for the files of one block. Each range read is one request.
#[derive(Clone)]
pub struct BucketFiles {
    bucket: Bucket,
    objects: BlockObjects,
}

impl Bucket {
    /// Returns an uncached reader for the files of one block. Makes no request.
    pub fn files(&self, tenant: &TenantId, entry: &BlockEntry) -> BucketFiles {
        BucketFiles { bucket: self.clone(), objects: BlockObjects::new(tenant, entry) }
    }
}

#[async_trait]
impl BlockFiles for BucketFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        let (path, _) = self.objects.find(file, &range)?;
        let read = self.bucket.get_range(&path, range).await;
        read.map_err(|error: BucketError| BlockError::read(file, error.kind(), error))
    }
}
