//! Ranges that start shortly before the end of a rollup window, as Grafana's `$__rate_interval` does.
//!
//! The part of the window that is inside such a range is its *tail*. A window keeps its last two
//! samples. If a tail has at most one kept sample, it therefore has no omitted sample, and the rollup
//! gives the exact result. A tail with more kept samples is *dense*, and needs raw samples.

use varve_model::rollup::Resolution;
use varve_model::{TimeRange, TimeRanges};

use super::{Ranges, Rollups};

/// Maximum length of a tail, in milliseconds. Longer tails are dense at common scrape intervals.
pub(crate) const MAX_TAIL_MS: i64 = 60_000;

impl Ranges {
    /// Returns the length of the tail, if each range is a tail followed by whole windows.
    pub(crate) fn tail_length(&self, resolution: Resolution) -> Option<i64> {
        let tail = self.length.checked_rem(resolution.ms())?;
        let rest = Self { length: self.length - tail, ..*self };
        ((1..=MAX_TAIL_MS).contains(&tail) && rest.length > 0 && rest.is_aligned(resolution))
            .then_some(tail)
    }

    /// Returns whether the ranges start with a tail at any resolution.
    pub(crate) fn has_tails(&self) -> bool {
        // The tail of an hour is also the tail of its last five minutes.
        self.tail_length(Resolution::FiveMinutes).is_some()
    }
}

impl Rollups {
    /// Returns whether any range starts with a tail.
    pub fn has_tails(&self) -> bool {
        self.ranges.iter().any(Ranges::has_tails)
    }

    /// Returns the requirements for a source that checks the [tails](Self::tails) of each series.
    ///
    /// Such a source must return raw samples for each window with a [dense tail](dense_tails). It
    /// must return the kept samples of the other windows, even if `needs` does not request them.
    #[must_use]
    pub fn with_checked_tails(&self, resolution: Resolution) -> Self {
        let others = self.ranges.iter().filter(|ranges| ranges.tail_length(resolution).is_none());
        Self { ranges: others.copied().collect(), ..*self }
    }

    /// Returns the tails in `times`, which must consist of whole windows of `resolution`.
    pub fn tails(&self, resolution: Resolution, times: &TimeRanges) -> TimeRanges {
        let mut tails = Vec::new();
        for ranges in &self.ranges {
            let Some(length) = ranges.tail_length(resolution) else { continue };
            for time in times.as_slice() {
                let windows = ranges.split_windows(ranges.length, resolution, *time);
                tails.extend(windows.map(|window| TimeRange::new(window.end - length, window.end)));
            }
        }
        tails.into_iter().collect()
    }
}

/// Returns the `tails` that may contain omitted samples. `kept` holds the sorted timestamps of the
/// kept floats, histograms and stale markers of one series.
pub fn dense_tails(tails: &TimeRanges, kept: &[i64]) -> impl Iterator<Item = TimeRange> {
    let (first, last) = (kept.first().copied(), kept.last().copied());
    let (tails, mut next) = (tails.as_slice(), 0);
    let later = &tails[tails.partition_point(|tail| Some(tail.end) < first)..];
    later.iter().copied().take_while(move |tail| Some(tail.start) < last).filter(move |tail| {
        next += kept[next..].iter().take_while(|time| **time <= tail.start).count();
        kept.get(next + 1).is_some_and(|second| *second <= tail.end)
    })
}
