//! Merges the samples that several sources return for the same series.

use std::sync::Arc;

use varve_block::ha::Point;
use varve_model::{Histogram, Labels, Series};

/// A float or histogram sample value.
enum Value {
    Float(f64),
    Histogram(Arc<Histogram>),
}

/// Merges possibly overlapping parts of a series, keeping one sample per timestamp.
pub(crate) fn merge_parts(labels: Labels, parts: Vec<Series>) -> Series {
    merge_filtered(labels, (0..).zip(parts).collect(), |_, _| true)
}

/// Merges parts of a series, keeping the samples for which `accept` returns true.
///
/// `accept` is called in time order. It receives the source and the sample.
pub(crate) fn merge_filtered(
    labels: Labels,
    mut parts: Vec<(u16, Series)>,
    mut accept: impl FnMut(u16, Point) -> bool,
) -> Series {
    if parts.len() == 1 {
        return parts.remove(0).1;
    }
    let mut samples = Vec::new();
    for (source, Series { floats, histograms, .. }) in &parts {
        let float = |at: usize| {
            let (value, start) = (floats.values[at], floats.start(at));
            (floats.times[at], *source, start, Value::Float(value))
        };
        let histogram = |at: usize| {
            let value = Value::Histogram(Arc::clone(&histograms.values[at]));
            (histograms.times[at], *source, histograms.start(at), value)
        };
        samples.extend((0..floats.len()).map(float));
        samples.extend((0..histograms.len()).map(histogram));
    }
    samples.sort_by_key(|(time, source, ..)| (*time, *source));
    let (mut series, mut last) = (Series { labels, ..Series::default() }, None);
    for (time, source, start, value) in samples {
        let point = match &value {
            Value::Float(value) => Point::float(time, *value),
            Value::Histogram(histogram) => Point::histogram(time, histogram),
        };
        if !accept(source, point.with_start(start)) || last == Some(time) {
            continue;
        }
        last = Some(time);
        match value {
            Value::Float(value) => series.floats.push(time, value, start),
            Value::Histogram(value) => series.histograms.push(time, value, start),
        }
    }
    series
}
