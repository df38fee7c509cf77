//! rate, increase, delta, irate, idelta.
//!
//! Source: Prometheus, promql/functions.go `extrapolatedRate` and
//! `instantValue`; the order of operations is kept, so that results agree to
//! the last bit.

use super::super::histogram::range as histograms;
use super::{Output, RangeSeries, Scope, Window};
use crate::annotations::Annotation;
use crate::eval::context::Context;
use crate::eval::cursor::Cursor;
use crate::plan::RangeFn;
use varve_model::Error;
use varve_model::rollup::Windows;

/// Samples that are looked through at once for a reset, of which most have none.
const RUN: usize = 128;

/// Which of the functions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    /// Whether resets count.
    pub(crate) counter: bool,
    /// Whether the result is divided by the length of the range.
    pub(crate) per_second: bool,
}

impl Kind {
    /// What one of the three functions is.
    pub(super) fn of(func: RangeFn) -> Self {
        Self { counter: func != RangeFn::Delta, per_second: func == RangeFn::Rate }
    }
}

/// A reset of a counter of floats.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reset {
    /// Index of the sample before which it was.
    pub(super) at: usize,
    /// What the counter lost in it.
    pub(super) lost: f64,
}

/// The resets of a series of floats, found once for all windows.
#[derive(Debug, Default)]
pub(crate) struct Resets {
    /// In order of time.
    pub(super) all: Vec<Reset>,
    /// Indices of samples whose start timestamp lies before the sample before them.
    overlaps: Vec<usize>,
    /// Whether start timestamps count.
    pub(crate) starts: bool,
}

impl Resets {
    /// The resets of a series, when the function asks for them.
    pub(crate) fn of(ctx: &Context<'_>, func: RangeFn, s: &RangeSeries) -> Self {
        let starts = ctx.options.start_timestamps;
        let mut resets = Self { starts, ..Self::default() };
        if !matches!(func, RangeFn::Rate | RangeFn::Increase) {
            return resets;
        }
        let f = &s.floats;
        let starts = starts && !f.starts.is_empty();
        let runs = (1..f.len()).step_by(RUN).map(|first| first..f.len().min(first + RUN));
        for i in runs.filter(|run| starts || falls(&f.values[run.start - 1..run.end])).flatten() {
            let (before, now) = (f.times[i - 1], f.times[i]);
            let down = f.values[i] < f.values[i - 1];
            if down || starts && is_start_reset(f.starts[i - 1], before, f.starts[i], now) {
                resets.all.push(Reset { at: i, lost: f.values[i - 1] });
            }
            if starts && overlaps(f.starts[i - 1], before, f.starts[i]) {
                resets.overlaps.push(i);
            }
        }
        if let Some(windows) = &s.windows {
            resets.add_unseen(windows, &f.times);
        }
        resets
    }

    /// Adds what windows of rollups lost in falls that kept samples do not show.
    fn add_unseen(&mut self, windows: &Windows, times: &[i64]) {
        let (seen, mut first) = (self.all.len(), Cursor::default());
        for (range, lost) in windows.ranges.iter().zip(&windows.lost).filter(|w| *w.1 != 0.0) {
            // The first two samples of a window are in every range that it is in.
            let at = first.up_to(times, range.start) + 1;
            self.all.push(Reset { at, lost: *lost });
        }
        if self.all.len() > seen {
            self.all.sort_by_key(|reset| reset.at);
        }
    }

    /// What was lost in the resets before the samples `from` to `to`, without the last.
    pub(super) fn lost(&self, from: usize, to: usize) -> impl Iterator<Item = f64> {
        let first = self.all.partition_point(|reset| reset.at < from);
        self.all[first..].iter().take_while(move |reset| reset.at < to).map(|reset| reset.lost)
    }

    /// Whether a start timestamp of the samples `from` to `to`, without the last, lies
    /// before the sample before it.
    fn overlap(&self, from: usize, to: usize) -> bool {
        let next = self.overlaps.partition_point(|at| *at < from);
        self.overlaps.get(next).is_some_and(|at| *at < to)
    }
}

/// Whether some value is below the one before it, without a branch for each.
fn falls(values: &[f64]) -> bool {
    values.iter().zip(&values[1..]).fold(false, |falls, (before, now)| falls | (now < before))
}

/// Whether the start timestamps of two samples say that there was a reset between.
pub(crate) fn is_start_reset(prev_start: i64, prev: i64, start: i64, now: i64) -> bool {
    if prev_start == start || start == 0 || start >= now || start < prev {
        return false;
    }
    if start > prev {
        return true;
    }
    // The start is the sample before: a reset of deltas, but not of a
    // cumulative series whose start is not known.
    prev_start <= prev && prev_start != 0 && prev_start != prev
}

