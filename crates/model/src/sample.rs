//! Sample columns and series.
//!
//! A series stores its floats and histograms in separate columns, so the common case is two plain
//! vectors. Timestamps in a column are strictly increasing, and no timestamp appears in both
//! columns.

use std::sync::Arc;

use crate::{Histogram, Labels};

/// The bit pattern of the NaN that marks a series as stale (Prometheus' `StaleNaN`).
pub const STALE_NAN_BITS: u64 = 0x7ff0_0000_0000_0002;

/// Returns the NaN that marks a series as stale.
pub fn stale_nan() -> f64 {
    f64::from_bits(STALE_NAN_BITS)
}

/// Returns whether `v` is the stale marker. Other NaNs are ordinary values.
pub fn is_stale(v: f64) -> bool {
    v.to_bits() == STALE_NAN_BITS
}

/// A column of float samples.
///
/// * `times` is strictly increasing.
/// * `values` has the same length as `times`.
/// * `starts` is empty if no sample has a start timestamp. Otherwise it has the same length as
///   `times`.
#[derive(Clone, Debug, Default)]
pub struct FloatSamples {
    /// Timestamps in milliseconds since the epoch.
    pub times: Vec<i64>,
    /// Sample values.
    pub values: Vec<f64>,
    /// Start timestamps in milliseconds since the epoch, with 0 for a sample that has none.
    pub starts: Vec<i64>,
}

/// A column of histogram samples, with the same invariants as [`FloatSamples`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistogramSamples {
    /// Timestamps in milliseconds since the epoch.
    pub times: Vec<i64>,
    /// Sample values.
    pub values: Vec<Arc<Histogram>>,
    /// Start timestamps in milliseconds since the epoch, with 0 for a sample that has none.
    pub starts: Vec<i64>,
}

/// Compares values bitwise, so identical NaNs are equal.
impl PartialEq for FloatSamples {
    fn eq(&self, other: &Self) -> bool {
        let bits = |v: &[f64]| v.iter().map(|v| v.to_bits()).collect::<Vec<_>>();
        self.times == other.times
            && self.starts == other.starts
            && bits(&self.values) == bits(&other.values)
    }
}

/// A series with its samples in some time range.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Series {
    /// The label set that identifies the series.
    pub labels: Labels,
    /// The float samples.
    pub floats: FloatSamples,
    /// The histogram samples.
    pub histograms: HistogramSamples,
}

impl FloatSamples {
    /// Returns the number of samples.
    pub fn len(&self) -> usize {
        self.times.len()
    }

    /// Returns whether the column has no samples.
    pub fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    /// Removes all samples and keeps the capacity.
    #[inline]
    pub fn clear(&mut self) {
        self.times.clear();
        self.values.clear();
        self.starts.clear();
    }

    /// Appends a sample. A `start` of 0 means no start timestamp.
    #[inline]
    pub fn push(&mut self, time: i64, value: f64, start: i64) {
        push_start(&mut self.starts, self.times.len(), start);
        self.times.push(time);
        self.values.push(value);
    }

    /// Returns the start timestamp of sample `i`, or 0 if it has none.
    pub fn start(&self, i: usize) -> i64 {
        self.starts.get(i).copied().unwrap_or(0)
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        8 * (self.times.capacity() + self.values.capacity() + self.starts.capacity())
    }
}

impl HistogramSamples {
    /// Returns the number of samples.
    pub fn len(&self) -> usize {
        self.times.len()
    }

    /// Returns whether the column has no samples.
    pub fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    /// Appends a sample. A `start` of 0 means no start timestamp.
    pub fn push(&mut self, time: i64, value: Arc<Histogram>, start: i64) {
        push_start(&mut self.starts, self.times.len(), start);
        self.times.push(time);
        self.values.push(value);
    }

    /// Returns the start timestamp of sample `i`, or 0 if it has none.
    pub fn start(&self, i: usize) -> i64 {
        self.starts.get(i).copied().unwrap_or(0)
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        self.values.iter().map(|h| h.memory() + 8).sum::<usize>()
            + 8 * (self.times.capacity() + self.starts.capacity())
    }
}

impl Series {
    /// Returns the total number of float and histogram samples.
    pub fn len(&self) -> usize {
        self.floats.len() + self.histograms.len()
    }

    /// Returns whether the series has no samples.
    pub fn is_empty(&self) -> bool {
        self.floats.is_empty() && self.histograms.is_empty()
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        self.labels.memory() + self.floats.memory() + self.histograms.memory()
    }
}

/// Appends a start timestamp. The vector stays empty until the first non-zero start timestamp.
#[inline]
fn push_start(starts: &mut Vec<i64>, len: usize, start: i64) {
    if start != 0 && starts.is_empty() {
        starts.resize(len, 0);
    }
    if start != 0 || !starts.is_empty() {
        starts.push(start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_timestamps_are_allocated_lazily() {
        let mut s = FloatSamples::default();
        s.push(1, 1.0, 0);
        assert!(s.starts.is_empty());
        s.push(2, 1.0, 7);
        s.push(3, 1.0, 0);
        assert_eq!(s.starts, [0, 7, 0]);
    }
}
