//! The samples in every release fixture, and the query results that follow from them.
//!
//! Committed fixtures contain this input, so it must not change. Samples are numbered, and each of
//! [`DAYS`] days has one sample per minute in its first hour.

use std::ops::Range;

use prost::Message;
use serde_json::{Value, json};
use varve_tests::client::V2;
use varve_tests::http::{self, Response};
use varve_tests::remote_write::{compress, send_as};
use varve_tests::varve::Varve;
use varve_wire::prompb::v2;

use super::assert_success;

/// The start of day 0: midnight UTC on 2023-11-16, in seconds.
const START: i64 = 1_700_092_800;
const DAYS: i64 = 5;
const PER_DAY: i64 = 60;
/// The deleted samples of the series `deleted`, in a compacted and in an uncompacted block.
const DELETED: Range<i64> = 90..150;

fn samples_of(day: i64) -> Range<i64> {
    day * PER_DAY..(day + 1) * PER_DAY
}

fn midnight(day: i64) -> i64 {
    START + day * 86_400
}

/// Returns the time of sample `n` in seconds.
fn time(n: i64) -> i64 {
    midnight(n / PER_DAY) + (n % PER_DAY + 1) * 60
}

fn value(n: i64) -> f64 {
    (n * n) as f64 / 4.0
}

/// Writes the samples of one day, with one exemplar and one help text. Their start timestamp is the
/// day's midnight.
pub(super) fn write_day(varve: &Varve, day: i64) {
    let (text, start_timestamp) = (format!("day {day}"), midnight(day) * 1000);
    let symbols = ["", "__name__", "floats", "deleted", "histograms", "trace_id", &text];
    let float =
        |n| v2::Sample { value: Some(value(n)), timestamp: time(n) * 1000, start_timestamp };
    let histogram = |n: i64| v2::Histogram {
        count: Some(v2::histogram::Count::CountInt(2 * n as u64 + 3)),
        zero_count: Some(v2::histogram::ZeroCount::ZeroCountInt(0)),
        sum: value(n),
        positive_spans: vec![v2::BucketSpan { offset: 1, length: 2 }],
        positive_deltas: vec![n + 1, 1],
        timestamp: time(n) * 1000,
        start_timestamp,
        ..Default::default()
    };
    let named = |name| v2::TimeSeries { labels_refs: vec![1, name], ..Default::default() };
    let first = samples_of(day).start;
    let exemplar = v2::Exemplar {
        labels_refs: vec![5, 6],
        value: value(first),
        timestamp: time(first) * 1000,
    };
    let metadata =
        v2::Metadata { r#type: v2::metadata::MetricType::Counter.into(), help_ref: 6, unit_ref: 0 };
    let samples: Vec<_> = samples_of(day).map(float).collect();
    let timeseries = vec![
        v2::TimeSeries {
            samples: samples.clone(),
            exemplars: vec![exemplar],
            metadata: Some(metadata),
            ..named(2)
        },
        v2::TimeSeries { samples, ..named(3) },
        v2::TimeSeries { histograms: samples_of(day).map(histogram).collect(), ..named(4) },
    ];
    let request = v2::Request { symbols: symbols.map(str::to_owned).to_vec(), timeseries };
    assert_success(&send_as(
        &varve.write_url(),
        "anonymous",
        V2,
        compress(&request.encode_to_vec()),
    ));
}

pub(super) fn delete_samples(varve: &Varve) {
    let [start, end] = [DELETED.start, DELETED.end - 1].map(|n| time(n).to_string());
    let params = [("match[]", "deleted"), ("start", &start), ("end", &end)];
    assert_success(&http::post(&varve.url("/api/v1/admin/tsdb/delete_series"), &params));
}

fn get(varve: &Varve, route: &str, params: &[(&str, &str)]) -> Response {
    let response = http::get(&varve.url(&format!("/api/v1/{route}")), params);
    assert_success(&response);
    assert_eq!(response.json()["warnings"], Value::Null, "{params:?}");
    response
}

/// Returns the only series of an instant query, and the coverage header.
fn query(varve: &Varve, query: &str, time: i64, resolution: &str) -> (Value, String) {
    let time = time.to_string();
    let params = [("query", query), ("time", &time), ("max_source_resolution", resolution)];
    let response = get(varve, "query", &params);
    let mut result = response.json()["data"]["result"].take();
    assert_eq!(result.as_array().map(Vec::len), Some(1), "{query}: {result}");
    (result[0].take(), response.headers["x-varve-coverage"].clone())
}

/// Asserts that queries return exactly the input of all days.
pub(super) fn assert_all_days(varve: &Varve) {
    assert_samples(varve);
    assert_rollups(varve);
    assert_exemplars_and_metadata(varve);
}

fn assert_samples(varve: &Varve) {
    let raw = |name: &str| query(varve, &format!("{name}[{DAYS}d]"), midnight(DAYS), "0s").0;
    let all = || 0..DAYS * PER_DAY;
    let float = |n| json!([time(n), value(n).to_string()]);
    assert_eq!(raw("floats")["values"], all().map(float).collect::<Value>());
    let kept = all().filter(|n| !DELETED.contains(n));
    assert_eq!(raw("deleted")["values"], kept.map(float).collect::<Value>());
    let histogram = |n: i64| {
        let [low, high, count] = [n + 1, n + 2, 2 * n + 3].map(|count| count.to_string());
        let buckets = json!([[0, "1", "2", low], [0, "2", "4", high]]);
        json!([time(n), {"count": count, "sum": value(n).to_string(), "buckets": buckets}])
    };
    assert_eq!(raw("histograms")["histograms"], all().map(histogram).collect::<Value>());
    for start in (0..DAYS).map(midnight) {
        for expr in ["start_timestamp(floats)", "start_timestamp(histograms)"] {
            assert_eq!(query(varve, expr, start + 600, "0s").0["value"][1], start.to_string());
        }
    }
}

fn assert_rollups(varve: &Varve) {
    let sum: f64 = samples_of(0).map(value).sum();
    for resolution in ["5m", "1h"] {
        let (series, coverage) = query(varve, "sum_over_time(floats[1d])", midnight(1), resolution);
        assert_eq!(series["value"][1], sum.to_string());
        assert!(coverage.contains(&format!("[\"{resolution}\"]")), "{coverage}");
    }
}

fn assert_exemplars_and_metadata(varve: &Varve) {
    let exemplar = |day| {
        let (n, labels) = (samples_of(day).start, json!({"trace_id": format!("day {day}")}));
        json!({"labels": labels, "value": value(n).to_string(), "timestamp": time(n)})
    };
    let [start, end] = [0, DAYS].map(|day| midnight(day).to_string());
    let params = [("query", "floats"), ("start", &start), ("end", &end)];
    let found = get(varve, "query_exemplars", &params).json();
    assert_eq!(found["data"][0]["exemplars"], (0..DAYS).map(exemplar).collect::<Value>());

    let metadata = |day| json!({"type": "counter", "help": format!("day {day}"), "unit": ""});
    let found = get(varve, "metadata", &[]).json();
    assert_eq!(found["data"]["floats"], (0..DAYS).map(metadata).collect::<Value>());
}
