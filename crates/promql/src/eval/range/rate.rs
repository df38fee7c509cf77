//! The `rate`, `increase`, `delta`, `irate` and `idelta` functions.
//!
//! Follows `extrapolatedRate` and `instantValue` in Prometheus' promql/functions.go. The order of
//! operations is the same, so that results are bit-for-bit identical.

use super::super::histogram::range as histograms;
use super::{Output, RangeSeries, Scope, Window};
use crate::annotations::Annotation;
use crate::eval::context::Context;
use crate::eval::cursor::Cursor;
use crate::plan::RangeFn;
use varve_model::Error;
use varve_model::rollup::Windows;

/// Number of consecutive samples that are checked for a decrease in one pass. Most runs of this
/// length contain no counter reset and are skipped after that check.
const RESET_SCAN_LEN: usize = 128;

/// The properties that distinguish `rate`, `increase` and `delta`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    /// Whether the function corrects for counter resets.
    pub(crate) counter: bool,
    /// Whether the result is divided by the length of the range.
    pub(crate) per_second: bool,
}

impl Kind {
    /// Returns whether `func` is `rate`, `increase` or `delta`.
    pub(super) fn extrapolates(func: RangeFn) -> bool {
        matches!(func, RangeFn::Rate | RangeFn::Increase | RangeFn::Delta)
    }

    /// Returns the properties of `func`, which must be `rate`, `increase` or `delta`.
    pub(super) fn of(func: RangeFn) -> Self {
        Self { counter: func != RangeFn::Delta, per_second: func == RangeFn::Rate }
    }
}

/// A reset of a float counter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reset {
    /// Index of the first sample after the reset.
    pub(super) at: usize,
    /// The counter value before the reset, which is added to the increase.
    pub(super) correction: f64,
}

/// The counter resets of a float series, computed once for all windows.
#[derive(Debug, Default)]
pub(crate) struct Resets {
    /// The resets, in time order.
    pub(super) all: Vec<Reset>,
    /// Indexes of the samples whose start timestamp changed to a time before the previous sample.
    /// Such an overlap is reported as an annotation.
    overlaps: Vec<usize>,
    /// Whether start timestamps are used.
    pub(crate) starts: bool,
}

impl Resets {
    /// Finds the resets of a series. The result is empty unless `func` is `rate` or `increase`.
    pub(crate) fn of(ctx: &Context<'_>, func: RangeFn, s: &RangeSeries) -> Self {
        let starts = ctx.options.start_timestamps;
        let mut resets = Self { starts, ..Self::default() };
        if !matches!(func, RangeFn::Rate | RangeFn::Increase) {
            return resets;
        }
        let f = &s.floats;
        let starts = starts && !f.starts.is_empty();
        let runs = (1..f.len())
            .step_by(RESET_SCAN_LEN)
            .map(|first| first..f.len().min(first + RESET_SCAN_LEN));
        for i in
            runs.filter(|run| starts || has_decrease(&f.values[run.start - 1..run.end])).flatten()
        {
            let (before, now) = (f.times[i - 1], f.times[i]);
            let down = f.values[i] < f.values[i - 1];
            if down || starts && is_start_reset(f.starts[i - 1], before, f.starts[i], now) {
                resets.all.push(Reset { at: i, correction: f.values[i - 1] });
            }
            if starts && overlaps(f.starts[i - 1], before, f.starts[i]) {
                resets.overlaps.push(i);
            }
        }
        if let Some(windows) = &s.windows {
            resets.add_hidden_resets(windows, &f.times, s.splits.is_approximate());
        }
        resets
    }

    /// Adds the counter resets among the samples that rollups omitted. These resets cannot be
    /// detected from the remaining samples, so each rollup window stores their total correction.
    ///
    /// If `is_split` is set, a range can cover part of a window. The correction is then spread
    /// evenly over the time between the window's samples.
    fn add_hidden_resets(&mut self, windows: &Windows, times: &[i64], is_split: bool) {
        let (seen, mut cursor) = (self.all.len(), Cursor::default());
        for (range, correction) in
            windows.ranges.iter().zip(&windows.reset_corrections).filter(|w| *w.1 != 0.0)
        {
            let second = cursor.up_to(times, range.start) + 1;
            if !is_split {
                // Any range that contains the window also contains its first two samples.
                self.all.push(Reset { at: second, correction: *correction });
                continue;
            }
            let end = cursor.up_to(times, range.end);
            self.all.extend((second..end).map(|at| {
                let share = (times[at] - times[at - 1]) as f64
                    / (times[end - 1] - times[second - 1]) as f64;
                Reset { at, correction: correction * share }
            }));
        }
        if self.all.len() > seen {
            self.all.sort_by_key(|reset| reset.at);
        }
    }

    /// Returns the amount to add to the increase for each reset whose sample index is in
    /// `from..to`.
    pub(super) fn correction(&self, from: usize, to: usize) -> impl Iterator<Item = f64> {
        let first = self.all.partition_point(|reset| reset.at < from);
        self.all[first..]
            .iter()
            .take_while(move |reset| reset.at < to)
            .map(|reset| reset.correction)
    }

