//! Seeded random number helpers for the data and query generators.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// A deterministic random number generator.
#[derive(Debug)]
pub(crate) struct Random(StdRng);

impl Random {
    /// Creates a generator. `stream` selects one of several independent sequences for the same
    /// seed.
    pub(crate) fn new(seed: u64, stream: u64) -> Self {
        let mixed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ stream.rotate_left(40);
        Self(StdRng::seed_from_u64(mixed))
    }

    /// Returns a number in `[0, n)`.
    pub(crate) fn below(&mut self, n: usize) -> usize {
        self.0.random_range(0..n)
    }

    /// Returns an integer in `[from, to)`.
    pub(crate) fn between(&mut self, from: i64, to: i64) -> i64 {
        self.0.random_range(from..to)
    }

    /// Returns a float in `[from, to)`.
    pub(crate) fn float(&mut self, from: f64, to: f64) -> f64 {
        self.0.random_range(from..to)
    }

    /// Returns `true` with a probability of `percent` percent.
    pub(crate) fn percent(&mut self, percent: u32) -> bool {
        self.0.random_range(0..100) < percent
    }

    /// Returns a random element of a slice of references.
    pub(crate) fn pick<'a, T: ?Sized>(&mut self, all: &[&'a T]) -> &'a T {
        all[self.below(all.len())]
    }

    /// Returns a clone of a random element.
    pub(crate) fn choose<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    /// Returns an index into `weights`, with a probability proportional to its weight.
    pub(crate) fn weighted(&mut self, weights: &[u32]) -> usize {
        let mut left = self.0.random_range(0..weights.iter().sum::<u32>());
        for (i, weight) in weights.iter().enumerate() {
            if left < *weight {
                return i;
            }
            left -= weight;
        }
        weights.len() - 1
    }

    /// Shuffles the slice in place.
    pub(crate) fn shuffle<T>(&mut self, all: &mut [T]) {
        for i in (1..all.len()).rev() {
            let j = self.below(i + 1);
            all.swap(i, j);
        }
    }
}
