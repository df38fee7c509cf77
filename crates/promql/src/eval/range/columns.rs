//! Range functions that are computed from the aggregate columns of rollup windows, such as the
//! count, sum and minimum. A raw sample is treated as a window with one value.
//!
//! To preserve precision when values are large and close together, sums are taken over the
//! differences from a base value. Each window uses its own minimum as the base. When windows are
//! combined, their sums are converted to the base of the first window.

use varve_model::rollup::Windows;
use varve_model::{Error, Sum};

use super::window::Bounds;
use super::{Output, RangeSeries, Scope, Window, over_time};
use crate::annotations::Annotation;
use crate::eval::omitted::Split;
use crate::number::NAN;
use crate::plan::RangeFn;

/// A range function that can be computed from the aggregate columns of rollup windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColumnFn {
    Min,
    Max,
    Sum,
    Avg,
    Stddev,
    Stdvar,
    Deriv,
    PredictLinear,
}

impl ColumnFn {
    /// Returns the `ColumnFn` for a range function, or `None` if the function needs individual
    /// samples.
    pub(super) fn of(func: RangeFn) -> Option<Self> {
        Some(match func {
            RangeFn::Min => Self::Min,
            RangeFn::Max => Self::Max,
            RangeFn::Sum => Self::Sum,
            RangeFn::Avg => Self::Avg,
            RangeFn::Stddev => Self::Stddev,
            RangeFn::Stdvar => Self::Stdvar,
            RangeFn::Deriv => Self::Deriv,
            RangeFn::PredictLinear => Self::PredictLinear,
            _ => return None,
        })
    }
}

/// The count, minimum, maximum and sums of the floats in one non-empty rollup window. `Windows`
/// documents how each sum is defined.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Summary {
    end: i64,
    count: f64,
    min: f64,
    max: f64,
    base: f64,
    sum: f64,
    squares: f64,
    ages: f64,
    age_squares: f64,
    products: f64,
}

/// The evaluator of one function over the rollup windows of a series.
pub(super) struct Columns<'a> {
    func: ColumnFn,
    windows: &'a Windows,
    /// The summaries of all windows and raw samples. Only set if the series has raw samples between
    /// its windows.
    mixed: Option<(Vec<Summary>, Bounds)>,
    /// The summaries of the parts of windows at the start and end of the current range.
    parts: Vec<Summary>,
}

impl<'a> Columns<'a> {
    /// Creates the evaluator. `mixed` must be true if there are raw samples between the windows.
    pub(super) fn new(func: ColumnFn, s: &RangeSeries, windows: &'a Windows, mixed: bool) -> Self {
        let mixed = mixed.then(|| (mix(s, windows), Bounds::default()));
        Self { func, windows, mixed, parts: Vec::new() }
    }

    /// Evaluates the function over a range in which the rollup windows with indexes `first..end`
    /// end. `head` and `tail` are the splits at the start and the end of the range, if any.
    ///
    /// The range must only move forward between calls.
    pub(super) fn apply(
        &mut self,
        scope: &Scope<'_>,
        window: &Window<'_>,
        (first, end): (usize, usize),
        [head, tail]: [Option<&Split>; 2],
        duration: f64,
    ) -> Result<Output, Error> {
        let adds_up = matches!(self.func, ColumnFn::Sum | ColumnFn::Avg);
        let histograms = window.histogram_count();
        let floats = window.count() - histograms;
        match (floats > 0, histograms > 0) {
            (false, _) if self.func == ColumnFn::Sum => return over_time::sum(scope, window),
            (false, _) if self.func == ColumnFn::Avg => return over_time::avg(scope, window),
            (false, _) => return Ok(Output::Empty),
            (true, true) if adds_up => {
                scope.annotate(Annotation::mixed_floats_histograms(scope.metric(), scope.span));
                return Ok(Output::Empty);
            }
            (true, true) => {
                let text = Annotation::histogram_ignored_in_range(scope.metric(), scope.span);
                scope.annotate(text);
            }
            (true, false) => {}
        }
        if floats < 2 && matches!(self.func, ColumnFn::Deriv | ColumnFn::PredictLinear) {
            return Ok(Output::Empty);
        }
        self.summarize_parts(window, [head, tail]);
        let (func, windows, parts) = (self.func, self.windows, self.parts.iter().copied());
        let first = head.map_or(first, |head| head.window + 1);
        let whole = |column: &'a [f64]| column.get(first..end).unwrap_or_default().iter().copied();
        let value = match &mut self.mixed {
            // A window without floats has NaN as its minimum and maximum, which `extreme` skips.
            None if func == ColumnFn::Min => {
                Some(extreme(parts.map(|p| p.min).chain(whole(&windows.min)), |v, best| v < best))
            }
            None if func == ColumnFn::Max => {
                Some(extreme(parts.map(|p| p.max).chain(whole(&windows.max)), |v, best| v > best))
            }
            None => {
                let cells = (first..end).map(|i| Summary::of_window(windows, i));
                value(func, parts.chain(cells.filter(|cell| cell.count > 0.0)), window, duration)
            }
            Some((cells, bounds)) => {
                let from = head.map_or(window.start, |head| windows.ranges[head.window].end);
                let (lo, hi) = bounds.advance_by(cells, |cell| cell.end, from, window.end);
                value(func, parts.chain(cells[lo..hi.max(lo)].iter().copied()), window, duration)
            }
        };
        Ok(value.map_or(Output::Empty, Output::Float))
    }

