//! A cache of block readers, bounded by memory.
//!
//! A reader holds its block's parsed footers and the decoded pages that queries have needed. Blocks
//! are immutable, so entries never become stale.
//!
//! Readers stop caching pages when the budget is exhausted. Readers that are in use are then not
//! evicted to make space: a query over more blocks than fit would otherwise evict each page just
//! before its next use.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use varve_block::{BlockEntry, BlockReader, ReaderPool};
use varve_bucket::FileCache;
use varve_model::TenantId;

/// How long a reader must have been unused before it is evicted to make space for other pages.
const MIN_IDLE: Duration = Duration::from_secs(120);

/// The block reader cache of one process.
#[derive(Clone)]
pub(crate) struct Readers {
    pub(crate) cache: FileCache,
    limit: usize,
    pool: Arc<ReaderPool>,
    /// Each reader, with the time of its last use.
    readers: Arc<Mutex<ReadersById>>,
}

type ReadersById = HashMap<(TenantId, [u8; 16]), (Instant, BlockReader)>;

impl Readers {
    /// Creates an empty cache that holds at most `limit` bytes.
    pub(crate) fn new(cache: FileCache, limit: usize) -> Self {
        Self { cache, limit, pool: Arc::new(ReaderPool::new(limit)), readers: Arc::default() }
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.pool.memory()
    }

    /// Returns readers for the blocks of one request, opening any that are not cached.
    pub(crate) fn get(&self, tenant: &TenantId, entries: Vec<BlockEntry>) -> Vec<BlockReader> {
        let mut readers = self.readers.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let one = |entry: BlockEntry| {
            let cached =
                readers.entry((tenant.clone(), entry.id.to_bytes())).or_insert_with(|| {
                    let files = Arc::new(self.cache.files(tenant, &entry));
                    (now, BlockReader::with_pool(Arc::clone(&self.pool), entry, files))
                });
            cached.0 = now;
            cached.1.clone()
        };
        let requested = entries.into_iter().map(one).collect();
        if self.memory() > self.limit {
            // Footers and hash prefixes are cached regardless of the budget, so they can exceed it.
            self.evict(&mut readers, now);
        } else if self.memory() > self.limit / 4 * 3
            && let Some(idle_since) = now.checked_sub(MIN_IDLE)
        {
            self.evict(&mut readers, idle_since);
        }
        requested
    }

    /// Evicts all readers of `tenants`.
    pub(crate) fn wipe(&self, tenants: &[TenantId]) {
        let mut readers = self.readers.lock().unwrap_or_else(PoisonError::into_inner);
        readers.retain(|(tenant, _), _| !tenants.contains(tenant));
        self.pool.purge();
    }

    /// Evicts readers that were last used before `before`, oldest first, until a quarter of the
    /// budget is free.
    fn evict(&self, readers: &mut ReadersById, before: Instant) {
        let unused = readers.iter().filter(|(_, (used, _))| *used < before);
        let mut unused: Vec<_> = unused.map(|(key, (used, _))| (*used, key.clone())).collect();
        unused.sort_unstable_by_key(|(used, _)| *used);
        for group in unused.chunks(unused.len().div_ceil(8).max(1)) {
            group.iter().for_each(|(_, key)| drop(readers.remove(key)));
            // Free the label sets that no remaining reader uses.
            self.pool.purge();
            if self.memory() <= self.limit / 4 * 3 {
                break;
            }
        }
    }
}
