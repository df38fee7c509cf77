//! Converts the samples and rollups of one series to rows.
//!
//! A raw sample is treated as a window of one millisecond, so all resolutions share one row type.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::rollup::{ImportedRollup, Resolution, Rollup, Windows};
use varve_model::{
    Column, FloatSamples, Histogram, HistogramSamples, Series, Sum, TimeRange, is_stale, nan_max,
    nan_min,
};

/// The samples of one series in one window, without stale markers.
#[derive(Default)]
pub(super) struct Row {
    /// The end of the window, in milliseconds since the epoch.
    pub(super) timestamp: i64,
    /// The time of the last sample.
    pub(super) last_time: i64,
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
    /// Adds other samples of the same window.
    fn merge(&mut self, mut later: Self) {
        if later.last_time < self.last_time {
            later.timestamp = self.timestamp;
            std::mem::swap(self, &mut later);
        }
        self.last_time = later.last_time;
        self.float_count += later.float_count;
        self.histogram_count += later.histogram_count;
        self.sum.add(later.sum.value());
        self.min = self.min.into_iter().chain(later.min).reduce(|a, b| nan_min(&[a, b]));
        self.max = self.max.into_iter().chain(later.max).reduce(|a, b| nan_max(&[a, b]));
        self.last_float = later.last_float.or(self.last_float);
        self.last_histogram = later.last_histogram.or(self.last_histogram.take());
        self.observations.add(later.observations.value());
        self.observed_sum.add(later.observed_sum.value());
    }

    fn add_observations(&mut self, histogram: &Histogram) {
        self.observations.add(histogram.count());
        self.observed_sum.add(histogram.sum);
    }
}

/// Rows by the end of their window.
type Rows = BTreeMap<i64, Row>;

/// The data of one series on one day.
pub(super) struct SeriesData {
    pub(super) raw: Series,
    /// The rollups that replace expired raw samples.
    derived: Vec<Rollup>,
    /// The parts of imported rollups in which the series has no other data.
    imported: Vec<Rollup>,
}

impl SeriesData {
    pub(super) fn new(raw: Series, derived: Vec<Rollup>, imported: Vec<ImportedRollup>) -> Self {
        if imported.is_empty() {
            return Self { raw, derived, imported: Vec::new() };
        }
        let (mut floats, mut histograms) = (raw.floats.clone(), raw.histograms.clone());
        for rollup in &derived {
            floats = floats.merge(rollup.floats.clone());
            histograms = histograms.merge(rollup.histograms.clone());
        }
        let windows = Windows::join(derived.iter().map(|rollup| rollup.windows.clone()));
        let imported =
            Rollup { floats, histograms, windows }.missing_parts(imported, TimeRange::ALL);
        Self { raw, derived, imported }
    }

    /// Returns the finest resolution whose rows include all imported windows.
    pub(super) fn finest_complete_resolution(&self) -> Resolution {
        self.imported.iter().map(|part| part.windows.resolution()).max().unwrap_or_default()
    }

    /// Returns the rows in time order. As in a query, a derived window takes precedence over the raw
    /// samples in that window. Imported windows that are longer than `resolution` are omitted.
    pub(super) fn rows(&self, resolution: Resolution) -> impl Iterator<Item = Row> {
        let mut rows = sample_rows(&self.raw.floats, &self.raw.histograms, resolution);
        rows.extend(self.derived.iter().rev().flat_map(|rollup| rollup_rows(rollup, resolution)));
        for part in self.imported.iter().filter(|part| part.windows.resolution() <= resolution) {
            for (end, row) in rollup_rows(part, part.windows.resolution()) {
                row_at(&mut rows, end, resolution).merge(row);
            }
        }
        rows.into_values()
    }
}

fn row_at(rows: &mut Rows, time: i64, resolution: Resolution) -> &mut Row {
    let timestamp = resolution.window(time).end;
    rows.entry(timestamp).or_insert_with(|| Row {
        timestamp,
        last_time: i64::MIN,
        ..Row::default()
    })
}

/// Returns a row for each window of a rollup, or for each kept sample if `resolution` is raw.
fn rollup_rows(rollup: &Rollup, resolution: Resolution) -> Rows {
    let mut rows = sample_rows(&rollup.floats, &rollup.histograms, resolution);
    if resolution != Resolution::Raw {
        add_omitted_samples(&mut rows, rollup, resolution);
    }
    rows
}

fn sample_rows(
    floats: &FloatSamples,
    histograms: &HistogramSamples,
    resolution: Resolution,
) -> Rows {
    let mut rows = Rows::new();
    for (&time, &value) in floats.times.iter().zip(&floats.values).filter(|s| !is_stale(*s.1)) {
        let row = row_at(&mut rows, time, resolution);
        row.last_time = time;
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
        row.last_time = row.last_time.max(time);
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
