//! Assembles downsampled windows and raw samples into one series with rollup windows.

use std::mem::take;
use std::sync::Arc;

use varve_model::rollup::Windows;
use varve_model::{Column, FloatSamples, HistogramSamples, Series, TimeRange, is_stale};

use super::histograms::Course;
use super::window::{Values, Window};

/// Adds the kept samples of the `windows` that overlap `range` to `series`, and returns their
/// columns. `windows` must be in time order.
pub(super) fn assemble(series: &mut Series, windows: &[Window], range: TimeRange) -> Windows {
    let mut columns = empty_columns(windows, range);
    let row = |columns: &Windows, time: i64| {
        let row = columns.ranges.partition_point(|range| range.end < time);
        columns.ranges.get(row).is_some_and(|range| range.contains(time)).then_some(row)
    };
    // The columns of a window must include the raw samples in it, such as a sample at its end.
    for (time, value) in series.floats.times.iter().zip(&series.floats.values) {
        if let Some(row) = row(&columns, *time).filter(|_| !is_stale(*value)) {
            add_floats(&mut columns, row, 1, [*value; 3]);
        }
    }
    for (time, value) in series.histograms.times.iter().zip(&series.histograms.values) {
        if let Some(row) = row(&columns, *time).filter(|_| !value.is_stale()) {
            columns.histograms[row] += 1;
        }
    }
    let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
    for (at, Window { times, values, .. }) in windows.iter().enumerate() {
        let Some(row) = row(&columns, times.at(0)) else { continue };
        match values {
            Values::Floats(window) => {
                add_floats(&mut columns, row, times.count, [window.sum, window.min, window.max]);
                columns.reset_corrections[row] += window.correction;
                for &(index, value) in &window.kept {
                    if floats.times.last() < Some(&times.at(index)) {
                        floats.push(times.at(index), value, 0);
                    }
                }
            }
            Values::Histograms(window) => {
                let kept = Course(windows).kept(at);
                columns.histograms[row] = columns.histograms[row].saturating_add(times.count);
                if times.count as usize > kept.len() {
                    let sum = Arc::new(window.omitted_sum(&kept));
                    columns.histogram_sums.push(times.at(times.count - 3), sum, 0);
                }
                for (index, value) in kept {
                    if histograms.times.last() < Some(&times.at(index)) {
                        histograms.push(times.at(index), Arc::new(value), 0);
                    }
                }
            }
        }
    }
    for row in 0..columns.len() {
        columns.sum[row] -= f64::from(columns.floats[row]) * columns.base(row);
    }
    let is_needed = |time: i64| range.contains(time) || row(&columns, time).is_some();
    series.floats = take(&mut series.floats).filter_times(is_needed).merge(floats);
    series.histograms = take(&mut series.histograms).filter_times(is_needed).merge(histograms);
    columns
}

/// Returns an empty row for each rollup window that overlaps `range`. A one-hour window absorbs any
/// five-minute windows in the same hour.
fn empty_columns(windows: &[Window], range: TimeRange) -> Windows {
    let mut ranges: Vec<TimeRange> = windows.iter().map(Window::range).collect();
    ranges.sort_by_key(|window| (window.start, std::cmp::Reverse(window.end)));
    ranges.dedup_by(|later, earlier| later.end <= earlier.end);
    ranges.retain(|window| window.overlaps(&range));
    let rows = ranges.len();
    Windows {
        ranges,
        floats: vec![0; rows],
        histograms: vec![0; rows],
        decreases: vec![0; rows],
        reset_corrections: vec![0.0; rows],
        min: vec![f64::NAN; rows],
        max: vec![f64::NAN; rows],
        sum: vec![0.0; rows],
        ..Windows::default()
    }
}

fn add_floats(columns: &mut Windows, row: usize, count: u32, [sum, min, max]: [f64; 3]) {
    columns.floats[row] = columns.floats[row].saturating_add(count);
    columns.sum[row] += sum;
    columns.min[row] = columns.min[row].min(min);
    columns.max[row] = columns.max[row].max(max);
}
