//! Rollups: downsampled data that replaces the raw samples of a series after they expire.
//!
//! Time is divided into windows (w − r, w] of a [`Resolution`] r. For each window, a [`Rollup`]
//! stores *kept samples* and one row of aggregate *columns* ([`Windows`]). PromQL functions over
//! whole windows return the same results from a rollup as from raw samples.
//!
//! **Kept samples** are raw samples that preserve the events that the columns cannot represent. A
//! window keeps:
//!
//! * Its first sample and its last two samples.
//! * The samples before and after each counter reset.
//! * The samples before and after each change of sample kind, bucket layout, gauge flag or start
//!   timestamp, and each change between NaN and a number.
//! * Each stale marker, and the samples before and after it.
//! * All samples, if two consecutive samples are more than five minutes apart.
//!
//! The kept samples therefore show when the series existed: samples are omitted only while the
//! series continues without interruption.
//!
//! The omitted samples between two kept samples normally never decrease. The exception is a window
//! with more decreases than a counter would have. Its decreases are recorded in the `decreases` and
//! `reset_corrections` columns instead.
//!
//! **Columns** hold the counts, sums and extremes of all samples in the window except stale
//! markers. Native histograms contribute only to the counts and changes. Each run of omitted
//! histograms is summed, and the sum is stored at the timestamp of the run's last histogram.
//! Functions that add histograms treat the sum as one more sample.
//!
//! Each window depends only on its own samples, so the result is the same however many windows are
//! computed at once. One-hour rollups are built from raw samples, not from five-minute rollups.
//! Five-minute windows have no second moments (sums of squares and products), and sums of sums
//! would round differently.

mod combine;
pub mod ha;
mod imported;
mod join;
mod overlay;
mod resolution;
mod summarize;
mod totals;

use serde::{Deserialize, Serialize};

pub use imported::ImportedRollup;
pub use overlay::Copies;
pub use resolution::{Resolution, Resolutions};

use crate::{FloatSamples, HistogramSamples, TimeRange};

/// The rollup of one series, made of whole windows of one resolution.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rollup {
    /// The kept float samples.
    pub floats: FloatSamples,
    /// The kept histogram samples.
    pub histograms: HistogramSamples,
    /// The aggregate columns.
    pub windows: Windows,
}

/// Aggregate columns with one row per non-empty window.
///
/// Each column has the same length as `ranges`, or is empty if it was not computed or not read.
#[derive(Clone, Debug, Default)]
pub struct Windows {
    /// The time range of each window. The ranges are sorted and do not overlap.
    pub ranges: Vec<TimeRange>,
    /// Number of float samples, including NaNs.
    pub floats: Vec<u32>,
    /// Number of native histogram samples.
    pub histograms: Vec<u32>,
    /// Number of value changes between consecutive samples, as counted by PromQL's `changes`.
    pub changes: Vec<u32>,
    /// Number of times that the float value decreased, excluding the decreases visible in the kept
    /// samples. It is 0 in most windows. Stored in the `falls` column.
    pub decreases: Vec<u32>,
    /// The amount that `rate` adds to correct for counter resets, excluding the resets visible in
    /// the kept samples. Each decrease contributes the value before it. Stored in the `lost`
    /// column.
    pub reset_corrections: Vec<f64>,
    /// The minimum float, or NaN if the window has no non-NaN float.
    pub min: Vec<f64>,
    /// The maximum float, or NaN if the window has no non-NaN float.
    pub max: Vec<f64>,
    /// The sum of the float values v relative to the window's base: Σ(v − [base](Self::base)).
    pub sum: Vec<f64>,
    /// The sum of squares of the float values v relative to the window's base: Σ(v −
    /// [base](Self::base))². Only one-hour rollups store this column.
    pub squares: Vec<f64>,
    /// The sum of the ages of the float samples. The age of a sample is the time from the sample to
    /// the end of the window, in milliseconds. Only one-hour rollups store this column.
    pub ages: Vec<f64>,
    /// The sum of the squared ages of the float samples. Only one-hour rollups store this column.
    pub age_squares: Vec<f64>,
    /// The sum of each float sample's age a times its value v relative to the window's base: Σa(v −
    /// [base](Self::base)). Only one-hour rollups store this column.
    pub products: Vec<f64>,
    /// The sum of each run of omitted histograms, at the timestamp of the run's last sample.
    ///
    /// Present in both resolutions. The sums have float counts, no start timestamps, and no reset
    /// hints other than the gauge hint.
    pub histogram_sums: HistogramSamples,
    /// Whether some windows were imported from Thanos' downsampled blocks. Their kept samples are
    /// estimates, so every result is approximate.
    pub is_imported: bool,
}

