//! Derives the rollup windows of a classic series from the rollup of a native histogram.
//!
//! A rollup keeps the histograms around each layout change and each decrease of a count. A classic
//! series therefore exists during a whole run of omitted histograms or not at all, and its extremes
//! are kept samples. Changes and second moments cannot be derived, so these columns stay empty.

use std::ops::Range;

use varve_model::rollup::Windows;
use varve_model::{FloatSamples, HistogramSamples, ResetHint, TimeRange, nan_max, nan_min};

use crate::source::MAX_TAIL_MS;

/// Memory size of one derived window, in bytes.
pub(super) const WINDOW_BYTES: usize = 60;

/// The rollup of a native histogram.
pub(super) struct NativeRollup<'a> {
    pub(super) kept: &'a HistogramSamples,
    pub(super) windows: &'a Windows,
    /// Whether the query has ranges that start in the tail of a window.
    pub(super) has_tails: bool,
}

impl NativeRollup<'_> {
    /// Returns whether there are signs that the sum of observations may have decreased between
    /// omitted histograms.
    pub(super) fn may_hide_sum_decreases(&self) -> bool {
        let kept = &self.kept.values;
        !self.windows.histogram_sums.is_empty()
            && (kept
                .windows(2)
                .any(|h| h[1].sum < h[0].sum && h[1].decreased_since(&h[0]) == Some(false))
                || kept.iter().any(|h| {
                    h.reset_hint == ResetHint::Gauge
                        || h.custom_bounds.first().is_some_and(|bound| *bound < 0.0)
                }))
    }

    /// Returns the windows of a classic series, and whether their sample counts are exact. `kept`
    /// holds its kept samples, and `sums` holds the sums of its runs of omitted samples.
    pub(super) fn convert(&self, kept: &FloatSamples, sums: &FloatSamples) -> (Windows, bool) {
        let mut out = Windows { is_imported: self.windows.is_imported, ..Windows::default() };
        let mut is_exact = true;
        for (range, total) in self.windows.ranges.iter().zip(&self.windows.histograms) {
            let values = &kept.values[within(&kept.times, *range)];
            if values.is_empty() {
                continue;
            }
            let histograms = &self.kept.values[within(&self.kept.times, *range)];
            let kept_count = histograms.iter().filter(|h| !h.is_stale()).count();
            let omitted = i64::from(total.saturating_sub(kept_count as u32));
            // If the series exists in only some runs, divide the omitted samples by duration.
            let own_ms = self.duration_of_runs(&sums.times, *range);
            let all_ms = self.duration_of_runs(&self.windows.histogram_sums.times, *range);
            is_exact &= own_ms == 0 || own_ms == all_ms;
            is_exact &= !(self.has_tails && hides_dense_tail(&kept.times, &sums.times, *range));
            let count = values.len() as u32 + (omitted * own_ms / all_ms.max(1)) as u32;
            let sum: f64 = values.iter().chain(&sums.values[within(&sums.times, *range)]).sum();
            out.ranges.push(*range);
            out.floats.push(count);
            out.histograms.push(0);
            out.decreases.push(0);
            out.reset_corrections.push(0.0);
            out.min.push(nan_min(values));
            out.max.push(nan_max(values));
            out.sum.push(sum - f64::from(count) * out.base(out.len() - 1));
        }
        (out, is_exact)
    }

    /// Returns the total duration of the runs that end at `ends` within `range`, in milliseconds.
    fn duration_of_runs(&self, ends: &[i64], range: TimeRange) -> i64 {
        let duration = |end: &i64| {
            let earlier = &self.kept.times[..self.kept.times.partition_point(|t| t < end)];
            end - earlier.last().unwrap_or(&range.start)
        };
        ends[within(ends, range)].iter().map(duration).sum()
    }
}

/// Returns whether a series ends in the tail of `window` with only one kept sample after its last
/// run of omitted samples. The check for dense tails relies on two such samples.
fn hides_dense_tail(kept: &[i64], run_ends: &[i64], window: TimeRange) -> bool {
    run_ends[within(run_ends, window)].last().is_some_and(|end| {
        let later = &kept[within(kept, TimeRange::new(*end, window.end))];
        matches!(later, [only] if window.end - only < MAX_TAIL_MS)
    })
}

/// Returns the indexes of the sorted `times` that are in `range`.
fn within(times: &[i64], range: TimeRange) -> Range<usize> {
    times.partition_point(|t| *t <= range.start)..times.partition_point(|t| *t <= range.end)
}
