//! Running sums and means with Kahan compensation.

pub(crate) use varve_model::Sum;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// An accumulator that consumes one number at a time.
pub(crate) trait Accumulator: Serialize + DeserializeOwned + Copy + Send + Sync {
    /// Creates an accumulator from its first number.
    fn new(first: f64) -> Self;
    /// Adds a number.
    fn add(&mut self, v: f64);
    /// Adds the numbers of another accumulator. No sum of finite numbers may overflow.
    fn merge(&mut self, other: Self);
    /// Returns the accumulated result.
    fn value(self) -> f64;
}

impl Accumulator for Sum {
    fn new(first: f64) -> Self {
        Self::new(first)
    }

    #[inline]
    fn add(&mut self, v: f64) {
        self.add(v);
    }

    fn merge(&mut self, other: Self) {
        self.add(other.sum);
        self.c += other.c;
    }

    fn value(self) -> f64 {
        self.value()
    }
}

/// A running mean. It uses a sum and a count until the sum overflows, and then switches to an
/// incremental mean.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Mean {
    sum: Sum,
    count: f64,
    incremental: bool,
}

impl Accumulator for Mean {
    fn new(first: f64) -> Self {
        Self { sum: Sum::new(first), count: 1.0, incremental: false }
    }

    fn add(&mut self, v: f64) {
        self.count += 1.0;
        let n = self.count;
        if !self.incremental {
            let mut next = self.sum;
            next.add(v);
            if !next.sum.is_infinite() {
                self.sum = next;
                return;
            }
            self.incremental = true;
            self.sum = Sum { sum: self.sum.sum / (n - 1.0), c: self.sum.c / (n - 1.0) };
        }
        let q = (n - 1.0) / n;
        self.sum = Sum { sum: q * self.sum.sum, c: q * self.sum.c };
        self.sum.add(v / n);
    }

    fn merge(&mut self, other: Self) {
        // Without an overflow, a mean is incremental only if it is infinite or NaN. It can then be
        // treated as a sum.
        self.sum.merge(other.sum);
        self.count += other.count;
    }

    fn value(self) -> f64 {
        match self.incremental {
            true => self.sum.sum + self.sum.c,
            false => self.sum.sum / self.count + self.sum.c / self.count,
        }
    }
}

/// Computes `N` Kahan-compensated sums in one pass, one for each array position in `rows`. The
/// results are bit-for-bit identical to using `Sum::add`.
#[inline(always)]
pub(crate) fn sums<const N: usize>(rows: impl Iterator<Item = [f64; N]> + Clone) -> [Sum; N] {
    let (mut sums, mut errors) = ([0.0; N], [0.0_f64; N]);
    // Knuth's two-sum algorithm computes the rounding error without a branch. The error is invalid
    // after an overflow, so such a sum is recomputed below.
    for row in rows.clone() {
        for i in 0..N {
            let next = sums[i] + row[i];
            let added = next - sums[i];
            errors[i] += (sums[i] - (next - added)) + (row[i] - added);
            sums[i] = next;
        }
    }
    std::array::from_fn(|i| match errors[i].is_finite() {
        true => Sum { sum: sums[i], c: errors[i] },
        false => rows.clone().map(|row| row[i]).collect(),
    })
}