    /// Summarizes the parts of the split rollup windows that are inside the range of `window`.
    fn summarize_parts(&mut self, window: &Window<'_>, [head, tail]: [Option<&Split>; 2]) {
        self.parts.clear();
        let start_of = |split: &Split| Split {
            time: self.windows.ranges[split.window].start,
            window: split.window,
            ..Split::default()
        };
        let end_of = |split: &Split| Split {
            time: self.windows.ranges[split.window].end,
            floats: self.windows.floats[split.window],
            omitted: split.window_omitted,
            ..*split
        };
        let parts = match (head, tail) {
            (Some(head), Some(tail)) if head.window == tail.window => [Some((*head, *tail)), None],
            _ => [head.map(|head| (*head, end_of(head))), tail.map(|tail| (start_of(tail), *tail))],
        };
        let is_regression = matches!(self.func, ColumnFn::Deriv | ColumnFn::PredictLinear);
        for (from, to) in parts.into_iter().flatten() {
            // The samples are exact if none is omitted. A regression uses them in any case, because
            // the columns do not describe when the samples of a part were taken.
            if from.omitted == to.omitted || is_regression {
                let f = &window.floats;
                let up_to = |time: i64| f.times.partition_point(|t| *t <= time);
                let samples = up_to(from.time)..up_to(to.time);
                self.parts.extend(samples.map(|i| Summary::of_sample(f.times[i], f.values[i])));
            } else if to.floats > from.floats {
                let whole = Summary::of_window(self.windows, from.window);
                self.parts.push(whole.part(f64::from(to.floats - from.floats)));
            }
        }
    }
}

/// Returns the summaries of the rollup windows and the raw samples between them, in time order.
fn mix(s: &RangeSeries, windows: &Windows) -> Vec<Summary> {
    let mut samples = s.floats.times.iter().zip(&s.floats.values).peekable();
    let mut cells = Vec::with_capacity(windows.len());
    for (i, range) in windows.ranges.iter().enumerate() {
        while let Some((t, v)) = samples.next_if(|(t, _)| **t <= range.start) {
            cells.push(Summary::of_sample(*t, *v));
        }
        // Skip the raw samples that the rollup kept, because the window's columns already include
        // them.
        while samples.next_if(|(t, _)| **t <= range.end).is_some() {}
        cells.push(Summary::of_window(windows, i));
    }
    cells.extend(samples.map(|(t, v)| Summary::of_sample(*t, *v)));
    cells.retain(|cell| cell.count > 0.0);
    cells
}

impl Summary {
    /// Returns a summary that has only the fields that [`total`] and [`average`] read.
    #[inline]
    pub(super) fn of_floats(count: u32, min: f64, sum: f64) -> Self {
        let base = if min.is_finite() { min } else { 0.0 };
        Self { count: count.into(), base, sum, ..Self::default() }
    }

    fn of_sample(end: i64, v: f64) -> Self {
        let base = if v.is_finite() { v } else { 0.0 };
        let sum = v - base;
        // Propagate NaN for non-finite values, whose deviation from the mean is undefined.
        let (squares, products) = (0.0 * sum * sum, 0.0 * sum);
        Self { end, count: 1.0, min: v, max: v, base, sum, squares, products, ..Self::default() }
    }

    #[inline]
    fn of_window(windows: &Windows, i: usize) -> Self {
        let of = |column: &[f64]| column.get(i).copied().unwrap_or_default();
        Self {
            end: windows.ranges[i].end,
            count: windows.floats[i].into(),
            min: of(&windows.min),
            max: of(&windows.max),
            base: windows.base(i),
            sum: of(&windows.sum),
            squares: of(&windows.squares),
            ages: of(&windows.ages),
            age_squares: of(&windows.age_squares),
            products: of(&windows.products),
        }
    }

    /// Returns the summary of `count` of the window's floats. They are assumed to have the mean,
    /// variance and extremes of the whole window.
    fn part(self, count: f64) -> Self {
        let (sum, squares) = (self.sum * count / self.count, self.squares * count / self.count);
        Self { count, sum, squares, ..self }
    }

