//! The length-delimited protobuf format (`io.prometheus.client.MetricFamily`), which the Go client
//! pushes.

use prost::encoding::{DecodeContext, decode_key, skip_field};
use prost::{DecodeError, Message, decode_length_delimiter};
use varve_model::{Labels, METRIC_NAME, RequestMemory};
use varve_wire::prompb::client::{self, Metric, MetricFamily, MetricType};

use crate::families::{Component, Families, Family, Shape};

/// Number of the field `MetricFamily.metric`.
const METRIC_FIELD: u32 = 4;
/// Maximum ratio of the memory for decoding a metric to its encoded size. An empty label or bucket
/// has two bytes.
const MAX_EXPANSION: usize = 64;

/// Parses length-delimited metric families, and charges them to `memory`. Only the classic buckets
/// of a histogram are used; native buckets are ignored. As in Pushgateway, a family replaces an
/// earlier one of the same name.
///
/// # Errors
/// Fails if the body is malformed, a name or label set is invalid, a metric has a timestamp, a
/// histogram has only native buckets, or a charge fails.
pub fn parse_protobuf(mut body: &[u8], memory: &RequestMemory) -> Result<Vec<Family>, String> {
    let mut families = Families::new(memory);
    while !body.is_empty() {
        let length = decode_length_delimiter(&mut body).map_err(|e| e.to_string())?;
        let (message, rest) = body.split_at_checked(length).ok_or("truncated metric family")?;
        add_family(message, &mut families)?;
        body = rest;
    }
    Ok(families.finish())
}

/// Adds an encoded `MetricFamily`. Its metrics are decoded one at a time, because a decoded metric
/// has several hundred bytes even if it is empty.
fn add_family(message: &[u8], families: &mut Families) -> Result<(), String> {
    let mut family = MetricFamily::default();
    for_each_field(message, |number, field| match number {
        METRIC_FIELD => Ok(()),
        _ => family.merge(field).map_err(|e| e.to_string()),
    })?;
    let name = family.name();
    if name.is_empty() {
        return Err("invalid metric name".to_owned());
    }
    let shape = match family.r#type() {
        MetricType::Counter | MetricType::Gauge | MetricType::Untyped => Shape::Single,
        MetricType::Histogram | MetricType::GaugeHistogram => Shape::Histogram,
        MetricType::Summary => Shape::Summary,
    };
    families.remove(name);
    families.declare(name, shape)?;
    for_each_field(message, |number, field| match number {
        METRIC_FIELD => families.with_temporary(MAX_EXPANSION * field.len(), |families| {
            let decoded = MetricFamily::decode(field).map_err(|e| e.to_string())?;
            decoded.metric.iter().try_for_each(|metric| add_metric(name, metric, families))
        }),
        _ => Ok(()),
    })
}

/// Calls `visit` with the number and the bytes of each field. These bytes include the key, so they
/// are a valid message too.
fn for_each_field(
    mut message: &[u8],
    mut visit: impl FnMut(u32, &[u8]) -> Result<(), String>,
) -> Result<(), String> {
    while !message.is_empty() {
        let start = message;
        let number = skip_next_field(&mut message).map_err(|e| e.to_string())?;
        visit(number, &start[..start.len() - message.len()])?;
    }
    Ok(())
}

/// Advances `message` past its first field, and returns the number of that field.
fn skip_next_field(message: &mut &[u8]) -> Result<u32, DecodeError> {
    let (number, wire_type) = decode_key(message)?;
    skip_field(wire_type, number, message, DecodeContext::default())?;
    Ok(number)
}

