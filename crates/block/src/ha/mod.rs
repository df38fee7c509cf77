//! Deduplication of a series that several replicas of an HA pair scrape.
//!
//! Live writes, imports and federated queries share one rule: **a replica's sample is stored only
//! if it fills a gap in the stored samples.** See `docs/decisions/0025-ha-samples-fill-gaps.md`.
//!
//! * [`fill_gaps`] applies the rule to a complete series, for imports.
//! * [`HaDedup`] applies it to samples as they arrive, and rarely needs to read stored samples.
//! * [`ReplicaMerge`] applies it to the samples of several replicas in time order.
//!
//! All timestamps and durations are in milliseconds.

mod dedup;
mod gap;
mod gapless;
mod interval;
mod merge;
#[cfg(test)]
mod tests;

use varve_model::{Histogram, is_stale, stale_nan};

pub use dedup::{HaDedup, MarkerWait, Source, StoredSamples};
pub use gap::{NEIGHBORS, fill_gaps};
pub use merge::ReplicaMerge;

/// A float or histogram sample, reduced to the fields that deduplication uses.
#[derive(Clone, Copy, Debug)]
pub struct Point {
    /// The timestamp in milliseconds since the epoch.
    pub time: i64,
    /// The float value or the histogram's count. A stale marker of either type is the stale NaN.
    pub value: f64,
}

impl Point {
    /// Returns the point of a float sample.
    pub fn float(time: i64, value: f64) -> Self {
        Self { time, value }
    }

    /// Returns the point of a histogram sample.
    pub fn histogram(time: i64, histogram: &Histogram) -> Self {
        Self { time, value: if histogram.is_stale() { stale_nan() } else { histogram.count() } }
    }

    fn is_marker(&self) -> bool {
        is_stale(self.value)
    }
}

/// Returns `later - earlier`, limited to the range from 0 to `u32::MAX` (about 49 days).
fn distance(earlier: i64, later: i64) -> u32 {
    u32::try_from(later.saturating_sub(earlier).max(0)).unwrap_or(u32::MAX)
}
