//! Counts a tenant's series by the leading bits of their hash. A read of a hash range uses the
//! counts to skip a partition that has no series in that range.

use varve_model::HashRange;

/// Number of leading hash bits that select a counter.
const BITS: u32 = 8;

/// The number of series in each of 256 equal hash ranges.
#[derive(Debug)]
pub(crate) struct HashCounts(Box<[u32; 1 << BITS]>);

impl Default for HashCounts {
    fn default() -> Self {
        Self(Box::new([0; 1 << BITS]))
    }
}

impl HashCounts {
    pub(crate) fn add(&mut self, hash: u64) {
        self.0[position(hash)] += 1;
    }

    pub(crate) fn remove(&mut self, hash: u64) {
        self.0[position(hash)] -= 1;
    }

    /// Returns the number of series in `range`. For a range that is narrower than a counter, the
    /// result is an upper bound.
    pub(crate) fn get(&self, range: HashRange) -> u64 {
        let counts = &self.0[position(range.first())..=position(range.last())];
        counts.iter().map(|count| u64::from(*count)).sum()
    }

    /// Returns the part of `total` that corresponds to the series outside `range`.
    pub(crate) fn part_outside(&self, range: HashRange, total: u64) -> u64 {
        let all = self.get(HashRange::ALL);
        total / all.max(1) * (all - self.get(range))
    }

    /// Returns a range that contains all series, or `None` if there are no series.
    pub(crate) fn covering(&self) -> Option<HashRange> {
        let hash = |position: usize| (position as u64) << (u64::BITS - BITS);
        let first = hash(self.0.iter().position(|count| *count > 0)?);
        let last = hash(self.0.iter().rposition(|count| *count > 0)?);
        Some(HashRange::covering(first, HashRange::of(last, BITS).last()))
    }
}

fn position(hash: u64) -> usize {
    (hash >> (u64::BITS - BITS)) as usize
}