    /// Returns whether any sample in `from..to` has a start timestamp earlier than the previous
    /// sample.
    fn overlap(&self, from: usize, to: usize) -> bool {
        let next = self.overlaps.partition_point(|at| *at < from);
        self.overlaps.get(next).is_some_and(|at| *at < to)
    }
}

/// Returns whether any value is less than the previous value. For speed, the loop has no early
/// exit.
fn has_decrease(values: &[f64]) -> bool {
    values.iter().zip(&values[1..]).fold(false, |any, (before, now)| any | (now < before))
}

/// Returns whether the start timestamps of two consecutive samples indicate a counter reset.
pub(crate) fn is_start_reset(prev_start: i64, prev: i64, start: i64, now: i64) -> bool {
    if prev_start == start || start == 0 || start >= now || start < prev {
        return false;
    }
    if start > prev {
        return true;
    }
    // The start timestamp equals the previous sample's timestamp. This indicates a reset for a
    // series with delta temporality, but not for a cumulative series with an unknown start.
    prev_start <= prev && prev_start != 0 && prev_start != prev
}

/// Returns whether a sample's start timestamp `start` overlaps the previous sample. This is the
/// case if `start` is known, differs from the previous start timestamp `prev_start`, and is before
/// the previous sample's time `prev`.
pub(crate) fn overlaps(prev_start: i64, prev: i64, start: i64) -> bool {
    start != 0 && start < prev && start != prev_start
}

/// Evaluates `rate`, `increase` or `delta` over a range without the `anchored` or `smoothed`
/// modifier.
pub(crate) fn extrapolated(
    scope: &Scope<'_>,
    window: &Window<'_>,
    resets: &Resets,
    kind: Kind,
) -> Result<Output, Error> {
    let (f, h) = (&window.floats, &window.histograms);
    if !f.is_empty() && !h.is_empty() {
        scope.annotate(Annotation::mixed_floats_histograms(scope.metric(), scope.span));
        return Ok(Output::Empty);
    }
    if !h.is_empty() {
        return Ok(histograms::extrapolated(scope, window, resets.starts, kind));
    }
    let n = f.len();
    let mut result = f.values[n - 1] - f.values[0];
    if kind.counter {
        let (from, to) = (f.first + 1, f.first + n);
        if resets.overlap(from, to) {
            scope.annotate(Annotation::start_time_overlap(scope.metric(), scope.span));
        }
        resets.correction(from, to).for_each(|correction| result += correction);
    }
    let start = if resets.starts { f.start(0) } else { 0 };
    let range = (window.start, window.end);
    let edges = Edges::of(range, f.times, window.omitted.floats, start);
    if kind.counter && edges.starts_inside() {
        result += f.values[0];
    }
    Ok(match edges.factor(scope.range_seconds, kind, zero(f.values[0], result)) {
        Some(factor) => Output::Float(result * factor),
        None => Output::Empty,
    })
}

/// Returns `first / increase`, which determines how long before the first sample the counter would
/// have been zero. Returns `None` if `first` is negative or `increase` is not positive.
#[inline(always)]
pub(super) fn zero(first: f64, increase: f64) -> Option<f64> {
    (increase > 0.0 && first >= 0.0).then_some(first / increase)
}

/// The times of the first and last sample in a range, and the other inputs for extrapolating
/// `rate`, `increase` or `delta` to the whole range.
pub(crate) struct Edges {
    /// Exclusive start and inclusive end of the range.
    range: (i64, i64),
    /// Time of the first sample.
    first: i64,
    /// Time of the last sample.
    last: i64,
    samples: usize,
    /// Start timestamp of the first sample, or 0 if it is unknown or start timestamps are disabled.
    start: i64,
}

impl Edges {
    /// Creates the edges from the sample `times` in `range`. `times` must not be empty. `omitted`
    /// is the number of additional samples that rollups omitted.
    pub(crate) fn of(range: (i64, i64), times: &[i64], omitted: usize, start: i64) -> Self {
        let (first, last, samples) = (times[0], times[times.len() - 1], times.len() + omitted);
        Self { range, first, last, samples, start }
    }

    /// Returns whether the counter started within the range.
    pub(crate) fn starts_inside(&self) -> bool {
        self.start != 0 && self.start > self.range.0 && self.start < self.first
    }