fn add_metric(name: &str, metric: &Metric, families: &mut Families) -> Result<(), String> {
    if metric.timestamp_ms.is_some() {
        return Err("pushed metrics must not have timestamps".to_owned());
    }
    let pairs = metric.label.iter().map(|pair| (pair.name(), pair.value()));
    let labels =
        Labels::from_pairs(pairs.chain([(METRIC_NAME, name)])).map_err(|e| e.to_string())?;
    let values = [
        metric.gauge.as_ref().map(client::Gauge::value),
        metric.counter.as_ref().map(client::Counter::value),
        metric.untyped.as_ref().map(client::Untyped::value),
    ];
    if values.iter().all(Option::is_none) {
        // Each metric copies the name of its family, even if it adds no series.
        families.charge(&labels)?;
    }
    for value in values.into_iter().flatten() {
        families.add_single(labels.clone(), value)?;
    }
    let mut set = |component, value| families.set_component(&labels, component, value);
    if let Some(summary) = &metric.summary {
        for entry in &summary.quantile {
            set(Component::Quantile(entry.quantile()), entry.value())?;
        }
        set(Component::Count, summary.sample_count() as f64)?;
        set(Component::Sum, summary.sample_sum())?;
    }
    if let Some(histogram) = &metric.histogram {
        let is_native = !histogram.positive_span.is_empty()
            || !histogram.negative_span.is_empty()
            || histogram.zero_threshold() > 0.0;
        if is_native && !histogram.bucket.iter().any(|bucket| bucket.upper_bound().is_finite()) {
            return Err(format!(
                "histogram {name:?} has only native buckets, which a push cannot store; add \
                 classic buckets, or send the histogram with remote write or OTLP"
            ));
        }
        let count = |float: f64, integer: u64| if float == 0.0 { integer as f64 } else { float };
        for bucket in &histogram.bucket {
            let observed = count(bucket.cumulative_count_float(), bucket.cumulative_count());
            set(Component::Bucket(bucket.upper_bound()), observed)?;
        }
        set(Component::Count, count(histogram.sample_count_float(), histogram.sample_count()))?;
        set(Component::Sum, histogram.sample_sum())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use varve_wire::prompb::client::{Bucket, BucketSpan, Gauge, Histogram, LabelPair};

    use super::*;

    fn parse_protobuf(body: &[u8]) -> Result<Vec<Family>, String> {
        super::parse_protobuf(body, &RequestMemory::default())
    }

    #[test]
    fn metrics_without_values_are_charged() {
        let metric = vec![Metric::default(); 1000];
        let family = MetricFamily { name: Some("a".into()), metric, ..MetricFamily::default() };
        let memory = RequestMemory::with_limit(100 << 10, "the setting");
        let body = family.encode_length_delimited_to_vec();
        let error = super::parse_protobuf(&body, &memory).unwrap_err();
        assert!(error.contains("the setting"), "{error}");
    }

    #[test]
    fn gauges_and_histograms_are_parsed_and_malformed_bodies_rejected() {
        let label = vec![LabelPair { name: Some("a".into()), value: Some("b".into()) }];
        let gauge = Some(Gauge { value: Some(5.0) });
        let bucket =
            vec![Bucket { cumulative_count: Some(2), upper_bound: Some(1.0), ..Bucket::default() }];
        let histogram = Histogram {
            sample_count_float: Some(3.5),
            sample_sum: Some(4.5),
            bucket,
            ..Histogram::default()
        };
        let family = |name: &str, kind, metric| MetricFamily {
            name: Some(name.to_owned()),
            r#type: Some(kind),
            metric: vec![metric],
            ..MetricFamily::default()
        };
        let all = [
            family("done", 1, Metric { label, gauge, ..Metric::default() }),
            family("took", 4, Metric { histogram: Some(histogram), ..Metric::default() }),
        ];
        let body: Vec<u8> = all.iter().flat_map(Message::encode_length_delimited_to_vec).collect();
        let expected = [
            r#"done: {__name__="done", a="b"} 5"#,
            r#"took: {__name__="took_bucket", le="+Inf"} 3.5"#,
            r#"took: {__name__="took_bucket", le="1.0"} 2"#,
            r#"took: {__name__="took_count"} 3.5"#,
            r#"took: {__name__="took_sum"} 4.5"#,
        ];
        assert_eq!(Family::lines(&parse_protobuf(&body).unwrap()), expected);
        assert!(parse_protobuf(&body[..body.len() - 1]).is_err());
        assert!(parse_protobuf(b"a 1\n").is_err());
    }

    #[test]
    fn native_histogram_needs_a_classic_bucket() {
        for (bounds, is_valid) in [(&[][..], false), (&[f64::INFINITY], false), (&[1.0], true)] {
            let bucket = |bound: &f64| Bucket { upper_bound: Some(*bound), ..Bucket::default() };
            let histogram = Histogram {
                bucket: bounds.iter().map(bucket).collect(),
                positive_span: vec![BucketSpan::default()],
                ..Histogram::default()
            };
            let metric = vec![Metric { histogram: Some(histogram), ..Metric::default() }];
            let (name, r#type) = (Some("took".into()), Some(MetricType::Histogram.into()));
            let family = MetricFamily { name, r#type, metric, ..MetricFamily::default() };
            let parsed = parse_protobuf(&family.encode_length_delimited_to_vec());
            assert_eq!(parsed.is_ok(), is_valid, "{bounds:?}");
        }
    }

    #[test]
    fn labels_repeated_in_many_buckets_cannot_exhaust_memory() {
        let label = vec![LabelPair { name: Some("a".into()), value: Some("b".repeat(1 << 20)) }];
        let bucket = |bound| Bucket { upper_bound: Some(f64::from(bound)), ..Bucket::default() };
        let histogram =
            Histogram { bucket: (0..300).map(bucket).collect(), ..Histogram::default() };
        let metric = vec![Metric { label, histogram: Some(histogram), ..Metric::default() }];
        let family = MetricFamily { name: Some("took".into()), metric, ..MetricFamily::default() };
        let error = parse_protobuf(&family.encode_length_delimited_to_vec()).err().unwrap();
        assert!(error.contains("bytes of memory"), "{error}");
    }
}
