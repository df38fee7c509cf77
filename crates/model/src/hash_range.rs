//! Aligned ranges of the series hash. Partitions, blocks, compaction jobs and query shards all use
//! these ranges, so that one unit of work reads few other units.

use std::fmt;

/// The values of [`Labels::hash64`](crate::Labels::hash64) that have the same leading bits.
///
/// Two ranges are either disjoint, or one contains the other. Ranges sort by their first hash, and a
/// range sorts before the ranges that it contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HashRange {
    first: u64,
    bits: u32,
}

impl HashRange {
    /// The range of all hashes.
    pub const ALL: Self = Self { first: 0, bits: 0 };
    /// Maximum number of leading bits that define a range.
    pub const MAX_BITS: u32 = 16;

    /// Returns range number `index` of `2^bits` equal ranges. Returns `None` if `bits` exceeds
    /// [`Self::MAX_BITS`] or there is no such range.
    pub fn new(bits: u32, index: u32) -> Option<Self> {
        (bits <= Self::MAX_BITS && index >> bits == 0)
            .then(|| Self { first: u64::from(index).unbounded_shl(u64::BITS - bits), bits })
    }

    /// Returns the range that contains `hash`, out of `2^bits` equal ranges. `bits` is limited to
    /// [`Self::MAX_BITS`].
    pub fn of(hash: u64, bits: u32) -> Self {
        let bits = bits.min(Self::MAX_BITS);
        Self { first: hash & !(u64::MAX >> bits), bits }
    }

    /// Returns the smallest range that contains both hashes.
    pub fn covering(a: u64, b: u64) -> Self {
        Self::of(a, (a ^ b).leading_zeros())
    }

    /// Returns the number of leading bits that the hashes of the range share.
    pub fn bits(self) -> u32 {
        self.bits
    }

    /// Returns the position of the range among the `2^bits` ranges of its size.
    pub fn index(self) -> u32 {
        self.first.unbounded_shr(u64::BITS - self.bits) as u32
    }

    /// Returns the lowest hash in the range.
    pub fn first(self) -> u64 {
        self.first
    }

    /// Returns the highest hash in the range.
    #[inline]
    pub fn last(self) -> u64 {
        self.first | (u64::MAX >> self.bits)
    }

    /// Returns whether `hash` is in the range.
    #[inline]
    pub fn contains(self, hash: u64) -> bool {
        (self.first..=self.last()).contains(&hash)
    }

    /// Returns whether all hashes of `other` are in the range.
    pub fn contains_range(self, other: Self) -> bool {
        self.bits <= other.bits && self.contains(other.first)
    }

    /// Returns whether the ranges have a hash in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains_range(other) || other.contains_range(self)
    }

    /// Divides the range into `2^bits` equal ranges, in ascending order. There are fewer ranges if
    /// they would exceed [`Self::MAX_BITS`].
    pub fn split(self, bits: u32) -> impl Iterator<Item = Self> + Clone {
        let added = bits.min(Self::MAX_BITS - self.bits);
        let (first, bits) = (self.index() << added, self.bits + added);
        (first..first + (1 << added)).filter_map(move |index| Self::new(bits, index))
    }
}

impl Default for HashRange {
    fn default() -> Self {
        Self::ALL
    }
}

/// Formats the range as its position and the number of ranges, counted from 1: `3 of 16`.
impl fmt::Display for HashRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.index() + 1, 1_u32 << self.bits)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn range_outside_the_limits_is_rejected() {
        assert_eq!(HashRange::new(0, 0), Some(HashRange::ALL));
        assert_eq!([(0, 1), (2, 4), (17, 0)].map(|(b, i)| HashRange::new(b, i)), [None; 3]);
        assert_eq!(HashRange::of(u64::MAX, 4).to_string(), "16 of 16");
    }

    proptest! {
        #[test]
        fn each_hash_is_in_exactly_one_part(hash: u64, bits in 0..20_u32, more in 0..6_u32) {
            let range = HashRange::of(hash, bits);
            let parts: Vec<_> = range.split(more).filter(|part| part.contains(hash)).collect();
            prop_assert_eq!(&parts, &[HashRange::of(hash, bits + more)]);
            prop_assert!(range.contains_range(parts[0]) && parts[0].overlaps(range));
            prop_assert_eq!(HashRange::covering(range.first(), range.last()), range);
            prop_assert_eq!(HashRange::new(range.bits(), range.index()), Some(range));
        }
    }
}
