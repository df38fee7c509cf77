//! Loads the footers of blocks into the cache before a query needs them.
//!
//! The footers are not parsed. A reader verifies each footer against the block's catalog entry, so a
//! damaged or foreign copy is fetched again.

use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use futures::stream::{self, StreamExt, TryStreamExt};
use varve_block::{BlockEntry, BlockError, BlockFiles};
use varve_model::TenantId;

use super::FileCache;

/// Maximum number of concurrent footer reads per tenant.
const FOOTERS_IN_FLIGHT: usize = 64;

impl FileCache {
    /// Returns the number of bytes that the warm-up of all tenants may load.
    pub fn warm_up_budget(&self) -> u64 {
        self.0.config.memory_size.0 / 2
    }

    /// Loads the footers of `blocks` in order, until `budget` bytes are used, and writes them to
    /// disk. Footers that are already on disk count toward the budget, but need no request.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable. Damaged blocks are skipped.
    pub fn warm_up<'a>(
        &'a self,
        tenant: &'a TenantId,
        blocks: &'a [BlockEntry],
        mut budget: u64,
    ) -> BoxFuture<'a, Result<(), BlockError>> {
        let mut reads: Vec<BoxFuture<'a, Result<(), BlockError>>> = Vec::new();
        'blocks: for block in blocks.iter().filter(|block| block.quarantine_reason.is_none()) {
            for (name, file) in block.select_files() {
                let start = match self.0.is_small(file.size) {
                    true => 0,
                    false => file.size.saturating_sub(file.footer_len),
                };
                // Counting whole pages also bounds the number of requests.
                let pages = self.0.pages_of(&(start..file.size));
                let bytes = (pages.end - pages.start).saturating_mul(self.0.config.page_size.0);
                let Some(left) = budget.checked_sub(bytes) else { break 'blocks };
                budget = left;
                reads.push(Box::pin(async move {
                    match self.files(tenant, block).prefetch(name, start..file.size).await {
                        Err(error) if error.is_damage() => Ok(()),
                        result => result,
                    }
                }));
            }
        }
        let loaded = stream::iter(reads).buffer_unordered(FOOTERS_IN_FLIGHT).try_collect::<()>();
        let saved = move |()| self.0.pages.storage().wait().map(Ok);
        Box::pin(loaded.and_then(saved))
    }
}
