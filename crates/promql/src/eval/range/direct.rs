//! The fast path of `rate`, `increase`, `delta` and the common `_over_time` functions over rollups.
//!
//! It applies if a series has only floats and no range splits a window. The range of each step is
//! then a slice of each column. The `rollup` module has the general implementation, which returns
//! the same results and statistics.

use std::borrow::Cow;
use std::ops::Range;

use varve_model::rollup::Windows;
use varve_model::{Error, FloatSamples, nan_max, nan_min};

use super::columns::{Summary, average, total};
use super::window::Bounds;
use super::{CANCEL_CHECK_SAMPLES, RangeSeries, Scope};
use crate::eval::sample_stats::Counts;
use crate::plan::{Grid, RangeCall, RangeFn, RollupAccess};

/// Returns the number of omitted floats before each index of `times`, and after the last index.
///
/// The omitted floats of a window count as following its first kept sample. The difference between
/// two entries is therefore exact for a range of whole windows, which may follow an exact tail.
pub(super) fn omitted_before(windows: &Windows, times: &[i64]) -> Vec<usize> {
    let (mut before, mut omitted, mut next) = (Vec::with_capacity(times.len() + 1), 0, 0);
    let mut up_to = |time: i64| {
        while times.get(next).is_some_and(|t| *t <= time) {
            next += 1;
        }
        next
    };
    for (range, count) in windows.ranges.iter().zip(&windows.floats) {
        let (first, end) = (up_to(range.start), up_to(range.end));
        while before.len() <= first {
            before.push(omitted);
        }
        omitted += (*count as usize).saturating_sub(end - first);
    }
    before.resize(times.len() + 1, omitted);
    before
}

/// Returns whether [`evaluate`] supports this call and series.
pub(super) fn supports(call: &RangeCall, s: &RangeSeries, windows: &Windows) -> bool {
    use RangeFn::{Avg, Count, Max, Min, Present, Sum};
    let counts = windows.floats.iter().zip(&windows.histograms);
    matches!(call.func, Min | Max | Sum | Avg | Count | Present)
        && call.source.extended.is_none()
        && s.splits.is_empty()
        && s.histograms.is_empty()
        && windows.has(RollupAccess::of(call.func).needs)
        && counts.fold(true, |all, (floats, histograms)| all & (*floats > 0) & (*histograms == 0))
}

/// The columns that one function reads, with one entry for each window and for each raw sample
/// outside the windows. A column that the function does not read may be empty.
struct Columns<'a> {
    ends: Vec<i64>,
    counts: Cow<'a, [u32]>,
    /// The maximum for `max_over_time`, and otherwise the minimum.
    extremes: Cow<'a, [f64]>,
    sums: Cow<'a, [f64]>,
}

impl<'a> Columns<'a> {
    fn new(func: RangeFn, windows: &'a Windows, floats: &FloatSamples) -> Self {
        let extremes = if func == RangeFn::Max { &windows.max } else { &windows.min };
        let mut columns = Self {
            ends: windows.ranges.iter().map(|range| range.end).collect(),
            counts: Cow::Borrowed(&windows.floats),
            extremes: Cow::Borrowed(extremes),
            sums: Cow::Borrowed(&windows.sum),
        };
        let runs = raw_runs(windows, &floats.times);
        if runs.is_empty() {
            return columns;
        }
        let (times, values) = (&floats.times, &floats.values);
        columns.ends = interleave(&columns.ends, &runs, |i| times[i]);
        columns.counts = interleave(&columns.counts, &runs, |_| 1).into();
        columns.extremes = interleave(&columns.extremes, &runs, |i| values[i]).into();
        let sum = |i: usize| if values[i].is_finite() { 0.0 } else { values[i] };
        columns.sums = interleave(&columns.sums, &runs, sum).into();
        columns
    }

    /// Evaluates a function over a non-empty range of entries.
    #[inline]
    fn value(&self, func: RangeFn, entries: Range<usize>) -> f64 {
        let summary = |i: usize| Summary::of_floats(self.counts[i], self.extremes[i], self.sums[i]);
        match func {
            RangeFn::Min => nan_min(&self.extremes[entries]),
            RangeFn::Max => nan_max(&self.extremes[entries]),
            RangeFn::Sum => total(entries.map(summary)),
            RangeFn::Avg => average(entries.map(summary)),
            RangeFn::Count => {
                self.counts[entries].iter().map(|n| u64::from(*n)).sum::<u64>() as f64
            }
            _ => 1.0,
        }
    }
}

/// Consecutive raw samples: the number of windows before them, and their indexes.
type RawRun = (usize, Range<usize>);

/// Returns the runs of samples that are outside all windows.
fn raw_runs(windows: &Windows, times: &[i64]) -> Vec<RawRun> {
    let (mut runs, mut from) = (Vec::new(), i64::MIN);
    if times.is_empty() {
        return runs;
    }
    let up_to = |time: i64| times.partition_point(|t| *t <= time);
    for (i, range) in windows.ranges.iter().enumerate() {
        if from < range.start {
            runs.push((i, up_to(from)..up_to(range.start)));
        }
        from = range.end;
    }
    runs.push((windows.len(), up_to(from)..times.len()));
    runs.retain(|(_, samples)| !samples.is_empty());
    runs
}

/// Inserts an entry for each raw sample into a column of windows. An absent column stays empty.
fn interleave<T: Copy>(column: &[T], runs: &[RawRun], of_sample: impl Fn(usize) -> T) -> Vec<T> {
    if column.is_empty() {
        return Vec::new();
    }
    let samples: usize = runs.iter().map(|(_, samples)| samples.len()).sum();
    let (mut all, mut next) = (Vec::with_capacity(column.len() + samples), 0);
    for (windows, samples) in runs {
        all.extend_from_slice(&column[next..*windows]);
        all.extend(samples.clone().map(&of_sample));
        next = *windows;
    }
    all.extend_from_slice(&column[next..]);
    all
}

/// Evaluates the function for one series at every step of `grid`, and writes the results to `cells`.
///
/// Each window and each raw or kept sample counts as one sample in the statistics.
pub(super) fn evaluate(
    scope: &Scope<'_>,
    (call, grid): (&RangeCall, Grid),
    (s, windows): (&RangeSeries, &Windows),
    counts: &mut Counts,
    cells: &mut [f64],
) -> Result<(), Error> {
    let (source, columns) = (&call.source, Columns::new(call.func, windows, &s.floats));
    let (mut entries, mut stored, mut samples) = <(Bounds, Bounds, Bounds)>::default();
    let mut work = 0;
    for step in source.steps_with(&grid, [&columns.ends]) {
        let end = source.lookup.of(grid.time(step));
        let start = end.saturating_sub(source.range);
        let mut count = |seen: usize, (lo, hi): (usize, usize)| {
            counts.touched[step] += (hi - lo) as u64;
            counts.read[step] += (hi - seen.max(lo)) as u64;
        };
        let seen = entries.last().1;
        let (lo, hi) = entries.advance(&columns.ends, start, end);
        if s.floats.is_empty() {
            count(seen, (lo, hi));
        } else {
            count(stored.last().1, stored.advance_by(&windows.ranges, |w| w.end, start, end));
            count(samples.last().1, samples.advance(&s.floats.times, start, end));
        }
        if lo < hi {
            cells[step] = columns.value(call.func, lo..hi);
        }
        work += hi - lo;
        if work >= CANCEL_CHECK_SAMPLES {
            work = 0;
            scope.ctx.check()?;
        }
    }
    Ok(())
}
