//! A compact set for deduplicating label sets.
//!
//! It stores a 128-bit hash of each label set. With 100 million entries, the probability of a
//! collision is about 10⁻²².

use std::collections::HashSet;

use xxhash_rust::xxh3::xxh3_128;

/// A set of label sets that stores only their hashes.
#[derive(Clone, Debug, Default)]
pub struct LabelHashSet(HashSet<u128, foldhash::fast::RandomState>);

impl LabelHashSet {
    /// The maximum memory per entry in bytes, including its share of unused table capacity.
    pub const BYTES_PER_ENTRY: usize = 40;

    /// Adds a label set, given in its canonical encoding. Returns whether it was new.
    pub fn insert(&mut self, labels: &[u8]) -> bool {
        self.0.insert(xxh3_128(labels))
    }

    /// Returns whether the label set with this canonical encoding is present.
    pub fn contains(&self, labels: &[u8]) -> bool {
        self.0.contains(&xxh3_128(labels))
    }

    /// Returns the number of label sets.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
