//! Range functions over series that contain rollup windows.
//!
//! A rollup window summarizes five minutes or one hour of a series. It stores a few raw samples
//! unchanged (the kept samples) and omits the others. It also stores aggregate columns over all
//! samples, such as their count and sum.
//!
//! The range of a step consists of whole rollup windows and raw samples. Most functions process the
//! kept samples like raw samples, and also receive the number of omitted samples (`OmittedCounts`).
//! Functions that depend on every value read the aggregate columns instead (see the `columns`
//! module). The `direct` module is a fast path for the most common of these functions.
//!
//! A range may start or end inside a rollup window, or a function may need data that rollups do not
//! store. The result is then approximate, and an annotation is added. The `omitted` module
//! estimates the samples around a boundary that splits a window. A range that starts after all
//! omitted samples of a window is exact.

use std::ops::Range;

use varve_model::rollup::Windows;
use varve_model::{Error, TimeRange};

use super::columns::{ColumnFn, Columns};
use super::window::Bounds;
use super::{Output, RangeSeries, Scope, Window, WindowCursor, changes, direct, fast_rate, rate};
use crate::annotations::Annotation;
use crate::ast::Span;
use crate::eval::omitted::{Interpolation, Split};
use crate::eval::row::Row;
use crate::eval::sample_stats::Counts;
use crate::plan::{Grid, RangeCall, RangeFn, RangeSource, RollupAccess};

/// The numbers of samples, and of value changes or counter resets, that rollups omitted from a
/// range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OmittedCounts {
    pub(crate) floats: usize,
    pub(crate) histograms: usize,
    /// Number of value changes (for `changes`) or counter resets (for `resets`) that cannot be
    /// detected from the kept samples.
    pub(crate) events: usize,
}

/// A cursor that returns the samples in each step's range, for a series that contains rollup
/// windows. The cursor only moves forward in time.
pub(super) struct RollupCursor<'a> {
    windows: &'a Windows,
    floats: OmittedCounter,
    histograms: OmittedCounter,
    /// For each rollup window, the number of changes or resets that are not visible in its kept
    /// samples. Only set for `changes` and `resets`.
    hidden_events: Vec<usize>,
    bounds: Bounds,
    slide: WindowCursor<'a>,
    series: &'a RangeSeries,
}

/// A running count of the samples that rollups omitted from the current range. One instance counts
/// either floats or histograms.
#[derive(Default)]
struct OmittedCounter {
    /// Total number of samples in the rollup windows that end in the current range.
    in_windows: usize,
    /// The sample indexes of each run of raw samples outside the rollup windows.
    raw: Vec<Range<usize>>,
}

impl OmittedCounter {
    fn new(times: &[i64], windows: &[TimeRange]) -> Self {
        let (mut raw, mut from) = (Vec::new(), i64::MIN);
        let after = TimeRange::new(i64::MAX, i64::MAX);
        for window in windows.iter().copied().chain([after]) {
            if from < window.start && !times.is_empty() {
                let up_to = |end: i64| times.partition_point(|t| *t <= end);
                raw.extend(Some(up_to(from)..up_to(window.start)).filter(|r| !r.is_empty()));
            }
            from = window.end;
        }
        Self { in_windows: 0, raw }
    }

    /// Returns the number of samples that the rollup windows in the current range omitted.
    ///
    /// `counts` holds the total number of samples of each rollup window. `before` and `now`
    /// identify the rollup windows in the previous and the current range, each as a start index and
    /// an exclusive end index. `head` and `tail` are the numbers of samples that precede the start
    /// and the end of the range in the windows that they split. `indexes` identifies the samples of
    /// the series in the current range.
    fn omitted(
        &mut self,
        counts: &[u32],
        (before, now): ((usize, usize), (usize, usize)),
        [head, tail]: [u32; 2],
        indexes: Range<usize>,
    ) -> usize {
        let sum = |from: usize, to: usize| {
            let counts = counts.get(from..to).unwrap_or_default();
            counts.iter().map(|n| *n as usize).sum::<usize>()
        };
        self.in_windows = self.in_windows + sum(before.1, now.1) - sum(before.0, now.0);
        let within =
            |r: &Range<usize>| r.end.min(indexes.end).saturating_sub(r.start.max(indexes.start));
        let raw: usize = self.raw.iter().map(within).sum();
        (self.in_windows + tail as usize).saturating_sub(head as usize + indexes.len() - raw)
    }
}

