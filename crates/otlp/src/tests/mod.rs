//! Conversion tests. The expected series are those that Prometheus 3.16.0 stored for the same
//! requests.

mod names;
mod nulls;

use prost::Message;
use serde_json::{Value, json};
use varve_model::{Histogram, MAX_EXPONENTIAL_SCHEMA, TenantId};
use varve_wire::prompb::v2;
use varve_wire::remote_write::{Fingerprints, Protocol, RawRequest};

use crate::messages::ExportRequest;
use crate::{ConvertedRequest, DeltaPolicy, Encoding, Options, decode, decoded_size};

const T: u64 = 1_700_000_000_001_999_999;

/// Converts a request with one resource and one scope.
fn converted(resource: &Value, metrics: &Value, options: &Options) -> ConvertedRequest {
    let body = json!({"resourceMetrics": [{
        "resource": {"attributes": attributes(resource)},
        "scopeMetrics": [{
            "scope": {"name": "io.lib", "version": "1.2.3", "attributes": attributes(&json!({"team.name": "core"}))},
            "schemaUrl": "https://schema",
            "metrics": metrics,
        }],
    }]});
    convert(
        &decode(body.to_string().as_bytes(), Encoding::Json).unwrap(),
        options,
        &DeltaPolicy::Disabled,
    )
}

fn convert(request: &ExportRequest, options: &Options, deltas: &DeltaPolicy) -> ConvertedRequest {
    crate::convert(request, options, deltas, &Default::default()).unwrap()
}

fn attributes(pairs: &Value) -> Value {
    let pairs = pairs.as_object().unwrap().iter();
    let value = |v: &Value| match v {
        Value::String(text) => json!({"stringValue": text}),
        Value::Bool(on) => json!({"boolValue": on}),
        Value::Number(n) if n.is_i64() => json!({"intValue": n.to_string()}),
        Value::Number(n) => json!({"doubleValue": n}),
        other => other.clone(),
    };
    pairs.map(|(key, v)| json!({"key": key, "value": value(v)})).collect()
}

fn gauge(name: &str, labels: &Value, value: f64) -> Value {
    let point =
        json!({"attributes": attributes(labels), "timeUnixNano": T.to_string(), "asDouble": value});
    json!({"name": name, "gauge": {"dataPoints": [point]}})
}

/// Formats each series with its samples as text, in sorted order.
fn format_series(request: &v2::Request) -> Vec<String> {
    let message = request.encode_to_vec();
    let raw = RawRequest::new(Protocol::V2, message, 1 << 20);
    let fingerprints = Fingerprints::new([1; 16]).tenant(&TenantId::anonymous());
    let mut lines = Vec::new();
    raw.walk(&fingerprints, |_, group, budget| {
        for series in group {
            let mut pairs = series.labels(budget)?.unwrap();
            pairs.sort_unstable();
            let name = series.metric_name();
            let labels = pairs.iter().filter(|(name, _)| *name != "__name__");
            let labels: Vec<String> =
                labels.map(|(name, value)| format!("{name}={value:?}")).collect();
            let mut text = format!("{}{{{}}}", String::from_utf8_lossy(name), labels.join(","));
            for sample in series.floats.iter() {
                text += &format!(" {}", sample.value);
            }
            for histogram in &series.histograms {
                text += &format!(" {}", format_histogram(histogram.value.as_ref().unwrap()));
            }
            for exemplar in &series.exemplars {
                text += &format!(" # {:?} {}", exemplar.labels.as_ref().unwrap(), exemplar.value);
            }
            lines.push(text);
        }
        Ok(())
    })
    .unwrap();
    lines.sort();
    lines
}

/// Formats a histogram at the resolution at which the distributor would store it.
fn format_histogram(h: &Histogram) -> String {
    let mut h = h.clone();
    h.reduce_resolution(MAX_EXPONENTIAL_SCHEMA).unwrap();
    let full = |buckets: Vec<(i32, f64)>| -> Vec<_> {
        buckets.into_iter().filter(|(_, count)| *count > 0.0).collect()
    };
    let (above, below) = (full(h.positive().collect()), full(h.negative().collect()));
    format!("schema {} sum {} {above:?} {below:?} {:?}", h.schema, h.sum, h.custom_bounds)
}

