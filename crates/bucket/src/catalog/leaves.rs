//! Reads *leaves* (the catalog objects that list the blocks of one window) through an in-memory
//! cache that all tenants share.
//!
//! A leaf's name includes a unique ID of the commit attempt that wrote it and a hash of its
//! content, so a cached leaf is never stale.

use std::sync::Arc;

use foyer::{Cache, CacheBuilder};

use varve_model::TenantId;

use super::error::Result;
use super::format::{Leaf, LeafRef};
use crate::{Bucket, BucketError, paths};

/// Approximate ratio of a parsed leaf's memory size to its JSON size.
const PARSED_SIZE_FACTOR: usize = 2;

pub(crate) struct Leaves {
    bucket: Bucket,
    cache: Cache<paths::ObjectPath, Arc<Leaf>>,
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
        Self { bucket, cache }
    }

    /// Reads the referenced leaf. Fails with `NotFound` if the leaf was garbage collected.
    pub(crate) async fn read(&self, tenant: &TenantId, reference: &LeafRef) -> Result<Arc<Leaf>> {
        let path = paths::leaf(tenant, &reference.name);
        if let Some(entry) = self.cache.get(&path) {
            return Ok(entry.value().clone());
        }
        // Decode in a separate task, so that reading many leaves uses all cores.
        let task = tokio::spawn({
            let (bucket, cache) = (self.bucket.clone(), self.cache.clone());
            let (path, reference) = (path.clone(), reference.clone());
            async move {
                let bytes = bucket.get(&path, reference.size).await?;
                let leaf = Arc::new(Leaf::decode(&path, &reference, &bytes)?);
                cache.insert(path, leaf.clone());
                Ok(leaf)
            }
        });
        task.await.unwrap_or_else(|error| Err(BucketError::task_failed(&path, error).into()))
    }

    /// Caches a leaf that this process has just written.
    pub(crate) fn remember(&self, tenant: &TenantId, reference: &LeafRef, leaf: Arc<Leaf>) {
        self.cache.insert(paths::leaf(tenant, &reference.name), leaf);
    }
}
