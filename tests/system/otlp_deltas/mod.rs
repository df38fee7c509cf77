//! Tests OTLP metrics with delta temporality against a real Prometheus server.

mod sdks;
mod totals;
mod translation;

use std::path::Path;

use serde_json::{Value, json};
use varve_model::DAY_MS;
use varve_testkit::dependency::{self, Program};
use varve_tests::compare::{count_samples, query_and_compare};
use varve_tests::http::{self, Response};
use varve_tests::prometheus::Prometheus;

/// The OTLP path that both Prometheus and Varve serve.
const PATH: &str = "/api/v1/otlp/v1/metrics";
const FEATURES: &str =
    "querier: {features: [use-start-timestamps, promql-experimental-functions]}\n";
const ENABLED: &str = "limits: {inline: {defaults: {otlp_native_delta_ingestion: true}}}\n";
const MINUTE: i64 = 60_000;
/// Start of a UTC day.
const T0: i64 = 1_700_000_000_000 / DAY_MS * DAY_MS;

/// A Prometheus server that receives OTLP and uses start timestamps.
struct Reference {
    url: String,
    _server: Prometheus,
}

impl Reference {
    fn start(dir: &Path, yaml: &str, accepts_deltas: bool) -> Option<Self> {
        Some(Self::run(dependency::PROMETHEUS_3.require()?, dir, yaml, accepts_deltas))
    }

    /// Starts a server that accepts deltas, for a test that is complete without the server.
    fn optional(dir: &Path) -> Option<Self> {
        Some(Self::run(dependency::PROMETHEUS_3.optional()?, dir, "", true))
    }

    fn run(program: &Program, dir: &Path, yaml: &str, accepts_deltas: bool) -> Self {
        let mut features =
            vec!["st-storage", "use-start-timestamps", "promql-experimental-functions"];
        features.extend(accepts_deltas.then_some("otlp-native-delta-ingestion"));
        let server = Prometheus::run(program, "prometheus", dir, yaml, &features.join(","));
        Self { url: server.url(""), _server: server }
    }

    /// Asserts that the server at `url` returns the same non-empty result and annotations for an
    /// instant query at `time`, in milliseconds. Returns the result.
    fn assert_same(&self, url: &str, query: &str, time: i64) -> Value {
        let params = [("query", query), ("time", &seconds(time))];
        self.assert_same_response(url, "/api/v1/query", &params)
    }

    fn assert_same_response(&self, url: &str, path: &str, params: &[(&str, &str)]) -> Value {
        let mut data = query_and_compare(url, &self.url, path, params)
            .unwrap_or_else(|difference| panic!("{params:?}: {difference}"));
        assert!(count_samples(&data) > 0, "{params:?} has no result");
        data["result"].take()
    }
}

fn seconds(ms: i64) -> String {
    (ms as f64 / 1000.0).to_string()
}

/// Returns a data point for the minute that ends `minute` minutes after [`T0`].
fn point(minute: i64, mut fields: Value) -> Value {
    let nanoseconds = |minute: i64| json!(((T0 + minute * MINUTE) * 1_000_000).to_string());
    fields["startTimeUnixNano"] = nanoseconds(minute - 1);
    fields["timeUnixNano"] = nanoseconds(minute);
    fields
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

/// Returns the number that the deltas of a minute are derived from. It rises, repeats and falls.
fn delta(minute: i64) -> i64 {
    minute * minute % 7 + minute / 50
}

/// Returns each kind of delta for the given minutes.
fn deltas(minutes: impl Iterator<Item = i64> + Clone) -> Value {
    let data = |is_sparse: bool, fields: &dyn Fn(i64) -> Value| {
        let minutes = minutes.clone().filter(|minute| !is_sparse || minute % 11 < 2);
        let points: Value = minutes.map(|m| point(m, fields(delta(m)))).collect();
        json!({"aggregationTemporality": 1, "dataPoints": points})
    };
    let counter = |is_sparse| {
        let mut sum = data(is_sparse, &|n| json!({"asInt": n}));
        sum["isMonotonic"] = json!(true);
        sum
    };
    let explicit = |n: i64| json!({"count": n + 3, "sum": n * 2, "explicitBounds": [1, 5], "bucketCounts": [1, n, 2]});
    let exponential = |n: i64| {
        json!({"count": n + 3, "sum": n * 2, "scale": 7 + n % 3, "zeroCount": 1,
            "zeroThreshold": 0.25, "positive": {"offset": n, "bucketCounts": [2, n]}})
    };
    json!([
        {"name": "jobs", "sum": counter(false)},
        {"name": "errors", "sum": counter(true)},
        {"name": "queue", "sum": data(false, &|n| json!({"asInt": n - 2}))},
        {"name": "latency", "histogram": data(false, &explicit)},
        {"name": "size", "exponentialHistogram": data(false, &exponential)},
    ])
}

/// Sends metrics of the job `shop` to the server with the base URL `url`.
fn try_export(url: &str, metrics: &Value) -> Response {
    let body = json!({"resourceMetrics": [{
        "resource": {"attributes": [attribute("service.name", "shop")]},
        "scopeMetrics": [{"metrics": metrics}],
    }]});
    let request = http::client().post(format!("{url}{PATH}"));
    http::send(request.header("Content-Type", "application/json").body(body.to_string()))
}

/// Sends metrics and asserts that every point is accepted.
fn export(url: &str, metrics: &Value) {
    let Response { status, body, .. } = try_export(url, metrics);
    assert!(status == 200 && !body.contains("partialSuccess"), "{url}: {status} {body}");
}