    /// Returns the difference between the window's mean and `value`.
    fn mean_above(&self, value: f64) -> f64 {
        (self.base - value) + self.sum / self.count
    }

    /// Returns the mean age of the samples at `time`, in milliseconds.
    fn mean_age(&self, time: i64) -> f64 {
        time.saturating_sub(self.end) as f64 + self.ages / self.count
    }
}

/// Evaluates a function over the given summaries. Returns `None` if there are none.
#[inline]
fn value(
    func: ColumnFn,
    cells: impl Iterator<Item = Summary> + Clone,
    window: &Window<'_>,
    duration: f64,
) -> Option<f64> {
    let base = cells.clone().next()?.base;
    Some(match func {
        ColumnFn::Min => extreme(cells.map(|c| c.min), |v, best| v < best),
        ColumnFn::Max => extreme(cells.map(|c| c.max), |v, best| v > best),
        ColumnFn::Sum => total(cells),
        ColumnFn::Avg => average(cells),
        ColumnFn::Stddev => variance(cells, base).sqrt(),
        ColumnFn::Stdvar => variance(cells, base),
        ColumnFn::Deriv => line(cells, base, window).0,
        ColumnFn::PredictLinear => {
            let (slope, intercept) = line(cells, base, window);
            slope * duration + intercept
        }
    })
}

/// Returns the sum of the values in at least one summary.
#[inline]
pub(super) fn total(cells: impl Iterator<Item = Summary> + Clone) -> f64 {
    let base = cells.clone().next().map_or(0.0, |first| first.base);
    let (n, mut sum) = above(cells, base);
    let bases = n * base;
    // `mul_add` gives the rounding error of `n * base`. Add this error before the product itself,
    // because the error is small.
    sum.add(n.mul_add(base, -bases));
    sum.add(bases);
    if sum.sum.is_infinite() { sum.sum } else { sum.value() }
}

/// Returns the mean of the values in at least one summary.
#[inline]
pub(super) fn average(cells: impl Iterator<Item = Summary> + Clone) -> f64 {
    let base = cells.clone().next().map_or(0.0, |first| first.base);
    let (n, sum) = above(cells, base);
    base + sum.value() / n
}

/// Returns the minimum or maximum of `values`, depending on the comparison `better`. If several
/// values tie, the first one is returned. The result is NaN only if all values are NaN.
fn extreme(mut values: impl Iterator<Item = f64>, better: fn(f64, f64) -> bool) -> f64 {
    let first = values.next().unwrap_or(NAN);
    values.fold(first, |best, v| if better(v, best) || best.is_nan() { v } else { best })
}

/// Returns the number of values and the sum of their differences from `base`.
fn above(cells: impl Iterator<Item = Summary>, base: f64) -> (f64, Sum) {
    let (mut n, mut sum) = (0.0, Sum::default());
    for c in cells {
        n += c.count;
        sum.add(c.sum + c.count * (c.base - base));
    }
    (n, sum)
}

fn variance(cells: impl Iterator<Item = Summary> + Clone, base: f64) -> f64 {
    let (n, sum) = above(cells.clone(), base);
    let mean = sum.value() / n;
    let squares = cells.map(|c| {
        let apart = c.mean_above(base) - mean;
        // The sums are relative to one of the window's values, so this subtraction loses little
        // precision.
        (c.squares - c.sum * (c.sum / c.count)) + c.count * apart * apart
    });
    squares.collect::<Sum>().value() / n
}

/// Returns the slope per second of the least-squares line, and its value at the evaluation time.
fn line(
    cells: impl Iterator<Item = Summary> + Clone,
    base: f64,
    window: &Window<'_>,
) -> (f64, f64) {
    let (n, sum) = above(cells.clone(), base);
    let ages: Sum = cells.clone().map(|c| c.count * c.mean_age(window.end)).collect();
    let (mean, mean_age) = (sum.value() / n, ages.value() / n);
    let (mut covariance, mut variance) = (Sum::default(), Sum::default());
    for c in cells {
        let older = c.mean_age(window.end) - mean_age;
        covariance.add(c.products - c.ages * (c.sum / c.count));
        covariance.add(c.count * older * (c.mean_above(base) - mean));
        variance.add(c.age_squares - c.ages * (c.ages / c.count));
        variance.add(c.count * older * older);
    }
    // The slope was computed against sample age, which decreases as time increases, so negate it.
    // Subtracting from 0 avoids returning −0.
    let slope = 0.0 - covariance.value() / variance.value();
    let after = window.time.saturating_sub(window.end) as f64 + mean_age;
    (slope * 1e3, base + (mean + slope * after))
}