impl<'a> RollupCursor<'a> {
    /// Creates a cursor over the series `s`, which has the given rollup windows.
    pub(super) fn new(s: &'a RangeSeries, windows: &'a Windows) -> Self {
        Self {
            windows,
            floats: OmittedCounter::new(&s.floats.times, &windows.ranges),
            histograms: OmittedCounter::new(&s.histograms.times, &windows.ranges),
            hidden_events: Vec::new(),
            bounds: Bounds::default(),
            slide: WindowCursor::new(s),
            series: s,
        }
    }

    /// Counts the changes or resets per rollup window that are not visible in the kept samples.
    fn count_hidden_events(&mut self, func: RangeFn, s: &RangeSeries) {
        let Windows { ranges, changes, decreases, .. } = self.windows;
        let mut slide = WindowCursor::new(s);
        let hidden_events = |(range, all): (&TimeRange, &u32)| {
            let retained = slide.within(range.end, (range.start, range.end), (0, 0));
            (*all as usize).saturating_sub(changes::visible_changes(&retained, None).unwrap_or(0))
        };
        self.hidden_events = match func {
            RangeFn::Changes => ranges.iter().zip(changes).map(hidden_events).collect(),
            RangeFn::Resets => decreases.iter().map(|n| *n as usize).collect(),
            _ => Vec::new(),
        };
    }

    /// Advances to the step at `time` and returns the samples in its range.
    pub(super) fn window(&mut self, source: &RangeSource, time: i64) -> Window<'a> {
        let mut window = self.slide.window(source, time);
        let range = (window.start, window.end);
        let (moved, splits) = (self.advance(range), self.splits(range));
        let hidden_events = self.hidden_events.get(moved.1.0..moved.1.1).unwrap_or_default();
        let [head, tail] = splits.map(|split| split.map_or(0, |s| self.hidden_events_up_to(&s)));
        window.omitted.events = hidden_events.iter().sum::<usize>() + tail - head;
        // Functions over anchored and smoothed ranges do not use the sample counts.
        if source.extended.is_none() {
            let (f, h) = (&window.floats, &window.histograms);
            let (f, h) = (f.first..f.first + f.len(), h.first..h.first + h.len());
            let floats = splits.map(|split| split.map_or(0, |s| s.floats));
            let histograms = splits.map(|split| split.map_or(0, |s| s.histograms));
            window.omitted.floats = self.floats.omitted(&self.windows.floats, moved, floats, f);
            window.omitted.histograms =
                self.histograms.omitted(&self.windows.histograms, moved, histograms, h);
        }
        window
    }

    /// Returns the splits at the start and the end of the range that the cursor last advanced to.
    fn splits(&self, (start, end): (i64, i64)) -> [Option<Split>; 2] {
        let RangeSeries { floats, histograms, splits, .. } = self.series;
        let (first, kept) = (self.bounds.last().0, [&floats.times[..], &histograms.times[..]]);
        let exact = || Split::before_tail(self.windows, first, start, kept);
        [splits.at(start).copied().or_else(exact), splits.at(end).copied()]
    }

    /// Returns the estimated number of hidden events between the start of a window and its `split`.
    fn hidden_events_up_to(&self, split: &Split) -> usize {
        let events = self.hidden_events.get(split.window).copied().unwrap_or(0);
        events * split.omitted as usize / split.window_omitted.max(1) as usize
    }

    /// Moves the cursor forward to the time range `(start, end]`.
    ///
    /// Returns two spans of indexes into the list of rollup windows: first the windows in the
    /// previous time range, then the windows in the new one. Each span is a start index and an
    /// exclusive end index.
    fn advance(&mut self, (start, end): (i64, i64)) -> ((usize, usize), (usize, usize)) {
        let before = self.bounds.last();
        (before, self.bounds.advance_by(&self.windows.ranges, |range| range.end, start, end))
    }

    /// Adds the rollup windows in the current range to the query statistics of `step`. Each window
    /// counts as one sample.
    ///
    /// `seen` is the index of the first window that no earlier step has counted. Returns the value
    /// of `seen` for the next step.
    pub(super) fn count(&self, counts: &mut Counts, step: usize, seen: usize) -> usize {
        let (lo, hi) = self.bounds.last();
        counts.touched[step] += (hi - lo) as u64;
        counts.read[step] += (hi - seen.clamp(lo, hi)) as u64;
        hi
    }

    /// Returns the annotation for an approximate result.
    pub(super) fn approximate(&self, metric: &str, span: Span) -> Annotation {
        Annotation::approximate(self.windows.resolution(), metric, span)
    }
}

