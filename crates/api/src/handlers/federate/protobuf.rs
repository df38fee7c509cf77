//! The protobuf exposition format, the only format that supports native histograms.

use varve_model::{Counts, Histogram, Span};
use varve_promql::value::{InstantSample, Value};
use varve_wire::prompb::client;
use varve_wire::prompb::client::{Bucket, BucketSpan, LabelPair, Metric, Untyped};

use super::convert::{classic, classic_count, labels};
use super::names::Escaping;

/// Converts a sample to a `Metric` message.
pub(super) fn metric(escaping: Escaping, sample: &InstantSample) -> Metric {
    let label = |(name, value): (&str, &str)| LabelPair {
        name: Some(escaping.apply(name).into_owned()),
        value: Some(value.to_owned()),
    };
    let (untyped, histogram) = match &sample.value {
        Value::Float(v) => (Some(Untyped { value: Some(*v) }), None),
        Value::Histogram(h) if h.uses_custom_buckets() => (None, Some(custom(h))),
        Value::Histogram(h) => (None, Some(exponential(h))),
    };
    Metric {
        label: labels(&sample.labels).map(label).collect(),
        untyped,
        histogram,
        timestamp_ms: Some(sample.time_ms),
        ..Metric::default()
    }
}

/// Converts a histogram with custom buckets to a classic histogram.
fn custom(h: &Histogram) -> client::Histogram {
    let bucket = |(bound, sum)| Bucket {
        upper_bound: Some(bound),
        cumulative_count_float: Some(sum),
        ..Bucket::default()
    };
    client::Histogram {
        sample_count_float: Some(classic_count(h)),
        sample_sum: Some(h.sum),
        bucket: classic(h).into_iter().map(bucket).collect(),
        ..client::Histogram::default()
    }
}

fn exponential(h: &Histogram) -> client::Histogram {
    let spans = |spans: &[Span]| {
        spans
            .iter()
            .map(|s| BucketSpan { offset: Some(s.offset), length: Some(s.length) })
            .collect()
    };
    let (positive_count, negative_count) = match &h.counts {
        Counts::Float { positive, negative, .. } => (positive.clone(), negative.clone()),
        Counts::Int { .. } => (Vec::new(), Vec::new()),
    };
    client::Histogram {
        sample_count_float: Some(h.count()),
        sample_sum: Some(h.sum),
        schema: Some(h.schema),
        zero_threshold: Some(h.zero_threshold),
        zero_count_float: Some(h.zero_count()),
        positive_span: spans(&h.positive_spans),
        positive_count,
        negative_span: spans(&h.negative_spans),
        negative_count,
        ..client::Histogram::default()
    }
}
