//! Tests which deltas a tenant may send, and the translation options that affect them.

use serde_json::{Value, json};
use varve_tests::http;
use varve_tests::varve::Varve;

use super::{
    ENABLED, FEATURES, MINUTE, Reference, T0, attribute, deltas, export, point, seconds, try_export,
};
use crate::BINARY;

const OPTIONS: &str =
    "otlp: {keep_identifying_resource_attributes: true, convert_histograms_to_nhcb: true}";

/// Sends metrics and asserts that `points` data points are rejected for the given reason.
fn assert_rejected(url: &str, metrics: &Value, points: usize, reason: &str) {
    let response = try_export(url, metrics);
    assert_eq!(response.status, 200, "{}", response.body);
    let rejected = response.json()["partialSuccess"]["rejectedDataPoints"].take();
    assert_eq!(rejected, points.to_string(), "{}", response.body);
    assert!(response.body.contains(reason), "{}", response.body);
}

#[test]
fn only_tenants_with_the_setting_store_deltas() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let tenants = "tenants: {with: {otlp_native_delta_ingestion: true}}";
    let config = format!("{FEATURES}limits: {{inline: {{defaults: {{{OPTIONS}}}, {tenants}}}}}\n");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let mut metrics = deltas(1..=3);
    let points = [point(2, json!({"asInt": 1}))];
    metrics.as_array_mut().expect("metrics are an array").extend([
        json!({"name": "level", "gauge": {"dataPoints": points}}),
        json!({"name": "unspecified", "sum": {"dataPoints": points}}),
    ]);
    for (tenant, is_enabled, rejected, reason) in [
        ("with", true, 1, "must be delta or cumulative"),
        ("without", false, 14, "otlp_native_delta_ingestion"),
    ] {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let Some(reference) = Reference::start(dir.path(), OPTIONS, is_enabled) else { return };
        let (url, end) = (varve.url(&format!("/tenant/{tenant}")), T0 + 3 * MINUTE);
        export(&reference.url, &metrics);
        assert_rejected(&url, &metrics, rejected, reason);
        for query in ["{job='shop'}[1h]", "target_info", "increase(latency[1h]) or level"] {
            reference.assert_same(&url, query, end);
        }
        let [ours, expected] = [&url, &reference.url].map(|url| {
            http::get(&format!("{url}/api/v1/features"), &[]).json()["data"]["otlp_receiver"].take()
        });
        assert_eq!(ours, expected);
    }
}

#[test]
fn causes_of_wrong_totals_are_reported() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(ENABLED).started();
    let log = varve.process().output();
    assert!(log.contains("lacks use-start-timestamps"), "{log}");

    let sum = |temporality: u8, fields: Value| {
        let sum = json!({"aggregationTemporality": temporality, "dataPoints": [point(1, fields)]});
        json!([{"name": format!("sum{temporality}"), "sum": sum}])
    };
    let url = varve.url("");
    let replica = json!({"asInt": 1, "attributes": [attribute("prometheus.replica", "a")]});
    export(&url, &sum(2, replica.clone()));
    assert_rejected(&url, &sum(1, replica), 1, "ha_replica_labels");
    export(&url, &sum(1, json!({"asInt": 2})));
    assert_rejected(&url, &sum(1, json!({"asInt": 3})), 1, "timestamp");
}

#[test]
fn delta_without_a_start_time_is_stored_with_a_warning() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(ENABLED).started();
    let url = varve.url("");
    let sum = |name: &str, temporality: u8, minute: i64, start_ms: i64| {
        let mut only = point(minute, json!({"asInt": 1}));
        only["startTimeUnixNano"] = json!((start_ms * 1_000_000).to_string());
        json!([{"name": name, "sum": {"aggregationTemporality": temporality, "dataPoints": [only]}}])
    };
    export(&url, &sum("cumulative", 2, 1, 0));
    for (minute, start_ms) in [(1, 0), (2, T0 + 2 * MINUTE)] {
        let response = try_export(&url, &sum("jobs", 1, minute, start_ms));
        assert_eq!(response.status, 200, "{}", response.body);
        assert!(response.body.contains("start_time_unix_nano"), "{}", response.body);
    }
    let params = [("query", "sum_over_time(jobs[1h])"), ("time", &seconds(T0 + 2 * MINUTE))];
    let response = http::get(&varve.url("/api/v1/query"), &params).json();
    assert_eq!(response["data"]["result"][0]["value"][1], "2", "{response}");
}
