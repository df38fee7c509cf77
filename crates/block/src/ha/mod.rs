//! Deduplication of a series that several replicas of an HA pair scrape.
//!
//! Live writes, imports and federated queries share one rule: **a replica's sample is stored only
//! if it fills a gap in the stored samples.** See `docs/design/ha-pairs.md`.
//!
//! * [`fill_gaps`] applies the rule to a complete series. [`new_samples`] uses it for imports, and
//!   [`lost_samples`] for samples that return after a loss.
//! * [`HaDedup`] applies it to samples as they arrive, and rarely needs to read stored samples.
//! * [`ReplicaMerge`] applies it to the samples of several replicas in time order.
//!
//! All timestamps and durations are in milliseconds.

mod columns;
mod dedup;
mod gap;
mod gapless;
mod interval;
mod merge;
#[cfg(test)]
mod tests;

use varve_model::{Histogram, is_stale, stale_nan};

pub use columns::{Columns, lost_samples, new_samples};
pub use dedup::{HaDedup, MarkerWait, Source, StoredSamples};
pub use gap::{NEIGHBORS, continues_after, fill_gaps, fill_gaps_with_scrapes};
pub use merge::ReplicaMerge;

/// A float or histogram sample, reduced to the fields that deduplication uses.
#[derive(Clone, Copy, Debug)]
pub struct Point {
    /// The timestamp in milliseconds since the epoch.
    pub time: i64,
    /// The float value or the histogram's count. A stale marker of either type is the stale NaN.
    pub value: f64,
    /// The start timestamp in milliseconds since the epoch, or 0 if there is none.
    pub start: i64,
}

impl Point {
    /// Returns the point of a float sample.
    pub fn float(time: i64, value: f64) -> Self {
        Self { time, value, start: 0 }
    }

    /// Returns the point of a histogram sample.
    pub fn histogram(time: i64, histogram: &Histogram) -> Self {
        Self::float(time, if histogram.is_stale() { stale_nan() } else { histogram.count() })
    }

    /// Returns the point with the given start timestamp. 0 means none.
    #[must_use]
    pub fn with_start(self, start: i64) -> Self {
        Self { start, ..self }
    }

    /// Returns the length of the period that the value covers, if the sample specifies one.
    fn period(&self) -> Option<u32> {
        let is_known = self.start != 0 && self.start < self.time && !self.is_marker();
        is_known.then(|| distance(self.start, self.time))
    }

    /// Returns whether the value covers a period that begins at or after `time`.
    fn starts_after(&self, time: i64) -> bool {
        self.start >= time && self.period().is_some()
    }

    fn is_marker(&self) -> bool {
        is_stale(self.value)
    }
}

/// Returns `later - earlier`, limited to the range from 0 to `u32::MAX` (about 49 days).
fn distance(earlier: i64, later: i64) -> u32 {
    u32::try_from(later.saturating_sub(earlier).max(0)).unwrap_or(u32::MAX)
}
