//! Emulates reading a series from rollups (downsampled data).
//!
//! Each time range is read at the coarsest resolution that the query allows: one-hour windows,
//! five-minute windows or raw samples.

use std::sync::Arc;

use varve_model::rollup::{Resolution, Rollup, Windows};
use varve_model::{FloatSamples, HistogramSamples, Series, TimeRange};
use varve_promql::source::Selection;

/// Returns `s` as a rollup read for `selection` would return it. The `Series` has the samples that
/// are stored unchanged, and the `Windows` have the aggregates of each window.
pub(super) fn read_with_rollups(s: &Series, selection: &Selection) -> (Series, Windows) {
    let mut rollup = Rollup::default();
    let hour = |t: i64| Resolution::Hour.window(t);
    let times = [&s.floats.times, &s.histograms.times].into_iter().flatten();
    let mut hours: Vec<TimeRange> = times.map(|t| hour(*t)).collect();
    hours.sort_unstable();
    hours.dedup();
    for time in hours.into_iter().filter(|time| time.overlaps(&selection.range)) {
        roll_up(s, time, Resolution::Hour, selection, &mut rollup);
    }
    let Rollup { floats, histograms, windows } = rollup;
    (Series { labels: s.labels.clone(), floats, histograms }, windows)
}

/// Adds the samples in `time` to `out`, rolled up to `resolution`. Falls back to the next finer
/// resolution for the time ranges in which the query cannot use `resolution`.
fn roll_up(
    s: &Series,
    time: TimeRange,
    resolution: Resolution,
    selection: &Selection,
    out: &mut Rollup,
) {
    let mut from = time.start;
    for unusable in selection.rollups.unusable_ranges(resolution, time) {
        add(s, TimeRange::new(from, unusable.start), resolution, out);
        match resolution {
            Resolution::Hour => roll_up(s, unusable, Resolution::FiveMinutes, selection, out),
            _ => add(s, unusable, Resolution::Raw, out),
        }
        from = unusable.end;
    }
    add(s, TimeRange::new(from, time.end), resolution, out);
}

/// Adds the samples in `time`, either raw or rolled up to `resolution`.
fn add(s: &Series, time: TimeRange, resolution: Resolution, out: &mut Rollup) {
    let (mut floats, mut histograms) = <(FloatSamples, HistogramSamples)>::default();
    let (f, h) = match resolution {
        Resolution::Raw => (&mut out.floats, &mut out.histograms),
        _ => (&mut floats, &mut histograms),
    };
    for i in (0..s.floats.len()).filter(|i| time.contains(s.floats.times[*i])) {
        f.push(s.floats.times[i], s.floats.values[i], s.floats.start(i));
    }
    for i in (0..s.histograms.len()).filter(|i| time.contains(s.histograms.times[*i])) {
        let value = Arc::clone(&s.histograms.values[i]);
        h.push(s.histograms.times[i], value, s.histograms.start(i));
    }
    out.extend(resolution, &floats, &histograms);
}
