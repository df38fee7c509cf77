//! The hashes of label pairs and label sets. They are seeded per process, so senders cannot cause
//! collisions.
//!
//! The hash of a label set is the sum of the hashes of its pairs. A restart therefore hashes the text
//! of each distinct pair once, and not the labels of each series.

use std::hash::{BuildHasher, Hasher};
use std::sync::LazyLock;

use hashbrown::DefaultHashBuilder;
use varve_model::Labels;

/// Returns the hash of a name and a value.
#[inline]
pub(crate) fn pair_hash((name, value): (&[u8], &[u8])) -> u64 {
    static HASHER: LazyLock<DefaultHashBuilder> = LazyLock::new(DefaultHashBuilder::default);
    let mut hasher = HASHER.build_hasher();
    hasher.write(name);
    hasher.write(value);
    // The lengths separate the strings. Writing a number also adds a final round of mixing.
    hasher.write_u64((name.len() as u64) << 32 | value.len() as u64);
    hasher.finish()
}

/// Returns the hash of a label set from the hashes of its pairs.
#[inline]
pub(crate) fn combine(pair_hashes: impl Iterator<Item = u64>) -> u64 {
    pair_hashes.fold(0, u64::wrapping_add)
}

/// Returns the hash of a label set.
pub(crate) fn label_hash(labels: &Labels) -> u64 {
    combine(labels.byte_pairs().map(pair_hash))
}
