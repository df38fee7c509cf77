//! An LRU cache of block readers, bounded by memory.
//!
//! A cached reader holds its block's parsed footers and, once the block is queried again, its
//! decoded series table. Blocks are immutable, so entries never become stale.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use varve_block::{BlockEntry, BlockReader, LabelPool};
use varve_bucket::FileCache;
use varve_model::TenantId;

/// Fixed memory overhead of an open block reader, in bytes. It is added to the memory usage that
/// the reader reports.
const READER_OVERHEAD: usize = 4 << 10;

/// The block reader cache of one process.
#[derive(Clone)]
pub(crate) struct Readers {
    cache: FileCache,
    limit: usize,
    labels: Arc<LabelPool>,
    lru: Arc<Mutex<ReaderCache>>,
}

#[derive(Default)]
struct ReaderCache {
    readers: HashMap<(TenantId, [u8; 16]), (u64, BlockReader)>,
    /// Request counter, used as the LRU timestamp.
    tick: u64,
}

impl Readers {
    /// Creates an empty cache that retains at most `limit` bytes between requests.
    pub(crate) fn new(cache: FileCache, limit: usize) -> Self {
        Self { cache, limit, labels: Arc::default(), lru: Arc::default() }
    }

    /// Returns readers for the blocks of one request, opening any that are not cached.
    pub(crate) fn get(&self, tenant: &TenantId, entries: Vec<BlockEntry>) -> Vec<BlockReader> {
        let mut lru = self.lru.lock().unwrap_or_else(PoisonError::into_inner);
        lru.tick += 1;
        let tick = lru.tick;
        let one = |entry: BlockEntry| {
            let key = (tenant.clone(), entry.id.to_bytes());
            let cached = lru.readers.entry(key).or_insert_with(|| {
                let files = Arc::new(self.cache.files(tenant, &entry));
                (tick, BlockReader::with_pool(Arc::clone(&self.labels), entry, files))
            });
            cached.0 = tick;
            cached.1.clone()
        };
        let readers = entries.into_iter().map(one).collect();
        lru.evict(self.limit, &self.labels);
        readers
    }
}

impl ReaderCache {
    /// Evicts the least recently used readers if the cache exceeds `limit`. Frees at least an
    /// eighth of the limit, so that not every request has to evict.
    fn evict(&mut self, limit: usize, labels: &LabelPool) {
        if self.memory(labels) <= limit {
            return;
        }
        let mut all: Vec<_> = self.readers.iter().map(|(key, (t, _))| (*t, key.clone())).collect();
        all.sort_unstable_by_key(|(tick, _)| *tick);
        // Always keep the most recent reader, however large it is.
        all.pop();
        for group in all.chunks(all.len().div_ceil(8).max(1)) {
            for (_, key) in group {
                self.readers.remove(key);
            }
            // Free the label sets that no remaining reader uses.
            labels.purge();
            if self.memory(labels) <= limit - limit / 8 {
                break;
            }
        }
    }

    fn memory(&self, labels: &LabelPool) -> usize {
        let readers = self.readers.values().map(|(_, reader)| READER_OVERHEAD + reader.memory());
        readers.sum::<usize>() + labels.memory()
    }
}
