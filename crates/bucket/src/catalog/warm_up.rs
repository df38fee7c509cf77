//! Loads a tenant's catalog before a query needs it.

use std::collections::HashSet;

use futures::future::{BoxFuture, try_join_all};
use varve_block::BlockEntry;
use varve_model::{TenantId, TimeRange};

use super::leaves::estimate_memory;
use super::{Catalog, LeafRef, Result};
use crate::paths;

/// Number of leaves that are read concurrently.
const LEAVES_IN_FLIGHT: usize = 64;
/// Maximum number of tenants for which the warm-up does not depend on earlier queries.
const FEW_TENANTS: usize = 4;
/// Maximum number of tenants that are warmed up.
const MAX_TENANTS: usize = 64;

impl Catalog {
    /// Returns the tenants to warm up. In a bucket with more than a few tenants, these are at most
    /// 64 tenants whose queries have been recorded. Takes at most two listings.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn tenants_to_warm_up(&self) -> Result<Vec<TenantId>> {
        let mut tenants = self.tenants().await?;
        if tenants.len() > FEW_TENANTS {
            let queried = self.bucket().list_dir(&paths::queried_tenants()).await?.dirs;
            let queried: HashSet<TenantId> =
                queried.iter().filter_map(|name| paths::tenant_of(name)).collect();
            tenants.retain(|tenant| queried.contains(tenant));
            tenants.truncate(MAX_TENANTS);
        }
        Ok(tenants)
    }

    /// Returns the number of bytes that the warm-up of all tenants may load.
    pub fn warm_up_budget(&self) -> u64 {
        self.config().leaf_cache_size.0 / 2
    }

    /// Loads the newest version and its leaves, newest first, until about `budget` bytes of the leaf
    /// cache are used. Returns the blocks that were found, newest first.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable or the catalog is damaged.
    pub fn warm_up<'a>(
        &'a self,
        tenant: &'a TenantId,
        mut budget: u64,
    ) -> BoxFuture<'a, Result<Vec<BlockEntry>>> {
        Box::pin(async move {
            let snapshot = self.newest(tenant).await?;
            let leaves: Vec<&LeafRef> = snapshot.leaves(TimeRange::ALL).collect();
            if let Some(files) = self.0.leaves.files.get() {
                let listing = self.bucket().list(&paths::leaves(tenant)).await?;
                let names: HashSet<&str> = listing.iter().map(|o| o.path.file_name()).collect();
                let mut stored = leaves.clone();
                stored.retain(|leaf| names.contains(leaf.name.as_str()));
                files.retain(tenant, &stored).await;
                files.enable(tenant);
            }
            let mut blocks: Vec<BlockEntry> = snapshot.fresh(TimeRange::ALL).cloned().collect();
            let mut wanted = Vec::new();
            for leaf in leaves.into_iter().rev() {
                let Some(left) = budget.checked_sub(estimate_memory(leaf)) else { break };
                budget = left;
                wanted.push(leaf);
            }
            for batch in wanted.chunks(LEAVES_IN_FLIGHT) {
                let reads: Vec<_> = batch.iter().map(|leaf| snapshot.leaf(leaf)).collect();
                for leaf in try_join_all(reads).await? {
                    blocks.extend_from_slice(&leaf.blocks);
                }
            }
            Ok(blocks)
        })
    }
}
