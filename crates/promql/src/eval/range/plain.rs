//! `rate`, `increase` and `delta` of series of nothing but floats, as most are,
//! without what histograms, start timestamps and annotations ask for. The windows of
//! some steps are found first; then the arithmetic of [`rate`], which is mostly
//! divisions, is done for all of them side by side.
//!
//! [`rate`]: super::rate

use fearless_simd::{Level, dispatch};

use super::rate::{Kind, Reach, Resets, zero};
use super::window::Bounds;
use super::{RangeSeries, Scope};
use crate::eval::sample_stats::Counts;
use crate::plan::{Grid, RangeCall, RangeFn, RangeFrom};

/// Steps that are reckoned side by side.
const LANES: usize = 16;

/// Whether [`rates`] can do a call on a series.
pub(super) fn fits(call: &RangeCall, s: &RangeSeries, resets: &Resets) -> bool {
    matches!(call.func, RangeFn::Rate | RangeFn::Increase | RangeFn::Delta)
        && call.source.extended.is_none()
        && s.histograms.is_empty()
        && (!resets.starts || s.floats.starts.is_empty())
}

/// What the windows of some steps hold, a column each. Times are in milliseconds.
#[derive(Default)]
struct Lanes {
    to_start: [f64; LANES],
    sampled: [f64; LANES],
    to_end: [f64; LANES],
    /// Between samples; 0 = the step has no result.
    gaps: [f64; LANES],
    first: [f64; LANES],
    increase: [f64; LANES],
}

impl Lanes {
    /// Sets the cells of the steps that have a result.
    #[inline(always)]
    fn extrapolate(&self, range_seconds: f64, kind: Kind, cells: &mut [f64]) {
        let Self { to_start, sampled, to_end, gaps, first, increase } = self;
        let mut results = [0.0; LANES];
        for i in 0..LANES {
            let reach = Reach::of_millis(to_start[i], sampled[i], to_end[i], gaps[i]);
            results[i] =
                increase[i] * reach.factor(range_seconds, kind, zero(first[i], increase[i]));
        }
        for ((cell, result), gaps) in cells.iter_mut().zip(results).zip(gaps) {
            *cell = if *gaps > 0.0 { result } else { *cell };
        }
    }
}

/// Sets the cells of the steps that have a result, and counts samples. `left_out`
/// says how many a range had between those at some places.
pub(super) fn rates(
    scope: &Scope<'_>,
    (call, grid): (&RangeCall, Grid),
    (s, resets): (&RangeSeries, &Resets),
    mut left_out: impl FnMut((i64, i64), std::ops::Range<usize>) -> usize,
    counts: &mut Counts,
    cells: &mut [f64],
) {
    let (source, kind) = (&call.source, Kind::of(call.func));
    let stored = matches!(source.from, RangeFrom::Series { .. });
    let (times, values) = (&s.floats.times[..], &s.floats.values[..]);
    let (mut window, mut seen, mut ahead) = (Bounds::default(), 0, &resets.all[..]);
    let (mut lanes, level) = (Lanes::default(), Level::new());
    for (cells, steps) in cells.chunks_mut(LANES).zip((0..).step_by(LANES)) {
        for (lane, step) in (0..cells.len()).zip(steps..) {
            let end = source.lookup.of(grid.time(step));
            let start = end.saturating_sub(source.range);
            let (lo, hi) = window.of(times, start, end);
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
            // Only counters have any.
            if !ahead.is_empty() {
                ahead = &ahead[ahead.iter().take_while(|reset| reset.at <= lo).count()..];
                let within = ahead.iter().take_while(|reset| reset.at < hi);
                within.for_each(|reset| increase += reset.lost);
            }
            let gaps = hi - lo - 1 + left_out((start, end), lo..hi);
            lanes.to_start[lane] = (times[lo] - start) as f64;
            lanes.sampled[lane] = (times[hi - 1] - times[lo]) as f64;
            lanes.to_end[lane] = (end - times[hi - 1]) as f64;
            lanes.gaps[lane] = gaps as i64 as f64;
            (lanes.first[lane], lanes.increase[lane]) = (values[lo], increase);
        }
        dispatch!(level, _ => lanes.extrapolate(scope.range_seconds, kind, cells));
    }
}
