//! Holds the results of a backfill until they are written as a block.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::{Histogram, LabelMap, Metadata, ResetHint, Series, is_stale, stale_nan};
use varve_promql::value::Value;
use varve_service::OutputSample;

/// Approximate size at which a buffer is full, in bytes.
const CAPACITY_BYTES: usize = 32 << 20;

/// A timestamp with a value, or with `None` for a staleness marker.
pub(super) type Point = (i64, Option<Value>);

/// Results whose timestamps are within one UTC day.
#[derive(Default)]
pub(super) struct Buffer {
    pub(super) series: LabelMap<BufferedSeries>,
    /// The metadata of the recorded metrics, by name.
    pub(super) metadata: BTreeMap<String, Metadata>,
    bytes: usize,
}

/// The new samples of one series.
pub(super) struct BufferedSeries {
    /// The evaluation interval of the series' rule, in milliseconds.
    pub(super) interval: i64,
    pub(super) points: Vec<Point>,
}

impl Buffer {
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= CAPACITY_BYTES
    }

    /// Adds the output of one evaluation, with the timestamp `time`.
    pub(super) fn push(&mut self, output: Vec<OutputSample>, time: i64, interval: i64) {
        for OutputSample { labels, value, metadata } in output {
            self.bytes += size_of::<Point>();
            if let Some(Value::Histogram(histogram)) = &value {
                self.bytes += histogram.memory();
            }
            let series = self.series.entry(labels).or_insert_with_key(|labels| {
                self.bytes += labels.memory() + size_of::<Series>();
                self.metadata.extend(metadata.map(|m| (labels.metric_name().to_owned(), m)));
                BufferedSeries { interval, points: Vec::new() }
            });
            series.points.push((time, value));
        }
    }
}

impl BufferedSeries {
    /// Returns the number of points that are not staleness markers.
    pub(super) fn sample_count(&self) -> usize {
        self.points.iter().filter(|(_, value)| value.is_some()).count()
    }

    /// Sorts the points and keeps one per timestamp. Several rules can write the same series.
    pub(super) fn deduplicate(&mut self) {
        self.points.sort_by_key(|(time, value)| (*time, value.is_none()));
        self.points.dedup_by_key(|(time, _)| *time);
    }

    /// Removes the points for whose evaluation `stored` has a result: a sample within half an
    /// interval, because an earlier evaluation may have used other slots.
    ///
    /// A stored staleness marker only prevents another marker.
    pub(super) fn remove_stored(&mut self, Series { floats, histograms, .. }: &Series) {
        let tolerance = self.interval / 2;
        self.points.retain(|(time, value)| {
            let near = |times: &[i64]| {
                let first = times.partition_point(|stored| *stored < time - tolerance);
                first..times.partition_point(|stored| *stored <= time + tolerance)
            };
            let floats = floats.values[near(&floats.times)].iter().map(|value| is_stale(*value));
            let histograms =
                histograms.values[near(&histograms.times)].iter().map(|h| h.is_stale());
            floats.chain(histograms).all(|is_marker| is_marker && value.is_some())
        });
    }

    /// Converts the points, which must be deduplicated, to the columns of a series without labels.
    pub(super) fn into_series(self) -> Series {
        let mut series = Series::default();
        for (time, value) in self.points {
            match value {
                None => series.floats.push(time, stale_nan(), 0),
                Some(Value::Float(value)) => series.floats.push(time, value, 0),
                Some(Value::Histogram(mut value)) => {
                    // This hint refers to the previous sample of the input series.
                    if value.reset_hint == ResetHint::NotCounterReset {
                        let reset_hint = ResetHint::Unknown;
                        value = Arc::new(Histogram { reset_hint, ..Histogram::clone(&value) });
                    }
                    series.histograms.push(time, value, 0);
                }
            }
        }
        series
    }
}
