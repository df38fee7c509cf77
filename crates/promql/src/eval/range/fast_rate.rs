//! The fast path of `rate`, `increase` and `delta` for series that contain only floats.
//!
//! The fast path does not handle histograms, start timestamps or annotations. With the samples and
//! the factor of each step (`steps`), a result is one subtraction and one multiplication. The `rate`
//! module has the formulas.

use std::ops::Range;

use varve_model::Error;

use super::rate::{Edges, Kind, Resets, zero};
use super::steps::{StepCache, Steps, range_of};
use super::{RangeSeries, Scope};
use crate::eval::sample_stats::Counts;
use crate::plan::{Grid, RangeCall};

/// Returns whether [`rates`] supports this call and series.
pub(super) fn supports(call: &RangeCall, s: &RangeSeries, resets: &Resets) -> bool {
    Kind::extrapolates(call.func)
        && call.source.extended.is_none()
        && s.histograms.is_empty()
        && (!resets.starts || s.floats.starts.is_empty())
}

/// Evaluates `rate`, `increase` or `delta` for one series with rollups at every step of the grid.
///
/// Each result is written to the step's element of `cells`. The elements of steps without a result
/// are left unchanged. The samples used are added to the query statistics in `counts`.
///
/// The `omitted` callback receives a time range and the indexes of its samples. It returns the
/// number of further samples in that range that rollups omitted.
pub(super) fn rates(
    scope: &Scope<'_>,
    call: (&RangeCall, Grid),
    series: (&RangeSeries, &Resets),
    omitted: impl FnMut((i64, i64), Range<usize>) -> usize,
    counts: &mut Counts,
    cells: &mut [f64],
) -> Result<(), Error> {
    let mut buffers = StepCache::default();
    let steps = buffers.of_rollups(scope, call, &series.0.floats.times, omitted)?;
    steps.count(call.0, counts);
    apply(scope, call, series, &steps, cells);
    Ok(())
}

/// Computes the results from the values.
pub(super) fn apply(
    scope: &Scope<'_>,
    call: (&RangeCall, Grid),
    (s, resets): (&RangeSeries, &Resets),
    steps: &Steps<'_>,
    cells: &mut [f64],
) {
    let (values, cells, kind) =
        (&s.floats.values[..], &mut cells[steps.first..], Kind::of(call.0.func));
    // The list of resets is always empty for `delta`, which does not correct for them.
    let (mut next, mut pending) = (0, &resets.all[..]);
    while let Some(i) = plain_steps(
        steps,
        next,
        values,
        pending.first().map_or(values.len(), |reset| reset.at),
        cells,
    ) {
        let (lo, hi) = (steps.starts[i] as usize, steps.ends[i] as usize);
        pending = &pending[pending.iter().take_while(|reset| reset.at <= lo).count()..];
        let within = pending.iter().take_while(|reset| reset.at < hi);
        let increase =
            within.fold(values[hi - 1] - values[lo], |sum, reset| sum + reset.correction);
        let mut factor = steps.factors[i];
        if may_reach_zero(values[lo], increase, hi - lo) {
            let (range, omitted) =
                (range_of(call, steps.first + i), steps.omitted.get(i).copied().unwrap_or(0));
            let edges = Edges::of(range, &s.floats.times[lo..hi], omitted, 0);
            factor = edges
                .factor(scope.range_seconds, kind, zero(values[lo], increase))
                .unwrap_or(factor);
        }
        (cells[i], next) = (increase * factor, i + 1);
    }
}

/// Computes the steps from index `from` onward. Stops at the first step that needs its own factor or
/// that reaches the sample at index `reset`, and returns the index of that step.
#[inline(never)]
fn plain_steps(
    steps: &Steps<'_>,
    from: usize,
    values: &[f64],
    reset: usize,
    cells: &mut [f64],
) -> Option<usize> {
    let (count, before_reset) = (steps.starts.len(), &values[..reset.min(values.len())]);
    let (starts, ends, factors, cells) =
        (steps.starts, &steps.ends[..count], &steps.factors[..count], &mut cells[..count]);
    for i in from..count {
        let (lo, hi) = (starts[i] as usize, ends[i] as usize);
        if hi < lo + 2 {
            continue;
        }
        match before_reset.get(lo..hi) {
            Some(&[first, .., last]) if !may_reach_zero(first, last - first, hi - lo) => {
                cells[i] = (last - first) * factors[i];
            }
            _ => return Some(i),
        }
    }
    None
}

/// Returns whether extrapolation could take a counter below zero, which changes the factor. The
/// extrapolation is less than 1.1 times the average interval between the `samples`.
#[inline(always)]
fn may_reach_zero(first: f64, increase: f64, samples: usize) -> bool {
    first * (0.5 * f64::from(samples as u32 - 1)) < increase
}
