//! Ranges with the `anchored` or `smoothed` modifier.
//!
//! The values at the range boundaries are taken from the nearest samples or interpolated. A counter
//! with a start timestamp is assumed to be zero at that time. Follows `extendedRate` in Prometheus'
//! promql/functions.go and `extendFloats` in promql/engine.go.

use varve_model::{Error, FloatSamples, HistogramSamples};

use super::super::histogram::range as histograms;
use super::rate::{Kind, Resets, is_start_reset};
use super::{Output, RangeSeries, Scope, Window};
use crate::annotations::Annotation;
use crate::ast::RangeModifier;

/// Interpolates linearly between two samples at time `t`. A counter that decreased is interpolated
/// from zero.
pub(crate) fn interpolate(a: (i64, f64), b: (i64, f64), t: i64, counter: bool) -> f64 {
    let from = if counter && b.1 < a.1 { 0.0 } else { a.1 };
    from + (b.1 - from) * (t - a.0) as f64 / (b.0 - a.0) as f64
}

/// A real sample, or a synthetic sample at a range boundary.
#[derive(Clone, Copy, Debug)]
struct Point {
    time: i64,
    value: f64,
    /// The start timestamp of the counter, or 0 if it is unknown or start timestamps are disabled.
    start: i64,
}

impl Point {
    /// Returns whether the counter started after `time` and before this sample.
    fn started_after(&self, time: i64) -> bool {
        self.start != 0 && self.start > time && self.start < self.time
    }

    /// Returns whether the start timestamps indicate a counter reset since the sample `before`.
    fn restarted_since(&self, before: &Self) -> bool {
        is_start_reset(before.start, before.time, self.start, self.time)
    }

    /// Returns the amount to add to the increase if the counter was reset between two samples,
    /// which is the value before the reset. Returns 0 if there was no reset.
    fn correction(before: &Self, now: &Self) -> f64 {
        if now.value < before.value || now.restarted_since(before) { before.value } else { 0.0 }
    }
}

/// The options for deriving boundary values from the surrounding samples.
#[derive(Clone, Copy, Debug)]
struct BoundaryOptions {
    smoothed: bool,
    counter: bool,
    /// Whether start timestamps are used.
    starts: bool,
    /// Maximum time before the start of the range from which samples are used, in milliseconds.
    lookback: i64,
}

/// The samples of an anchored or smoothed range, with the indexes of the first and last sample to
/// use. These two samples may be outside the range.
struct Edges<'a> {
    options: BoundaryOptions,
    window: &'a Window<'a>,
    first: usize,
    last: usize,
}

impl<'a> Edges<'a> {
    /// Finds the first and last sample to use for the range. Returns `None` if there is no sample
    /// after the start of the range.
    fn of(window: &'a Window<'a>, options: BoundaryOptions) -> Option<Self> {
        let times = window.floats.times;
        let mut last = times.len().checked_sub(1)?;
        let first = times[..last].partition_point(|t| *t <= window.start).saturating_sub(1);
        if options.smoothed {
            last = times[..last].partition_point(|t| *t < window.end);
        }
        (times[last] > window.start).then_some(Self { options, window, first, last })
    }

    fn point(&self, i: usize) -> Point {
        let f = &self.window.floats;
        let start = if self.options.starts { f.start(i) } else { 0 };
        Point { time: f.times[i], value: f.values[i], start }
    }

    /// Returns whether the range has no data.
    ///
    /// This is the case if all samples are after the end of the range, unless a start timestamp
    /// shows that the counter had started by then.
    fn is_unknown(&self) -> bool {
        let (first, end) = (self.point(self.first), self.window.end);
        first.time > end && (!first.started_after(self.oldest()) || first.started_after(end))
    }

    /// Returns the time at or before which samples are ignored.
    fn oldest(&self) -> i64 {
        self.window.start.saturating_sub(self.options.lookback)
    }

    /// Returns the point at the start of the range. Unless a sample has exactly that time, the
    /// value is derived from the neighboring samples.
    fn left(&self) -> Point {
        let (first, edge) = (self.point(self.first), self.window.start);
        if first.time == edge {
            return first;
        }
        let (before, after) = match first.time < edge {
            true => (Some(first), self.point(self.first + 1)),
            false => (None, first),
        };
        let (value, [start, _]) = self.between(before, after, edge);
        Point { time: edge, value, start }
    }

    /// Returns the point at the end of the range. Unless a sample has exactly that time, the value
    /// is derived from the neighboring samples.
    fn right(&self) -> Point {
        let (last, edge) = (self.point(self.last), self.window.end);
        if last.time <= edge {
            return Point { time: edge, ..last };
        }
        let before = self.last.checked_sub(1).map(|i| self.point(i));
        let (value, [_, start]) = self.between(before, last, edge);
        Point { time: edge, value, start }
    }

