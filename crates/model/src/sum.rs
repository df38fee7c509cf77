//! Compensated floating-point summation.

use serde::{Deserialize, Serialize};

/// A running sum using Kahan summation with Neumaier's improvement.
///
/// It follows Prometheus' `util/kahansum`, so the results are bit-identical.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Sum {
    /// The uncompensated sum.
    pub sum: f64,
    /// The compensation term, which accumulates the rounding error.
    pub c: f64,
}

impl Sum {
    /// Creates a sum with an initial value.
    pub fn new(first: f64) -> Self {
        Self { sum: first, c: 0.0 }
    }

    /// Adds a number.
    #[inline]
    pub fn add(&mut self, inc: f64) {
        let t = self.sum + inc;
        if t.is_infinite() {
            self.c = 0.0;
        } else if self.sum.abs() >= inc.abs() {
            self.c += (self.sum - t) + inc;
        } else {
            self.c += (inc - t) + self.sum;
        }
        self.sum = t;
    }

    /// Returns the compensated sum.
    #[inline]
    pub fn value(self) -> f64 {
        self.sum + self.c
    }
}

impl FromIterator<f64> for Sum {
    fn from_iter<I: IntoIterator<Item = f64>>(numbers: I) -> Self {
        let mut sum = Self::default();
        numbers.into_iter().for_each(|v| sum.add(v));
        sum
    }
}
