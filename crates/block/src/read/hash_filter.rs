//! Restricts a read to a range of the series hash.
//!
//! Blocks are sorted by labels and do not store hashes, so a row's hash is known only after its
//! label set is built. The first shard that matches a row records the leading bits of its hash. The
//! other shards then skip the row without building its label set.

use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};

use varve_model::HashRange;
use varve_runtime::memory::Lease;

use crate::Result;

/// The number of series whose prefixes are allocated together.
const PAGE_ROWS: usize = 1024;
/// The prefix of a series that has not been hashed. The few series that really have this prefix are
/// hashed by every read.
const UNKNOWN: u16 = 0;
/// The number of hash bits after the prefix.
const SUFFIX_BITS: u32 = u64::BITS - u16::BITS;

const _: () = assert!(HashRange::MAX_BITS <= u16::BITS);

/// The leading 16 bits of the hashes of a block's series, by row of `series.parquet`.
pub(super) struct HashPrefixes {
    pages: Box<[OnceLock<Box<[AtomicU16]>>]>,
    lease: Arc<Lease>,
}

impl HashPrefixes {
    pub(super) fn new(rows: u64, lease: Arc<Lease>) -> Self {
        let pages: Box<[_]> =
            (0..rows.div_ceil(PAGE_ROWS as u64)).map(|_| OnceLock::new()).collect();
        lease.force(size_of_val(&*pages) as u64);
        Self { pages, lease }
    }

    /// Returns the prefix of a row, or `None` if the file has no such row.
    #[inline]
    fn get(&self, row: i64) -> Option<&AtomicU16> {
        let row = usize::try_from(row).ok()?;
        let page = self.pages.get(row / PAGE_ROWS)?.get_or_init(|| {
            // The queries that need prefixes most are also the queries that exhaust the budget.
            self.lease.force((PAGE_ROWS * size_of::<AtomicU16>()) as u64);
            (0..PAGE_ROWS).map(|_| AtomicU16::new(UNKNOWN)).collect()
        });
        page.get(row % PAGE_ROWS)
    }

    /// Returns whether the series in `row` is in `range`. Calls `hash` only if no earlier read has.
    #[inline]
    pub(super) fn is_in(
        &self,
        range: HashRange,
        row: i64,
        hash: impl FnOnce() -> Result<u64>,
    ) -> Result<bool> {
        let prefix = self.get(row);
        let known = prefix.map_or(UNKNOWN, |prefix| prefix.load(Ordering::Relaxed));
        if known != UNKNOWN {
            return Ok(range.contains(u64::from(known) << SUFFIX_BITS));
        }
        let hash = hash()?;
        if let Some(prefix) = prefix {
            prefix.store((hash >> SUFFIX_BITS) as u16, Ordering::Relaxed);
        }
        Ok(range.contains(hash))
    }
}

#[cfg(test)]
mod tests {
    use varve_model::Labels;

    use super::*;
    use crate::ReaderPool;

    #[test]
    fn later_shards_do_not_hash_series_again() {
        let set = |i: usize| Labels::from_pairs([("i", i.to_string())]).expect("valid");
        let all: Vec<Labels> = (0..3000).map(set).collect();
        let prefixes = Arc::new(HashPrefixes::new(3000, Arc::new(ReaderPool::new(0).lease())));
        let mut built = 0;
        for range in HashRange::ALL.split(4) {
            for (row, labels) in (0..).zip(&all) {
                let build = || {
                    built += 1;
                    Ok(labels.hash64())
                };
                let found = prefixes.is_in(range, row, build).expect("no error");
                assert_eq!(found, range.contains(labels.hash64()));
            }
        }
        assert!(built < 2 * all.len(), "{built} label sets were built");
    }
}
