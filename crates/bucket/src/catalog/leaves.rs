//! Reads *leaves* (the catalog objects that list the blocks of one window) through an in-memory
//! cache that all tenants share. A process that runs queries also keeps them on local disk.
//!
//! A leaf's name includes a unique ID of the commit attempt that wrote it and a hash of its
//! content, so a cached leaf is never stale.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use foyer::{Cache, CacheBuilder};

use varve_model::TenantId;

use super::error::Result;
use super::format::{Leaf, LeafRef};
use super::leaf_files::LeafFiles;
use crate::{Bucket, BucketError, paths};

/// Approximate ratio of a parsed leaf's memory size to its JSON size.
const PARSED_SIZE_FACTOR: usize = 2;

pub(crate) struct Leaves {
    bucket: Bucket,
    cache: Cache<paths::ObjectPath, Arc<Leaf>>,
    /// The copies on local disk, if the process keeps any.
    pub(crate) files: OnceLock<LeafFiles>,
}

impl Leaves {
    pub(crate) fn new(bucket: Bucket, capacity: usize) -> Self {
        // Estimate a leaf's JSON size from its entries.
        let weight = |_: &paths::ObjectPath, leaf: &Arc<Leaf>| {
            let entry = |b: &varve_block::BlockEntry| {
                let filter = b.filter.as_ref().map_or(0, varve_block::LabelFilter::size);
                (1024 + 128 * b.files.len()) * PARSED_SIZE_FACTOR + filter
            };
            256 + leaf.blocks.iter().map(entry).sum::<usize>() + leaf.cuts.len() * 24
        };
        let cache = CacheBuilder::new(capacity).with_weighter(weight).build();
        Self { bucket, cache, files: OnceLock::new() }
    }

    /// Returns whether more than half of the in-memory cache is used.
    pub(crate) fn is_half_full(&self) -> bool {
        self.cache.usage() > self.cache.capacity() / 2
    }

    /// Reads the referenced leaf. Fails with `NotFound` if the leaf was garbage collected.
    pub(crate) async fn read(
        self: &Arc<Self>,
        tenant: &TenantId,
        reference: &LeafRef,
    ) -> Result<Arc<Leaf>> {
        let path = paths::leaf(tenant, &reference.name);
        if let Some(entry) = self.cache.get(&path) {
            return Ok(entry.value().clone());
        }
        // Decode in a separate task, so that reading many leaves uses all cores.
        let task = tokio::spawn({
            let (leaves, tenant) = (Arc::clone(self), tenant.clone());
            let (path, reference) = (path.clone(), reference.clone());
            async move {
                if let Some(files) = leaves.files.get()
                    && let Some(bytes) = files.read(&tenant, &reference).await
                    && let Ok(leaf) = Leaf::decode(&path, &reference, &bytes)
                {
                    return Ok(leaves.cache.insert(path, Arc::new(leaf)).value().clone());
                }
                let bytes = leaves.bucket.get(&path, reference.size).await?;
                let leaf = Arc::new(Leaf::decode(&path, &reference, &bytes)?);
                leaves.remember(&tenant, &reference, leaf.clone(), bytes);
                Ok(leaf)
            }
        });
        task.await.unwrap_or_else(|error| Err(BucketError::task_failed(&path, error).into()))
    }

    /// Caches a leaf that this process has just read or written. `bytes` is the encoded leaf.
    pub(crate) fn remember(
        &self,
        tenant: &TenantId,
        reference: &LeafRef,
        leaf: Arc<Leaf>,
        bytes: Bytes,
    ) {
        if let Some(files) = self.files.get().filter(|_| reference.blocks > 0) {
            files.write(tenant, reference, bytes);
        }
        self.cache.insert(paths::leaf(tenant, &reference.name), leaf);
    }
}