/// The parts of a rollup that a reader requests. Window ranges and sample counts are always
/// returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct RollupNeeds {
    /// Requests the kept samples.
    pub samples: bool,
    /// Requests [`Windows::changes`].
    pub changes: bool,
    /// Requests [`Windows::decreases`] and [`Windows::reset_corrections`].
    pub decreases: bool,
    /// Requests [`Windows::min`].
    pub min: bool,
    /// Requests [`Windows::max`].
    pub max: bool,
    /// Requests [`Windows::min`], [`Windows::sum`], the kept histograms and [`Windows::histogram_sums`].
    pub sum: bool,
    /// Requests [`Windows::squares`].
    pub squares: bool,
    /// Requests [`Windows::ages`], [`Windows::age_squares`] and [`Windows::products`].
    pub products: bool,
}

impl Rollup {
    /// Returns whether the rollup has no windows and no kept samples.
    pub fn is_empty(&self) -> bool {
        // A window that contains only a stale marker has a kept sample but no row.
        self.windows.is_empty() && self.floats.is_empty() && self.histograms.is_empty()
    }
}

impl Windows {
    /// Returns the number of windows.
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Returns whether there are no windows.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns whether all columns requested by `needs` are present.
    pub fn has(&self, needs: RollupNeeds) -> bool {
        let has = |needed: bool, length: usize| !needed || length == self.len();
        has(needs.changes, self.changes.len())
            && has(needs.decreases, self.decreases.len().min(self.reset_corrections.len()))
            && has(needs.min || needs.sum, self.min.len())
            && has(needs.max, self.max.len())
            && has(needs.sum, self.sum.len())
            && has(needs.squares, self.squares.len())
            && has(needs.products, self.products.len())
    }

    /// Returns the window that contains `time`, if any.
    pub fn containing(&self, time: i64) -> Option<TimeRange> {
        let next = self.ranges.partition_point(|range| range.end < time);
        self.ranges.get(next).copied().filter(|range| range.contains(time))
    }

    /// Returns the coarsest resolution among the windows.
    pub fn resolution(&self) -> Resolution {
        let longest = self.ranges.iter().map(|range| range.end - range.start).max();
        longest.and_then(Resolution::from_ms).unwrap_or_default()
    }

    /// Returns the base value that is subtracted from the floats in a window's sums, to keep them
    /// small and exact. The base is the window's minimum if that is finite, and 0 otherwise.
    pub fn base(&self, window: usize) -> f64 {
        base(self.min.get(window).copied().unwrap_or(0.0))
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        let counts = [&self.floats, &self.histograms, &self.changes, &self.decreases];
        let numbers = self.numbers();
        16 * self.ranges.capacity()
            + 4 * counts.iter().map(|c| c.capacity()).sum::<usize>()
            + 8 * numbers.iter().map(|c| c.capacity()).sum::<usize>()
            + self.histogram_sums.memory()
    }

    /// Returns all `f64` columns.
    fn numbers(&self) -> [&Vec<f64>; 8] {
        let Self { reset_corrections, min, max, sum, squares, ages, age_squares, products, .. } =
            self;
        [reset_corrections, min, max, sum, squares, ages, age_squares, products]
    }
}

fn base(min: f64) -> f64 {
    if min.is_finite() { min } else { 0.0 }
}

/// Compares floats bitwise, so identical NaNs are equal.
impl PartialEq for Windows {
    fn eq(&self, other: &Self) -> bool {
        let bits =
            |w: &Self| w.numbers().map(|c| c.iter().map(|v| v.to_bits()).collect::<Vec<_>>());
        self.ranges == other.ranges
            && (&self.floats, &self.histograms) == (&other.floats, &other.histograms)
            && (&self.changes, &self.decreases) == (&other.changes, &other.decreases)
            && self.histogram_sums == other.histogram_sums
            && bits(self) == bits(other)
    }
}

impl RollupNeeds {
    /// A request for the kept samples and every aggregate column.
    pub const ALL: Self = Self {
        samples: true,
        changes: true,
        decreases: true,
        min: true,
        max: true,
        sum: true,
        squares: true,
        products: true,
    };

    /// Returns the parts requested by either `self` or `other`.
    pub fn union(self, other: Self) -> Self {
        Self {
            samples: self.samples || other.samples,
            changes: self.changes || other.changes,
            decreases: self.decreases || other.decreases,
            min: self.min || other.min,
            max: self.max || other.max,
            sum: self.sum || other.sum,
            squares: self.squares || other.squares,
            products: self.products || other.products,
        }
    }
}

#[cfg(test)]
mod tests;