/// Evaluates a range function at every step for one series that contains rollup windows, and writes
/// the results to `row`.
pub(super) fn cells(
    scope: &Scope<'_>,
    (call, grid): (&RangeCall, Grid),
    (s, windows, resets): (&RangeSeries, &Windows, &rate::Resets),
    param: impl Fn(usize, usize) -> f64,
    (counts, scratch): (&mut Counts, &mut Vec<f64>),
    row: &mut Row,
) -> Result<(), Error> {
    if windows.is_imported {
        scope.annotate(Annotation::imported_rollups(scope.span));
    }
    if direct::supports(call, s, windows) && !call.source.ranges(&grid).has_tails() {
        return direct::evaluate(scope, (call, grid), (s, windows), counts, &mut row.floats);
    }
    let is_fast_rate = fast_rate::supports(call, s, resets);
    if is_fast_rate && s.splits.is_empty() {
        let before = direct::omitted_before(windows, &s.floats.times);
        let omitted = |_, samples: Range<usize>| before[samples.end] - before[samples.start];
        return fast_rate::rates(
            scope,
            (call, grid),
            (s, resets),
            omitted,
            counts,
            &mut row.floats,
        );
    }
    let (source, func) = (&call.source, call.func);
    let mut rollup = RollupCursor::new(s, windows);
    let mut annotated = s.splits.is_approximate();
    if annotated {
        scope.annotate(rollup.approximate(scope.metric(), scope.span));
    }
    if is_fast_rate {
        let omitted = |range, indexes| {
            let moved = rollup.advance(range);
            let floats = rollup.splits(range).map(|split| split.map_or(0, |s| s.floats));
            rollup.floats.omitted(&windows.floats, moved, floats, indexes)
        };
        return fast_rate::rates(
            scope,
            (call, grid),
            (s, resets),
            omitted,
            counts,
            &mut row.floats,
        );
    }
    let access = RollupAccess::of(func);
    let complete = access.exact && windows.has(access.needs);
    let column_fn = ColumnFn::of(func).filter(|_| complete);
    let mut columns =
        column_fn.map(|func| Columns::new(func, s, windows, !rollup.floats.raw.is_empty()));
    rollup.count_hidden_events(func, s);
    let reads_samples = columns.is_none() && !matches!(func, RangeFn::Count | RangeFn::Present);
    let mut seen = 0;
    for step in 0..grid.steps {
        scope.ctx.check()?;
        let window = rollup.window(source, grid.time(step));
        if window.is_empty() || reads_samples && !window.has_samples() {
            continue;
        }
        super::count(counts, grid, source, step, &window);
        if !reads_samples {
            seen = rollup.count(counts, step, seen);
        }
        let rolled_up = window.omitted != OmittedCounts::default();
        if rolled_up && !complete && !std::mem::replace(&mut annotated, true) {
            scope.annotate(rollup.approximate(scope.metric(), scope.span));
        }
        let output = match &mut columns {
            Some(columns) => {
                let splits = rollup.splits((window.start, window.end));
                let splits = splits.each_ref().map(Option::as_ref);
                columns.apply(scope, &window, rollup.bounds.last(), splits, param(0, step))?
            }
            None => super::apply(scope, call, &window, resets, |i| param(i, step), scratch)?,
        };
        match output {
            Output::Empty => {}
            Output::Float(v) => row.floats[step] = v,
            Output::Histogram(h) => row.set_histogram(step, h),
        }
    }
    Ok(())
}

/// Returns the method for estimating the values of omitted samples that suits `func`.
pub(super) fn interpolation(func: RangeFn) -> Interpolation {
    match func {
        RangeFn::Rate | RangeFn::Increase | RangeFn::Irate => Interpolation::Counter,
        RangeFn::Delta
        | RangeFn::Idelta
        | RangeFn::Deriv
        | RangeFn::PredictLinear
        | RangeFn::DoubleExponentialSmoothing
        | RangeFn::Integral => Interpolation::Linear,
        _ => Interpolation::Previous,
    }
}
