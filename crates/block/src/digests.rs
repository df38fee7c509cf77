//! Digests (hashes) of a block's series, label names and label values.
//!
//! Consecutive blocks often have the same label sets, and even more often the same values for
//! labels such as `job`. The catalog stores these digests, so a request for series or labels needs
//! to read only one of the blocks that have the same digest.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The number of labels whose values get a digest. The most common labels are chosen.
pub(crate) const DIGESTED_LABELS: usize = 16;

/// Order-independent digests of the series, label names and label values in a block.
///
/// Each digest is the sum, modulo 2⁶⁴, of the 64-bit hashes of a set's members (XXH3 for strings,
/// XXH64 for label sets). Equal digests are treated as equal sets. Among 10,000 different sets, the
/// probability of a collision is about 10⁻¹¹.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// The digest of all label sets.
    pub series: u64,
    /// The digest of all label names.
    pub names: u64,
    /// The digest of the values of each of the 16 most common labels.
    pub values: BTreeMap<String, u64>,
}

impl Digests {
    /// Returns the digest of the values of `label`, if there is one. If `label` is `None`, returns
    /// the digest of the label names.
    pub fn strings(&self, label: Option<&str>) -> Option<u64> {
        label.map_or(Some(self.names), |name| self.values.get(name).copied())
    }
}

/// Returns the digest of a set of strings.
pub(crate) fn digest<'a>(strings: impl Iterator<Item = &'a str>) -> u64 {
    strings.fold(0, |sum, string| sum.wrapping_add(xxh3_64(string.as_bytes())))
}
