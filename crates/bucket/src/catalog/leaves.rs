//! Reads *leaves* (the catalog objects that list the blocks of one window) through an in-memory
//! cache that all tenants share. Queriers and store-gateways also keep them on local disk.
//!
//! A leaf's name includes a unique ID of the commit attempt that wrote it and a hash of its
//! content, so a cached leaf is never stale.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use foyer::{Cache, CacheBuilder};

use varve_model::TenantId;
use varve_runtime::{Opaque, trace};

use super::damage::Suspects;
use super::error::Result;
use super::format::{Leaf, LeafRef};
use super::leaf_files::LeafFiles;
use crate::{Bucket, BucketError, paths};

/// Approximate ratio of a parsed leaf's memory size to its JSON size.
const PARSED_SIZE_FACTOR: usize = 2;
/// The number of files that is assumed for a block whose entry has not been read.
const USUAL_FILES: usize = 6;

/// Estimates the memory of a block entry with `files` files, without its filter.
fn entry_memory(files: usize) -> usize {
    (1024 + 128 * files) * PARSED_SIZE_FACTOR
}

/// Estimates the memory of a leaf that has not been read. Filters are incompressible, so the size of
/// the object stands for them.
pub(super) fn estimate_memory(leaf: &LeafRef) -> u64 {
    leaf.blocks.saturating_mul(entry_memory(USUAL_FILES) as u64).saturating_add(leaf.size)
}

pub(crate) struct Leaves {
    bucket: Bucket,
    cache: Opaque<Cache<paths::ObjectPath, Arc<Leaf>>>,
    /// The copies on local disk, if the process keeps any.
    pub(crate) files: OnceLock<LeafFiles>,
    pub(crate) suspects: Suspects,
}

impl Leaves {
    pub(crate) fn new(bucket: Bucket, capacity: usize) -> Self {
        let weight = |_: &paths::ObjectPath, leaf: &Arc<Leaf>| {
            let entry = |b: &varve_block::BlockEntry| {
                let filter = b.filter.as_ref().map_or(0, varve_block::LabelFilter::size);
                entry_memory(b.files.len()) + filter
            };
            256 + leaf.blocks.iter().map(entry).sum::<usize>() + leaf.cuts.len() * 24
        };
        let cache = Opaque::new(CacheBuilder::new(capacity).with_weighter(weight).build());
        Self { bucket, cache, files: OnceLock::new(), suspects: Suspects::default() }
    }

    /// Returns the memory used by the cached leaves, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.cache.usage()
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
        let task = tokio::spawn(trace::inherit({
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
        }));
        task.await.unwrap_or_else(|error| Err(BucketError::task_failed(&path, error).into()))
    }

    /// Removes the leaves of a tenant from memory and from the local disk.
    pub(crate) async fn wipe(&self, tenant: &TenantId) {
        let prefix = format!("{}/", paths::tenant(tenant));
        self.cache.flush_if(move |path, _| path.as_str().starts_with(&prefix)).await;
        if let Some(files) = self.files.get() {
            files.retain(tenant, &[]).await;
        }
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
