//! The shared state of a process's block readers: a memory budget, a cache of decompressed pages,
//! and an interning pool for cached label sets. Consecutive blocks of a tenant mostly contain the
//! same series.

use std::sync::{Arc, Mutex, PoisonError};

use varve_model::{LabelSet, Labels};
use varve_runtime::memory::{Lease, MemoryPool};

use super::budget::try_reserve;
use super::page_cache::PageCache;

/// The minimum pool size at which unused label sets are purged automatically.
const MIN_SETS: usize = 1 << 12;

/// The memory limit of a reader that shares no pool, in bytes.
const DEFAULT_LIMIT: usize = 64 << 20;
/// Divisor applied to the memory limit to get the capacity of the page cache.
const PAGE_CACHE_DIVISOR: usize = 4;

/// The memory budget and the label sets that several block readers share.
#[derive(Debug)]
pub struct ReaderPool {
    pub(super) budget: MemoryPool,
    /// The page cache. A reader that shares no pool has none, because it reads each page once.
    pub(super) pages: Option<Arc<PageCache>>,
    sets: Mutex<Sets>,
}

#[derive(Debug)]
struct Sets {
    all: LabelSet,
    lease: Lease,
    /// The pool size that triggers the next purge.
    limit: usize,
}

impl Default for ReaderPool {
    fn default() -> Self {
        let mut pool = Self::new(DEFAULT_LIMIT);
        pool.pages = None;
        pool
    }
}

impl ReaderPool {
    /// Creates a pool whose readers cache at most `limit` bytes. Only the footers of open files, two
    /// bytes per series that a shard has matched, and one scan per request
    /// ([`BlockReader::share_request`](super::BlockReader::share_request)) can exceed the limit.
    pub fn new(limit: usize) -> Self {
        let budget = MemoryPool::new(limit as u64);
        let sets = Sets { all: LabelSet::default(), lease: budget.lease(), limit: 0 };
        let pages = Some(PageCache::new(budget.lease(), limit / PAGE_CACHE_DIVISOR));
        Self { budget, pages, sets: Mutex::new(sets) }
    }

    pub(super) fn lease(&self) -> Lease {
        self.budget.lease()
    }

    /// Returns the pooled label set equal to `labels`, adding it if necessary. Returns `None` if the
    /// budget is exhausted.
    pub(super) fn intern(&self, labels: &Labels) -> Option<Labels> {
        let mut sets = self.sets.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pooled) = sets.all.get(labels) {
            return Some(pooled.clone());
        }
        if sets.all.len() >= sets.limit.max(MIN_SETS) {
            sets.purge();
            sets.limit = 2 * sets.all.len();
        }
        try_reserve(&sets.lease, size_of_set(labels)).then(|| {
            sets.all.insert(labels.clone());
            labels.clone()
        })
    }

    /// Drops the label sets that are no longer referenced outside the pool.
    pub fn purge(&self) {
        self.sets.lock().unwrap_or_else(PoisonError::into_inner).purge();
    }

    /// Returns the memory usage of the pool and all of its readers, in bytes.
    pub fn memory(&self) -> usize {
        self.budget.used() as usize
    }
}

impl Sets {
    fn purge(&mut self) {
        self.all.retain(|labels| {
            let held = labels.is_shared();
            if !held {
                self.lease.shrink(size_of_set(labels) as u64);
            }
            held
        });
    }
}

/// Returns the memory usage of a label set, including its hash table slot.
fn size_of_set(labels: &Labels) -> usize {
    labels.memory() + 2 * size_of::<Labels>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_interns_equal_sets_and_purges_unused_ones() {
        let pool = ReaderPool::default();
        let set = |i: usize| Labels::from_pairs([("a", i.to_string())]).expect("valid");
        let intern = |i| pool.intern(&set(i)).expect("the budget suffices");
        let held = intern(0);
        assert_eq!(intern(0).as_bytes().as_ptr(), held.as_bytes().as_ptr());
        let one = pool.memory();
        assert!(one > 0);
        for i in 0..3 * MIN_SETS {
            intern(i);
        }
        assert!(pool.memory() <= (MIN_SETS + 1) * 2 * one, "{}", pool.memory());
        pool.purge();
        assert_eq!(pool.memory(), one);
        drop(held);
        pool.purge();
        assert_eq!(pool.memory(), 0);
    }
}
