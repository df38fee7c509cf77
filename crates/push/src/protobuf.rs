//! The length-delimited protobuf format (`io.prometheus.client.MetricFamily`), which the Go client
//! pushes.

use prost::Message;
use varve_model::{Labels, METRIC_NAME, MetricType};
use varve_wire::prompb::client::{self, Metric, MetricFamily};

use crate::{Families, Family};

/// Parses length-delimited metric families. Only the classic buckets of a histogram are used;
/// native buckets are ignored.
///
/// # Errors
/// Fails if the body is malformed, a name or label set is invalid, or a metric has a timestamp.
pub fn parse_protobuf(mut body: &[u8]) -> Result<Vec<Family>, String> {
    let mut families = Families::default();
    while !body.is_empty() {
        let message =
            MetricFamily::decode_length_delimited(&mut body).map_err(|e| e.to_string())?;
        let name = message.name.clone().unwrap_or_default();
        if name.is_empty() {
            return Err("invalid metric name".to_owned());
        }
        let family = families.named(&name);
        family.help = message.help.clone().unwrap_or_default();
        family.kind = match message.r#type() {
            client::MetricType::Gauge => MetricType::Gauge,
            client::MetricType::Summary => MetricType::Summary,
            client::MetricType::Untyped => MetricType::Unknown,
            client::MetricType::Histogram => MetricType::Histogram,
            client::MetricType::Counter | client::MetricType::GaugeHistogram => MetricType::Counter,
        };
        for metric in &message.metric {
            add_series(metric, family)?;
        }
    }
    families.0.retain(|family| !family.series.is_empty());
    Ok(families.0)
}

fn add_series(metric: &Metric, family: &mut Family) -> Result<(), String> {
    if metric.timestamp_ms.is_some() {
        return Err("pushed metrics must not have timestamps".to_owned());
    }
    let name = family.name.clone();
    let mut push = |suffix: &str, label: Option<(&str, String)>, value: f64| {
        let pairs = metric.label.iter().map(|pair| {
            (pair.name.clone().unwrap_or_default(), pair.value.clone().unwrap_or_default())
        });
        let label = label.map(|(name, value)| (name.to_owned(), value));
        let named = (METRIC_NAME.to_owned(), format!("{name}{suffix}"));
        let labels = Labels::from_pairs(pairs.chain(label).chain([named]));
        family.series.push((labels.map_err(|e| e.to_string())?, value));
        Ok::<_, String>(())
    };
    let values = [
        metric.gauge.as_ref().map(client::Gauge::value),
        metric.counter.as_ref().map(client::Counter::value),
        metric.untyped.as_ref().map(client::Untyped::value),
    ];
    for value in values.into_iter().flatten() {
        push("", None, value)?;
    }
    if let Some(summary) = &metric.summary {
        for entry in &summary.quantile {
            let quantile = entry.quantile.unwrap_or(0.0).to_string();
            push("", Some(("quantile", quantile)), entry.value.unwrap_or(0.0))?;
        }
        push("_count", None, summary.sample_count.unwrap_or(0) as f64)?;
        push("_sum", None, summary.sample_sum.unwrap_or(0.0))?;
    }
    if let Some(histogram) = &metric.histogram {
        let count = histogram.sample_count.unwrap_or(0) as f64;
        for bucket in &histogram.bucket {
            let bound = bucket.upper_bound.unwrap_or(0.0);
            if bound.is_finite() {
                let observed = bucket.cumulative_count.unwrap_or(0) as f64;
                push("_bucket", Some(("le", bound.to_string())), observed)?;
            }
        }
        push("_bucket", Some(("le", "+Inf".to_owned())), count)?;
        push("_count", None, count)?;
        push("_sum", None, histogram.sample_sum.unwrap_or(0.0))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use varve_wire::prompb::client::{Bucket, Gauge, Histogram, LabelPair};

    use super::*;

    #[test]
    fn gauges_and_histograms_are_parsed_and_malformed_bodies_rejected() {
        let label = vec![LabelPair { name: Some("a".into()), value: Some("b".into()) }];
        let gauge = Some(Gauge { value: Some(5.0) });
        let bucket =
            vec![Bucket { cumulative_count: Some(2), upper_bound: Some(0.5), ..Bucket::default() }];
        let histogram = Histogram {
            sample_count: Some(3),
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
        let read = parse_protobuf(&body).unwrap();
        let names: Vec<_> =
            read.iter().flat_map(|f| &f.series).map(|(l, v)| format!("{l} {v}")).collect();
        let expected = [
            r#"{__name__="done", a="b"} 5"#,
            r#"{__name__="took_bucket", le="0.5"} 2"#,
            r#"{__name__="took_bucket", le="+Inf"} 3"#,
            r#"{__name__="took_count"} 3"#,
            r#"{__name__="took_sum"} 4.5"#,
        ];
        assert_eq!(names, expected);
        assert!(parse_protobuf(&body[..body.len() - 1]).is_err());
        assert!(parse_protobuf(b"a 1\n").is_err());
    }
}