    /// Returns the factor that extrapolates the increase between the first and last sample to the
    /// whole range, or `None` if there are too few samples.
    ///
    /// `zero` is the ratio of the first value to the increase. This ratio is used to avoid
    /// extrapolating a counter below zero.
    pub(crate) fn factor(&self, range_seconds: f64, kind: Kind, zero: Option<f64>) -> Option<f64> {
        let (before, after) = (self.first - self.range.0, self.range.1 - self.last);
        let (sampled, gaps) = (self.last - self.first, self.samples - 1);
        let extrapolation =
            Extrapolation::of_millis(before as f64, sampled as f64, after as f64, gaps as f64);
        if kind.counter && self.starts_inside() {
            let sampled = (self.last - self.start) as f64 / 1000.0;
            return Some(Extrapolation { to_start: 0.0, sampled, ..extrapolation }.factor(
                range_seconds,
                kind,
                None,
            ));
        }
        (gaps > 0).then(|| extrapolation.factor(range_seconds, kind, zero))
    }
}

/// The durations needed to extrapolate samples to the boundaries of their range, in seconds.
#[derive(Clone, Copy)]
pub(super) struct Extrapolation {
    /// Time from the start of the range to the first sample.
    to_start: f64,
    /// Time from the first sample to the last sample.
    sampled: f64,
    /// Time from the last sample to the end of the range.
    to_end: f64,
    /// Average interval between samples.
    average: f64,
}

impl Extrapolation {
    /// Creates an `Extrapolation` from durations in milliseconds. `gaps` is the number of intervals
    /// between the samples.
    #[inline(always)]
    pub(super) fn of_millis(to_start: f64, sampled: f64, to_end: f64, gaps: f64) -> Self {
        let (to_start, sampled, to_end) = (to_start / 1000.0, sampled / 1000.0, to_end / 1000.0);
        Self { to_start, sampled, to_end, average: if gaps > 0.0 { sampled / gaps } else { 0.0 } }
    }

    /// Returns the extrapolation factor described at [`Edges::factor`]. The conditionals only
    /// select between values, so that the compiler can vectorize this function.
    #[inline(always)]
    pub(super) fn factor(self, range_seconds: f64, kind: Kind, zero: Option<f64>) -> f64 {
        let Self { sampled, average, .. } = self;
        let bounded = |gap: f64| if gap >= average * 1.1 { average / 2.0 } else { gap };
        let (to_start, to_end) = (bounded(self.to_start), bounded(self.to_end));
        let to_zero = zero.filter(|_| kind.counter).map_or(to_start, |zero| sampled * zero);
        let to_start = if to_zero < to_start { to_zero } else { to_start };
        let factor = if sampled == 0.0 { 1.0 } else { (sampled + to_start + to_end) / sampled };
        if kind.per_second { factor / range_seconds } else { factor }
    }
}

/// Evaluates `irate` or `idelta`, which only use the last two samples.
pub(crate) fn instant(scope: &Scope<'_>, window: &Window<'_>, rate: bool) -> Result<Output, Error> {
    let (f, h) = (&window.floats, &window.histograms);
    if f.len() + h.len() < 2 {
        return Ok(Output::Empty);
    }
    // Determine the sample types of the last two samples, newest first.
    let mut fi = f.len();
    let mut hi = h.len();
    let mut newest = || {
        let float = fi.checked_sub(1).map(|i| f.times[i]);
        let histogram = hi.checked_sub(1).map(|i| h.times[i]);
        let is_float = float > histogram;
        *if is_float { &mut fi } else { &mut hi } -= 1;
        is_float
    };
    let (last, before) = (newest(), newest());
    if last != before {
        scope.annotate(Annotation::mixed_floats_histograms(scope.metric(), scope.span));
        return Ok(Output::Empty);
    }
    let starts = rate && scope.ctx.options.start_timestamps;
    if !last {
        return Ok(histograms::instant(scope, window, rate, starts));
    }
    let (a, b) = (f.len() - 2, f.len() - 1);
    let interval = f.times[b] - f.times[a];
    if interval == 0 {
        return Ok(Output::Empty);
    }
    let mut result = f.values[b];
    let reset = rate
        && (f.values[b] < f.values[a]
            || starts && is_start_reset(f.start(a), f.times[a], f.start(b), f.times[b]));
    if !reset {
        result = f.values[b] - f.values[a];
    }
    if rate {
        result /= interval as f64 / 1000.0;
    }
    Ok(Output::Float(result))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_timestamps_detect_counter_resets() {
        // Each case has the previous start timestamp and sample time, the current start timestamp
        // and sample time, and whether that is a reset.
        let cases = [
            ((0, 10, 0, 20), false),
            ((5, 10, 5, 20), false),
            ((0, 10, 15, 20), true),
            ((0, 10, 20, 20), false),
            ((0, 10, 25, 20), false),
            ((5, 10, 8, 20), false),
            ((5, 10, 10, 20), true),
            ((0, 10, 10, 20), false),
            ((10, 10, 10, 20), false),
            ((12, 10, 10, 20), false),
        ];
        for ((prev_start, prev, start, now), reset) in cases {
            assert_eq!(is_start_reset(prev_start, prev, start, now), reset, "{start} {prev}");
        }
        assert!(overlaps(0, 10, 5));
        assert!(!overlaps(5, 10, 5));
        assert!(!overlaps(0, 10, 10));
    }
}
