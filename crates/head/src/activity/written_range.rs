//! The hash range that a tenant currently writes to a head. After a split, the head still holds series
//! outside this range.

use varve_model::HashRange;

/// Number of recent writes that determine the range. It is very unlikely that 64 series are all in
/// one half of the range by chance.
const WRITES: usize = 64;

/// The hash prefixes of a sample of the recently written series.
#[derive(Debug)]
pub(crate) struct WrittenRange {
    prefixes: [u16; WRITES],
    count: usize,
}

impl Default for WrittenRange {
    fn default() -> Self {
        Self { prefixes: [0; WRITES], count: 0 }
    }
}

impl WrittenRange {
    pub(crate) fn record(&mut self, hash_prefix: u16) {
        self.prefixes[self.count % WRITES] = hash_prefix;
        self.count = self.count.wrapping_add(1);
    }

    /// Returns the number of recorded writes, which wraps around.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the smallest range that contains the recent writes. Returns all hashes while there are
    /// too few writes.
    pub(crate) fn get(&self) -> HashRange {
        if self.count < WRITES {
            return HashRange::ALL;
        }
        let hashes = self.prefixes.map(|prefix| u64::from(prefix) << (u64::BITS - u16::BITS));
        let (first, last) = hashes.iter().fold((u64::MAX, 0), |(a, b), h| (a.min(*h), b.max(*h)));
        HashRange::covering(first, last)
    }
}