#[test]
fn attributes_become_labels() {
    let cases = [
        (
            json!({"1st": "a", "_x": "b", "__private": "c"}),
            r#"__private="c",key_1st="a",key_x="b""#,
        ),
        (
            json!({"a__b": "f", "a b": "j", "k:v": "h", "größe": "g"}),
            r#"a__b="f",a_b="j",gr__e="g",k_v="h""#,
        ),
        (json!({"a-b": "0", "a.b": "1", "a_b": "2"}), r#"a_b="0;1;2""#),
        (json!({"a.b": "1", "a_b": ""}), r#"a_b="1;""#),
        (json!({"x": "", "__name__": "other", "le": "5"}), r#"le="5""#),
        (
            json!({"a": 5, "b": 0.1, "c": 1.0, "d": 1e21, "e": true}),
            r#"a="5",b="0.1",c="1",d="1e+21",e="true""#,
        ),
        (json!({"job": "mine", "instance": "mine"}), r#"instance="mine",job="s""#),
    ];
    for (given, expected) in cases {
        let with_job = if expected.contains("job=") {
            expected.to_owned()
        } else {
            format!("{expected},job=\"s\"")
        };
        let mut sorted: Vec<&str> = with_job.split(',').collect();
        sorted.sort_unstable();
        let out = converted(
            &json!({"service.name": "s"}),
            &json!([gauge("m", &given, 1.0)]),
            &Options::default(),
        );
        assert_eq!(format_series(&out.series), [format!("m{{{}}} 1", sorted.join(","))], "{given}");
        assert_eq!(out.rejected.points, 0);
    }
}

#[test]
fn only_invalid_data_points_are_rejected() {
    let delta = json!({"name": "d", "sum": {"aggregationTemporality": 1, "isMonotonic": true,
        "dataPoints": [{"timeUnixNano": T, "asInt": 5}, {"timeUnixNano": T, "asInt": "7"}]}});
    let metrics =
        json!([gauge("good", &json!({}), 1.0), gauge("bad", &json!({"日本": "x"}), 1.0), delta]);
    let out = converted(&json!({"service.name": "s"}), &metrics, &Options::default());
    assert_eq!(format_series(&out.series), [r#"good{job="s"} 1"#]);
    assert_eq!((out.points, out.rejected.points), (4, 3));
    let message = out.rejected.message();
    assert!(
        message.contains("日本") && message.contains("otlp_native_delta_ingestion"),
        "{message}"
    );
}

#[test]
fn deltas_are_rejected_if_credentials_add_a_replica_label() {
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [
        {"name": "d", "sum": {"aggregationTemporality": 1, "dataPoints": [{"timeUnixNano": T}]}},
        gauge("g", &json!({}), 1.0),
    ]}]}]});
    let request = decode(body.to_string().as_bytes(), Encoding::Json).unwrap();
    for (added, rejected) in [("replica", 1), ("cluster", 0)] {
        let deltas = DeltaPolicy::Enabled { replica_labels: vec!["replica".into()] };
        let deltas = deltas.with_added_labels(&[(added.into(), "a".into())]);
        assert_eq!(convert(&request, &Options::default(), &deltas).rejected.points, rejected);
    }
}

