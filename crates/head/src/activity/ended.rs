//! The hashes of released series that are inactive. Such a series is not new if it returns soon.

use hashbrown::HashSet;

use crate::activity::page::INACTIVE;

/// Bytes per hash in a set that has just grown.
const HASH_BYTES: u64 = 21;

/// One set of [`varve_model::Labels::hash64`] for each number of periods since the release.
#[derive(Debug, Default)]
pub(super) struct EndedHashes([HashSet<u64>; INACTIVE]);

impl EndedHashes {
    /// Adds a hash, which must not be present.
    pub(super) fn insert(&mut self, hash: u64) {
        self.0[0].insert(hash);
    }

    pub(super) fn remove(&mut self, hash: u64) {
        for set in self.0.iter_mut().filter(|set| !set.is_empty()) {
            if set.remove(&hash) {
                set.shrink_to(2 * set.len());
            }
        }
    }

    pub(super) fn contains(&self, hash: u64) -> bool {
        self.0.iter().any(|set| set.contains(&hash))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(HashSet::is_empty)
    }

    /// Returns the hashes in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flatten().copied()
    }

    /// Records that `periods` have passed, and drops the expired hashes.
    pub(super) fn advance(&mut self, periods: usize) {
        let periods = periods.min(INACTIVE);
        self.0.rotate_right(periods);
        self.0[..periods].fill_with(HashSet::new);
    }

    /// Returns the memory of the hashes, in bytes.
    pub(super) fn footprint(&self) -> u64 {
        self.0.iter().map(|set| HASH_BYTES * set.len() as u64).sum()
    }
}