    /// Computes the value at the range boundary `edge`, which is between the samples `before` and
    /// `after`. Also returns the counter's start timestamp before and after `edge`. The two can
    /// differ if the counter restarted.
    fn between(&self, before: Option<Point>, after: Point, edge: i64) -> (f64, [i64; 2]) {
        let zero = Point { time: after.start, value: 0.0, start: after.start };
        let (from, to) = match before {
            None if !after.started_after(self.oldest()) => {
                return (after.value, [start_if_before(after.start, edge); 2]);
            }
            None if after.started_after(edge) => return (0.0, [0; 2]),
            None => (zero, after),
            Some(before) if after.started_after(edge) => {
                (before, Point { start: before.start, ..zero })
            }
            Some(before) if after.restarted_since(&before) => (zero, after),
            Some(before) => (before, after),
        };
        let value = match self.options.smoothed {
            true => {
                let (from, to) = ((from.time, from.value), (to.time, to.value));
                interpolate(from, to, edge, self.options.counter)
            }
            false => from.value,
        };
        (value, [start_if_before(from.start, edge), start_if_before(to.start, edge)])
    }

    /// Returns the indexes of the samples strictly inside the range.
    fn inner(&self) -> std::ops::Range<usize> {
        let times = self.window.floats.times;
        let from = self.first + usize::from(times[self.first] <= self.window.start);
        let to = self.last + usize::from(times[self.last] < self.window.end);
        from..to.max(from)
    }

    /// Returns the amount to add to the increase to compensate for the counter resets between the
    /// boundary points `left` and `right`.
    fn correction(&self, resets: &Resets, left: &Point, right: &Point) -> f64 {
        let (inner, f) = (self.inner(), &self.window.floats);
        if inner.is_empty() {
            return Point::correction(left, right);
        }
        let mut correction = Point::correction(left, &self.point(inner.start));
        let (from, to) = (f.first + inner.start + 1, f.first + inner.end);
        resets.correction(from, to).for_each(|more| correction += more);
        correction + Point::correction(&self.point(inner.end - 1), right)
    }
}

/// Returns the start timestamp `start`, or 0 (unknown) if it is after `time`.
fn start_if_before(start: i64, time: i64) -> i64 {
    if start > time { 0 } else { start }
}

/// Evaluates `rate`, `increase` or `delta` over an anchored or smoothed range.
pub(crate) fn rate(
    scope: &Scope<'_>,
    window: &Window<'_>,
    (extended, lookback): (RangeModifier, i64),
    resets: &Resets,
    kind: Kind,
) -> Result<Output, Error> {
    let (f, h) = (&window.floats, &window.histograms);
    if !f.is_empty() && !h.is_empty() {
        scope.annotate(Annotation::mixed_floats_histograms(scope.metric(), scope.span));
        return Ok(Output::Empty);
    }
    let smoothed = extended == RangeModifier::Smoothed;
    if !h.is_empty() {
        return Ok(histograms::extended(scope, window, smoothed, kind));
    }
    let starts = kind.counter && resets.starts;
    let options = BoundaryOptions { smoothed, counter: kind.counter, starts, lookback };
    let Some(edges) = Edges::of(window, options).filter(|edges| !edges.is_unknown()) else {
        return Ok(Output::Empty);
    };
    let (left, right) = (edges.left(), edges.right());
    let mut result = right.value - left.value;
    if kind.counter {
        result += edges.correction(resets, &left, &right);
    }
    if kind.per_second {
        result /= scope.range_seconds;
    }
    Ok(Output::Float(result))
}

/// Returns the samples of an anchored or smoothed range as a series, including a point at each
/// boundary. Used when the whole query is a range selector, such as `x[5m] anchored`.
pub(crate) fn to_series(
    series: &RangeSeries,
    window: &Window<'_>,
    extended: RangeModifier,
) -> Result<RangeSeries, Error> {
    let smoothed = extended == RangeModifier::Smoothed;
    if !window.histograms.is_empty() {
        let name = if smoothed { "smoothed" } else { "anchored" };
        let message = format!("{name} modifier is not supported with histograms");
        return Err(Error::execution(message));
    }
    let f = &window.floats;
    let mut floats = FloatSamples::default();
    // Do not correct for counter resets, because the series may not be a counter.
    let options = BoundaryOptions { smoothed, counter: false, starts: false, lookback: 0 };
    if let Some(edges) = Edges::of(window, options) {
        floats.push(window.start, edges.left().value, 0);
        for i in edges.inner() {
            floats.push(f.times[i], f.values[i], 0);
        }
        floats.push(window.end, edges.right().value, 0);
    }
    let histograms = HistogramSamples::default();
    Ok(RangeSeries::new(series.labels.clone(), series.drop_name, (floats, histograms)))
}
