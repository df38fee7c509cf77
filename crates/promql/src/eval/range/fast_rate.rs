//! The fast path of `rate`, `increase` and `delta` for series that contain only floats.
//!
//! The fast path does not handle histograms, start timestamps or annotations. It first finds the
//! samples in the ranges of several steps. It then extrapolates the results of all these steps at
//! once with SIMD, because extrapolation needs many divisions. The `rate` module has the general
//! implementation.

use fearless_simd::{Level, dispatch};

use super::rate::{Extrapolation, Kind, Resets, zero};
use super::window::Bounds;
use super::{RangeSeries, Scope};
use crate::eval::sample_stats::Counts;
use crate::plan::{Grid, RangeCall, RangeFn, RangeFrom};

/// Number of steps that are computed together, one per SIMD lane.
const LANES: usize = 16;

/// Returns whether [`rates`] supports this call and series.
pub(super) fn supports(call: &RangeCall, s: &RangeSeries, resets: &Resets) -> bool {
    matches!(call.func, RangeFn::Rate | RangeFn::Increase | RangeFn::Delta)
        && call.source.extended.is_none()
        && s.histograms.is_empty()
        && (!resets.starts || s.floats.starts.is_empty())
}

/// The inputs for extrapolating the results of up to `LANES` steps, with one array element per
/// step. Times are in milliseconds.
#[derive(Default)]
struct Lanes {
    to_start: [f64; LANES],
    sampled: [f64; LANES],
    to_end: [f64; LANES],
    /// Number of intervals between samples, or 0 if the step has no result.
    gaps: [f64; LANES],
    first: [f64; LANES],
    increase: [f64; LANES],
}

impl Lanes {
    /// Computes the extrapolated result of each step and writes it to the step's element of
    /// `cells`. The elements of steps without a result are left unchanged.
    #[inline(always)]
    fn extrapolate(&self, range_seconds: f64, kind: Kind, cells: &mut [f64]) {
        let Self { to_start, sampled, to_end, gaps, first, increase } = self;
        let mut results = [0.0; LANES];
        for i in 0..LANES {
            let extrapolation =
                Extrapolation::of_millis(to_start[i], sampled[i], to_end[i], gaps[i]);
            results[i] = increase[i]
                * extrapolation.factor(range_seconds, kind, zero(first[i], increase[i]));
        }
        for ((cell, result), gaps) in cells.iter_mut().zip(results).zip(gaps) {
            *cell = if *gaps > 0.0 { result } else { *cell };
        }
    }
}

/// Evaluates `rate`, `increase` or `delta` for one series at every step of `grid`.
///
/// Each result is written to the step's element of `cells`. The elements of steps without a result
/// are left unchanged. The samples used are added to the query statistics in `counts`.
///
/// The `omitted` callback receives a time range and the indexes of its samples. It returns the
/// number of further samples in that range that rollups omitted.
pub(super) fn rates(
    scope: &Scope<'_>,
    (call, grid): (&RangeCall, Grid),
    (s, resets): (&RangeSeries, &Resets),
    mut omitted: impl FnMut((i64, i64), std::ops::Range<usize>) -> usize,
    counts: &mut Counts,
    cells: &mut [f64],
) {
    let (source, kind) = (&call.source, Kind::of(call.func));
    let stored = matches!(source.from, RangeFrom::Series { .. });
    let (times, values) = (&s.floats.times[..], &s.floats.values[..]);
    let (mut window, mut seen, mut pending_resets) = (Bounds::default(), 0, &resets.all[..]);
    let (mut lanes, level) = (Lanes::default(), Level::new());
    let active = source.steps_with(&grid, [times]);
    for (cells, steps) in cells[active.clone()].chunks_mut(LANES).zip(active.step_by(LANES)) {
        for (lane, step) in (0..cells.len()).zip(steps..) {
            let end = source.lookup.of(grid.time(step));
            let start = end.saturating_sub(source.range);
            let (lo, hi) = window.advance(times, start, end);
            if stored {
                counts.touched[step] += (hi - lo) as u64;
                counts.read[step] += (hi - seen.max(lo)) as u64;
            }
            seen = hi;
            if hi - lo < 2 {
                lanes.gaps[lane] = 0.0;
                continue;
            }
            let mut increase = values[hi - 1] - values[lo];
            // The list of resets is always empty for `delta`, which does not correct for them.
            if !pending_resets.is_empty() {
                pending_resets = &pending_resets
                    [pending_resets.iter().take_while(|reset| reset.at <= lo).count()..];
                let within = pending_resets.iter().take_while(|reset| reset.at < hi);
                within.for_each(|reset| increase += reset.correction);
            }
            let gaps = hi - lo - 1 + omitted((start, end), lo..hi);
            lanes.to_start[lane] = (times[lo] - start) as f64;
            lanes.sampled[lane] = (times[hi - 1] - times[lo]) as f64;
            lanes.to_end[lane] = (end - times[hi - 1]) as f64;
            lanes.gaps[lane] = gaps as i64 as f64;
            (lanes.first[lane], lanes.increase[lane]) = (values[lo], increase);
        }
        dispatch!(level, _ => lanes.extrapolate(scope.range_seconds, kind, cells));
    }
}
