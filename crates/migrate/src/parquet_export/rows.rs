//! Converts the samples and rollups of one series to rows.
//!
//! A raw sample is treated as a window of one millisecond, so all resolutions share one row type.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::rollup::{Resolution, Rollup};
use varve_model::{
    FloatSamples, Histogram, HistogramSamples, Series, Sum, is_stale, nan_max, nan_min,
};

/// The samples of one series in one window, without stale markers.
#[derive(Default)]
pub(super) struct Row {
    /// The end of the window, in milliseconds since the epoch.
    pub(super) timestamp: i64,
    pub(super) float_count: u32,
    pub(super) histogram_count: u32,
    /// The sum of the floats.
    pub(super) sum: Sum,
    pub(super) min: Option<f64>,
    pub(super) max: Option<f64>,
    pub(super) last_float: Option<f64>,
    pub(super) last_histogram: Option<Arc<Histogram>>,
    /// The sum of the observation counts of all histograms.
    pub(super) observations: Sum,
    /// The sum of the observation sums of all histograms.
    pub(super) observed_sum: Sum,
}

impl Row {
    fn add_observations(&mut self, histogram: &Histogram) {
        self.observations.add(histogram.count());
        self.observed_sum.add(histogram.sum);
    }
}

/// Rows by the end of their window.
type Rows = BTreeMap<i64, Row>;

/// Returns the rows of a series in time order. As in a query, a rollup window takes precedence over
/// the raw samples in that window.
pub(super) fn rows(
    raw: &Series,
    rollups: &[Rollup],
    resolution: Resolution,
) -> impl Iterator<Item = Row> {
    let mut rows = sample_rows(&raw.floats, &raw.histograms, resolution);
    for rollup in rollups.iter().rev() {
        let mut kept = sample_rows(&rollup.floats, &rollup.histograms, resolution);
        if resolution != Resolution::Raw {
            add_omitted_samples(&mut kept, rollup, resolution);
        }
        rows.extend(kept);
    }
    rows.into_values()
}

fn row_at(rows: &mut Rows, time: i64, resolution: Resolution) -> &mut Row {
    let timestamp = resolution.window(time).end;
    rows.entry(timestamp).or_insert_with(|| Row { timestamp, ..Row::default() })
}

fn sample_rows(
    floats: &FloatSamples,
    histograms: &HistogramSamples,
    resolution: Resolution,
) -> Rows {
    let mut rows = Rows::new();
    for (&time, &value) in floats.times.iter().zip(&floats.values).filter(|s| !is_stale(*s.1)) {
        let row = row_at(&mut rows, time, resolution);
        row.float_count += 1;
        row.sum.add(value);
        row.min = Some(nan_min(&[row.min.unwrap_or(value), value]));
        row.max = Some(nan_max(&[row.max.unwrap_or(value), value]));
        row.last_float = Some(value);
    }
    for (&time, value) in
        histograms.times.iter().zip(&histograms.values).filter(|s| !s.1.is_stale())
    {
        let row = row_at(&mut rows, time, resolution);
        row.histogram_count += 1;
        row.add_observations(value);
        row.last_histogram = Some(Arc::clone(value));
    }
    rows
}

/// Completes the rows of a rollup's kept samples with the rollup's aggregate columns.
fn add_omitted_samples(rows: &mut Rows, Rollup { windows, .. }: &Rollup, resolution: Resolution) {
    for (i, window) in windows.ranges.iter().enumerate() {
        let row = row_at(rows, window.end, resolution);
        (row.float_count, row.histogram_count) = (windows.floats[i], windows.histograms[i]);
        if row.float_count > 0 {
            row.sum = Sum::new(windows.base(i).mul_add(row.float_count.into(), windows.sum[i]));
            (row.min, row.max) = (Some(windows.min[i]), Some(windows.max[i]));
        }
    }
    for (&time, sum) in windows.histogram_sums.times.iter().zip(&windows.histogram_sums.values) {
        row_at(rows, time, resolution).add_observations(sum);
    }
}