#[test]
fn resource_attributes_become_job_instance_and_target_info() {
    let resource = json!({"service.namespace": "shop", "service.name": "cart",
        "service.instance.id": "pod-1", "k8s.pod.name": "x"});
    let metrics = json!([gauge("m", &json!({}), 1.0)]);
    let out = converted(&resource, &metrics, &Options::default());
    assert_eq!(format_series(&out.series), [r#"m{instance="pod-1",job="shop/cart"} 1"#]);
    let info = r#"target_info{instance="pod-1",job="shop/cart",k8s_pod_name="x"} 1"#;
    assert_eq!(format_series(&out.targets), [info]);

    for (resource, series) in [
        (json!({"k8s.pod.name": "x"}), "m{} 1"),
        (json!({"service.namespace": "shop", "a": "b"}), "m{} 1"),
        (json!({"service.name": "cart"}), "m{job=\"cart\"} 1"),
        (json!({"service.name": "", "a": "b"}), "m{} 1"),
    ] {
        let out = converted(&resource, &metrics, &Options::default());
        assert_eq!(
            (format_series(&out.series), format_series(&out.targets)),
            (vec![series.to_owned()], vec![])
        );
    }

    let promoted = Options {
        promote_resource_attributes: vec!["k8s.pod.name".into(), "service.name".into()],
        promote_scope_metadata: true,
        ..Options::default()
    };
    let out = converted(&resource, &metrics, &promoted);
    let expected = r#"m{instance="pod-1",job="shop/cart",k8s_pod_name="x",otel_scope_name="io.lib",otel_scope_schema_url="https://schema",otel_scope_team_name="core",otel_scope_version="1.2.3",service_name="cart"} 1"#;
    assert_eq!(format_series(&out.series), [expected]);
    assert_eq!(format_series(&out.targets), [info]);
}

#[test]
fn scope_labels_are_added_only_on_collision() {
    let scope = |name: &str, value: f64| {
        let metrics =
            [gauge("both", &json!({}), value), gauge("apart", &json!({"of": name}), value)];
        json!({"scope": {"name": name}, "metrics": metrics})
    };
    let body = json!({"resourceMetrics": [{"scopeMetrics": [scope("a", 1.0), scope("b", 2.0)]}]});
    let request = decode(body.to_string().as_bytes(), Encoding::Json).unwrap();
    let expected = [
        r#"apart{of="a"} 1"#,
        r#"apart{of="b"} 2"#,
        r#"both{otel_scope_name="a"} 1"#,
        r#"both{otel_scope_name="b"} 2"#,
    ];
    assert_eq!(
        format_series(&convert(&request, &Options::default(), &DeltaPolicy::Disabled).series),
        expected
    );
}

#[test]
fn histograms_and_summaries_become_classic_series() {
    let point = json!({"timeUnixNano": T, "count": 6, "sum": 10, "explicitBounds": [1e-7, 2, "Infinity"],
        "bucketCounts": [1, "2", 3, 0], "exemplars": [
            {"asDouble": 1.5, "timeUnixNano": T, "traceId": "0123456789abcdef0123456789ABCDEF", "spanId": "0011223344556677"}]});
    let metrics = json!([{"name": "h", "unit": "s", "histogram": {"aggregationTemporality": 2, "dataPoints": [point]}}]);
    let out = converted(&json!({}), &metrics, &Options::default());
    let expected = [
        r#"h_seconds_bucket{le="+Inf"} 6"#,
        r#"h_seconds_bucket{le="0.0000001"} 1"#,
        r#"h_seconds_bucket{le="2"} 3 # {span_id="0011223344556677", trace_id="0123456789abcdef0123456789ABCDEF"} 1.5"#,
        r#"h_seconds_count{} 6"#,
        r#"h_seconds_sum{} 10"#,
    ];
    assert_eq!(format_series(&out.series), expected);

    let summary = json!([{"name": "gc.pause", "unit": "s", "summary": {"dataPoints": [
        {"timeUnixNano": T, "count": "2", "sum": 3.5, "quantileValues": [{"quantile": 0.99, "value": 3}]}]}}]);
    let out = converted(&json!({}), &summary, &Options::default());
    let expected = [
        r#"gc_pause_seconds_count{} 2"#,
        r#"gc_pause_seconds_sum{} 3.5"#,
        r#"gc_pause_seconds{quantile="0.99"} 3"#,
    ];
    assert_eq!(format_series(&out.series), expected);
}

#[test]
fn exponential_histograms_become_native_histograms() {
    let stored = |scale: i32, offset: i32, counts: &[u64]| {
        let count: u64 = counts.iter().sum();
        let point = json!({"timeUnixNano": T, "count": count, "scale": scale, "zeroThreshold": 0.25,
            "positive": {"offset": offset, "bucketCounts": counts}});
        let metrics = json!([{"name": "e", "exponentialHistogram": {"aggregationTemporality": 2, "dataPoints": [point]}}]);
        format_series(&converted(&json!({}), &metrics, &Options::default()).series).concat()
    };
    assert_eq!(stored(0, -1, &[1, 0, 0, 0, 0, 2]), "e{} schema 0 sum 0 [(0, 1.0), (5, 2.0)] [] []");
    assert_eq!(stored(9, -2, &[1, 2, 3, 4]), "e{} schema 8 sum 0 [(0, 3.0), (1, 7.0)] [] []");
    assert_eq!(stored(20, 0, &[1, 2, 3, 4]), "e{} schema 8 sum 0 [(1, 10.0)] [] []");
}

#[test]
fn timestamps_are_truncated_and_target_info_covers_them() {
    let point = |minutes: u64| json!({"timeUnixNano": T + minutes * 60_000_000_000, "asInt": "1"});
    let metrics = json!([{"name": "m", "gauge": {"dataPoints": [point(0), point(10)]}}]);
    let out = converted(&json!({"service.name": "s", "a": "b"}), &metrics, &Options::default());
    let times = |series: &v2::TimeSeries| -> Vec<i64> {
        series.samples.iter().map(|s| (s.timestamp - 1_700_000_000_001) / 1000).collect()
    };
    assert_eq!(times(&out.series.timeseries[1]), [600]);
    assert_eq!(times(&out.targets.timeseries[0]), [0, 150, 300, 450, 600]);
    let metrics = json!([{"name": "m", "gauge": {"dataPoints": [{"timeUnixNano": 1, "asInt": 1}, point(0)]}}]);
    let out = converted(&json!({"service.name": "s", "a": "b"}), &metrics, &Options::default());
    assert_eq!(
        out.targets.timeseries[0].samples.len(),
        1_001,
        "the number of target_info samples is bounded"
    );
}

#[test]
fn decoded_size_detects_small_bodies_that_expand() {
    let point = |n: usize| {
        let mut points = Vec::new();
        (0..n).for_each(|_| points.extend([0x0a, 0]));
        let wrap = |tag: u8, inner: &[u8]| {
            let mut out = vec![tag];
            prost::encoding::encode_varint(inner.len() as u64, &mut out);
            out.extend_from_slice(inner);
            out
        };
        wrap(0x0a, &wrap(0x12, &wrap(0x12, &wrap(0x2a, &points))))
    };
    let body = point(10_000);
    let decoded = decode(&body, Encoding::Protobuf).unwrap();
    assert_eq!(convert(&decoded, &Options::default(), &DeltaPolicy::Disabled).points, 10_000);
    let size = decoded_size(&body, Encoding::Protobuf).unwrap();
    assert!((500_000..5_000_000).contains(&size), "{size}");
    let json = format!("{{\"resourceMetrics\":[{}{{}}]}}", "{},".repeat(10_000));
    assert!(decoded_size(json.as_bytes(), Encoding::Json).unwrap() > 1_000_000);
}
