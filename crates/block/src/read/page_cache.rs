//! A cache of verified, decompressed pages of binary columns.
//!
//! Rows are sorted by labels and then by time. The shards and the days of one query therefore read
//! the same pages, as do the refreshes of a dashboard.
//!
//! A full cache evicts pages at random. A query whose pages do not all fit then still finds some of
//! them, whereas evicting the oldest page would remove each page just before its next use.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use foldhash::fast::FixedState;
use varve_runtime::memory::Lease;

use super::budget::try_reserve;

/// The memory usage of a cached page in addition to its contents, in bytes.
const PAGE_OVERHEAD: usize = 192;

/// A decompressed page in Parquet's plain encoding.
#[derive(Debug)]
pub(super) struct PlainPage {
    pub(super) data: Bytes,
    /// The offset of each value's length prefix, followed by the end of the last value.
    pub(super) offsets: Box<[u32]>,
}

impl PlainPage {
    fn memory(&self) -> usize {
        PAGE_OVERHEAD + self.data.len() + size_of_val(&*self.offsets)
    }
}

/// The number of an open file, and the offset of a page in that file.
type Key = (u64, u64);

/// The cached pages of all readers of a pool.
#[derive(Debug)]
pub(super) struct PageCache {
    /// The maximum memory usage in bytes.
    capacity: usize,
    next_file: AtomicU64,
    entries: Mutex<Entries>,
}

#[derive(Debug)]
struct Entries {
    pages: Vec<(Key, Arc<PlainPage>)>,
    /// The index of each page in `pages`.
    positions: BTreeMap<Key, usize>,
    /// The number of evictions, from which the next page to evict is derived.
    evictions: u64,
    lease: Lease,
}

/// The cached pages of one file. They are evicted when this value is dropped.
pub(super) struct FilePages {
    cache: Arc<PageCache>,
    file: u64,
}

impl PageCache {
    /// Creates a cache that charges at most `capacity` bytes to `lease`.
    pub(super) fn new(lease: Lease, capacity: usize) -> Arc<Self> {
        let entries =
            Entries { pages: Vec::new(), positions: BTreeMap::new(), evictions: 0, lease };
        Arc::new(Self { capacity, next_file: AtomicU64::new(0), entries: Mutex::new(entries) })
    }

    /// Returns the handle for the pages of a newly opened file.
    pub(super) fn file(self: &Arc<Self>) -> FilePages {
        FilePages { cache: Arc::clone(self), file: self.next_file.fetch_add(1, Ordering::Relaxed) }
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entries {
    fn remove(&mut self, position: usize) {
        let (key, page) = self.pages.swap_remove(position);
        self.positions.remove(&key);
        self.lease.shrink(page.memory() as u64);
        if let Some((moved, _)) = self.pages.get(position) {
            self.positions.insert(*moved, position);
        }
    }
}

impl FilePages {
    /// Returns the page that starts at `offset`, if it is cached.
    pub(super) fn get(&self, offset: u64) -> Option<Arc<PlainPage>> {
        let entries = self.cache.entries();
        entries.positions.get(&(self.file, offset)).map(|at| Arc::clone(&entries.pages[*at].1))
    }

    /// Caches the page that starts at `offset`, and evicts other pages if necessary.
    pub(super) fn insert(&self, offset: u64, page: &Arc<PlainPage>) {
        let (key, bytes) = ((self.file, offset), page.memory());
        let Some(others) = self.cache.capacity.checked_sub(bytes) else { return };
        let mut entries = self.cache.entries();
        if entries.positions.contains_key(&key) {
            return;
        }
        while entries.lease.bytes() as usize > others || !try_reserve(&entries.lease, bytes) {
            if entries.pages.is_empty() {
                return;
            }
            entries.evictions += 1;
            let position =
                FixedState::default().hash_one(entries.evictions) as usize % entries.pages.len();
            entries.remove(position);
        }
        let position = entries.pages.len();
        entries.positions.insert(key, position);
        entries.pages.push((key, Arc::clone(page)));
    }
}

impl Drop for FilePages {
    fn drop(&mut self) {
        let mut entries = self.cache.entries();
        let own = (self.file, 0)..=(self.file, u64::MAX);
        while let Some((_, &position)) = entries.positions.range(own.clone()).next() {
            entries.remove(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use varve_runtime::memory::MemoryPool;

    #[test]
    fn repeated_scan_of_too_many_pages_finds_some_and_stays_within_the_capacity() {
        let page = |n: u64| {
            Arc::new(PlainPage { data: vec![0; 1000].into(), offsets: Box::new([n as u32]) })
        };
        let (budget, capacity) = (MemoryPool::new(1 << 30), 100 * page(0).memory());
        let cache = PageCache::new(budget.lease(), capacity);
        let (file, other) = (cache.file(), cache.file());
        let mut hits = 0;
        for n in (0..120).cycle().take(1200) {
            match file.get(n) {
                Some(found) => hits += usize::from(found.offsets[0] == n as u32),
                None => file.insert(n, &page(n)),
            }
            assert!(budget.used() as usize <= capacity && other.get(n).is_none());
        }
        assert!(hits > 500, "{hits} hits");
        other.insert(7, &page(7));
        drop(file);
        assert!(other.get(7).is_some());
        assert_eq!(budget.used() as usize, page(7).memory());
    }
}
