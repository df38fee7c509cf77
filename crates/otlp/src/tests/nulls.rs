//! Tests for `null` in place of a number, which JavaScript exporters send for NaN and infinities.

use serde_json::{Value, json};

use super::{T, converted, format_series, gauge};
use crate::{ConvertedRequest, Encoding, Options, decode};

/// Converts a metric with one point that has the given fields, followed by a valid gauge.
fn with_point(kind: &str, mut point: Value, options: &Options) -> ConvertedRequest {
    point["timeUnixNano"] = T.to_string().into();
    let data = json!({"aggregationTemporality": 2, "isMonotonic": true, "dataPoints": [point]});
    let metrics = json!([{"name": "m", kind: data}, gauge("valid", &json!({}), 0.5)]);
    converted(&json!({}), &metrics, options)
}

#[test]
fn null_number_rejects_only_its_data_point() {
    let attribute =
        |value: Value| json!({"asInt": 1, "attributes": [{"key": "a", "value": value}]});
    for (kind, point) in [
        ("gauge", json!({"asDouble": null})),
        ("gauge", json!({"as_double": null})),
        ("gauge", json!({"asDouble": null, "dataPoints": [{}]})),
        ("gauge", json!({"asDouble": null, "dataPoints": [{"a": 1}]})),
        ("sum", json!({"asInt": null})),
        ("gauge", attribute(json!({"doubleValue": null}))),
        ("gauge", attribute(json!({"arrayValue": {"values": [{"doubleValue": null}]}}))),
        ("histogram", json!({"count": 1, "sum": null, "bucketCounts": [1]})),
        ("histogram", json!({"count": 1, "explicitBounds": [1, null], "bucketCounts": [1, 0, 0]})),
        ("exponentialHistogram", json!({"count": 1, "zeroCount": 1, "sum": null})),
        ("summary", json!({"count": 1, "sum": null})),
        ("summary", json!({"quantileValues": [{"quantile": 0.5, "value": null}]})),
        ("summary", json!({"quantileValues": [{"quantile": null, "value": 1}]})),
    ] {
        for convert_histograms_to_nhcb in [false, true] {
            let options = Options { convert_histograms_to_nhcb, ..Options::default() };
            let out = with_point(kind, point.clone(), &options);
            assert_eq!(format_series(&out.series), ["valid{} 0.5"], "{point}");
            assert_eq!((out.points, out.rejected.points), (2, 1), "{point}");
            let message = out.rejected.message();
            assert!(message.starts_with("metric \"m\": data point has null"), "{message}");
        }
    }
}

#[test]
fn null_that_is_not_stored_keeps_the_data_point() {
    let text = json!({"stringValue": "\\\",\"asDouble\":null}"});
    for (kind, point, series) in [
        ("gauge", json!({"asDouble": "NaN", "unknown": {"asDouble": null}}), 1),
        ("gauge", json!({"asDouble": null, "flags": 1}), 1),
        ("gauge", json!({"asInt": 1, "attributes": [{"key": "null", "value": null}]}), 1),
        ("gauge", json!({"asInt": 1, "attributes": [{"key": "a", "value": text}]}), 1),
        ("sum", json!({"asInt": 1, "exemplars": [{"asDouble": null}]}), 1),
        ("histogram", json!({"count": 1, "sum": 2, "min": null, "max": null}), 3),
    ] {
        let out = with_point(kind, point.clone(), &Options::default());
        let stored = format_series(&out.series);
        assert_eq!((out.rejected.points, stored.len()), (0, series + 1), "{point}");
        assert!(!stored.concat().contains('#'), "{stored:?}");
    }
}

#[test]
fn malformed_json_with_null_is_an_error() {
    let point = r#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"summary":{"dataPoints":[{"sum":null,"a\"":null}]}}]}]}]}"#;
    assert!(decode(point.as_bytes(), Encoding::Json).is_ok());
    for end in 0..point.len() {
        assert!(decode(&point.as_bytes()[..end], Encoding::Json).is_err(), "{end}");
    }
    let deep = format!("{{\"a\":{}null{}}}", "[".repeat(200), "]".repeat(200));
    let error = decode(deep.as_bytes(), Encoding::Json).unwrap_err();
    assert!(error.to_string().contains("128 levels"), "{error}");
}