/// Whether a start timestamp lies before the sample before it.
pub(crate) fn overlaps(prev_start: i64, prev: i64, start: i64) -> bool {
    start != 0 && start < prev && start != prev_start
}

/// rate, increase and delta over a plain range.
pub(crate) fn extrapolated(
    scope: &Scope<'_>,
    window: &Window<'_>,
    resets: &Resets,
    kind: Kind,
) -> Result<Output, Error> {
    let (f, h) = (&window.floats, &window.histograms);
    if !f.is_empty() && !h.is_empty() {
        scope.annotate(Annotation::mixed_floats_histograms(scope.metric(), scope.span));
        return Ok(Output::Nothing);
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
        resets.lost(from, to).for_each(|lost| result += lost);
    }
    let start = if resets.starts { f.start(0) } else { 0 };
    let range = (window.start, window.end);
    let edges = Edges::of(range, f.times, window.left_out.floats, start);
    if kind.counter && edges.starts_inside() {
        result += f.values[0];
    }
    Ok(match edges.factor(scope.range_seconds, kind, zero(f.values[0], result)) {
        Some(factor) => Output::Float(result * factor),
        None => Output::Nothing,
    })
}

/// The first value as a part of the increase.
#[inline(always)]
pub(super) fn zero(first: f64, increase: f64) -> Option<f64> {
    (increase > 0.0 && first >= 0.0).then_some(first / increase)
}

/// How the samples lie in their range.
pub(crate) struct Edges {
    /// Exclusive start and inclusive end of the range.
    range: (i64, i64),
    /// Time of the first sample.
    first: i64,
    /// Time of the last sample.
    last: i64,
    samples: usize,
    /// Start timestamp of the first sample, 0 = none or not to be used.
    start: i64,
}

impl Edges {
    /// Those of samples at `times`, at least one, within `range`, and of others
    /// that were left out between them.
    pub(crate) fn of(range: (i64, i64), times: &[i64], left_out: usize, start: i64) -> Self {
        let (first, last, samples) = (times[0], times[times.len() - 1], times.len() + left_out);
        Self { range, first, last, samples, start }
    }

    /// Whether the counter began within the range.
    pub(crate) fn starts_inside(&self) -> bool {
        self.start != 0 && self.start > self.range.0 && self.start < self.first
    }

    /// What the difference is multiplied with to cover the whole range; `None`
    /// when there are too few samples. `zero` is the first value as a part of
    /// the increase, when a counter's zero can be told from it.
    pub(crate) fn factor(&self, range_seconds: f64, kind: Kind, zero: Option<f64>) -> Option<f64> {
        let (before, after) = (self.first - self.range.0, self.range.1 - self.last);
        let (sampled, gaps) = (self.last - self.first, self.samples - 1);
        let reach = Reach::of_millis(before as f64, sampled as f64, after as f64, gaps as f64);
        if kind.counter && self.starts_inside() {
            let sampled = (self.last - self.start) as f64 / 1000.0;
            return Some(Reach { to_start: 0.0, sampled, ..reach }.factor(
                range_seconds,
                kind,
                None,
            ));
        }
        (gaps > 0).then(|| reach.factor(range_seconds, kind, zero))
    }
}

/// How far the samples of a range reach, in seconds.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    /// From the range's start to the first sample.
    to_start: f64,
    /// From there to the last one.
    sampled: f64,
    /// From there to the range's end.
    to_end: f64,
    /// From one sample to the next.
    average: f64,
}

impl Reach {
    /// Of the three times in milliseconds, and the number of gaps between samples.
    #[inline(always)]
    pub(super) fn of_millis(to_start: f64, sampled: f64, to_end: f64, gaps: f64) -> Self {
        let (to_start, sampled, to_end) = (to_start / 1000.0, sampled / 1000.0, to_end / 1000.0);
        Self { to_start, sampled, to_end, average: if gaps > 0.0 { sampled / gaps } else { 0.0 } }
    }

    /// See [`Edges::factor`]. It only chooses between numbers, so that it can be vectorized.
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

/// irate and idelta: the last two samples only.
pub(crate) fn instant(scope: &Scope<'_>, window: &Window<'_>, rate: bool) -> Result<Output, Error> {
    let (f, h) = (&window.floats, &window.histograms);
    if f.len() + h.len() < 2 {
        return Ok(Output::Nothing);
    }
    // The kind of the last two samples, newest first.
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
        return Ok(Output::Nothing);
    }
    let starts = rate && scope.ctx.options.start_timestamps;
    if !last {
        return Ok(histograms::instant(scope, window, rate, starts));
    }
    let (a, b) = (f.len() - 2, f.len() - 1);
    let interval = f.times[b] - f.times[a];
    if interval == 0 {
        return Ok(Output::Nothing);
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
    fn start_timestamps_say_what_was_reset() {
        // (start before, time before, start, time) -> reset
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
