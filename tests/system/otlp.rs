//! Tests OTLP ingestion, with the Python SDK and with handwritten requests.

use std::path::Path;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::http::{self, Response};
use varve_tests::varve::Varve;

use crate::BINARY;

/// Returns the labels and current value of each series that matches `selector`, as sorted strings.
pub(crate) fn series(url: &str, selector: &str) -> Vec<String> {
    let response = http::get(&format!("{url}/api/v1/query"), &[("query", selector)]).json();
    let render = |series: &Value| {
        let value = match &series["value"][1] {
            Value::Null => format!("histogram of {}", series["histogram"][1]["count"]),
            value => value.to_string(),
        };
        format!("{} {value}", series["metric"]).replace('"', "'")
    };
    let mut found: Vec<String> =
        response["data"]["result"].as_array().into_iter().flatten().map(render).collect();
    found.sort();
    found
}

#[test]
fn python_sdk_exports_with_only_the_endpoint_configured() {
    let Some(python) = dependency::OPENTELEMETRY_PYTHON.require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/otlp/sdk.py");
    for protocol in ["http", "grpc"] {
        let output = python
            .command()
            .arg(&script)
            .arg(protocol)
            .env("OTEL_EXPORTER_OTLP_ENDPOINT", varve.url(""))
            .output()
            .expect("run python3");
        assert!(output.status.success(), "{protocol}: {}", String::from_utf8_lossy(&output.stderr));
        let labels = format!("'instance':'pod-1','job':'shop/{protocol}'");
        let mut expected = vec![
            format!("{{'__name__':'active_conns',{labels}}} '3'"),
            format!("{{'__name__':'exp_size_bytes',{labels}}} histogram of '3'"),
            format!("{{'__name__':'http_server_requests_total','http_route':'/a',{labels}}} '5'"),
            format!("{{'__name__':'latency_seconds_bucket',{labels},'le':'+Inf'}} '3'"),
            format!("{{'__name__':'latency_seconds_bucket',{labels},'le':'0.1'}} '1'"),
            format!("{{'__name__':'latency_seconds_bucket',{labels},'le':'1'}} '2'"),
            format!("{{'__name__':'latency_seconds_count',{labels}}} '3'"),
            format!("{{'__name__':'latency_seconds_sum',{labels}}} '5.55'"),
            format!("{{'__name__':'memory_used_bytes',{labels},'pool':'old'}} '1500000'"),
        ];
        expected.sort();
        let found = series(
            &varve.url(""),
            &format!("{{job=\"shop/{protocol}\",__name__!=\"target_info\"}}"),
        );
        assert_eq!(found, expected);
        let info = series(&varve.url(""), &format!("target_info{{job=\"shop/{protocol}\"}}"));
        assert_eq!(info.len(), 1);
        assert!(info[0].contains("'k8s_pod_name':'x'"), "{info:?}");
    }
}

#[test]
fn invalid_points_are_reported_and_valid_points_are_stored() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let limits = "limits: {inline: {tenants: {t: {otlp: {promote_resource_attributes: [zone], translation_strategy: NoTranslation}}}}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(limits).started();
    let now = u64::try_from(SystemClock.now_ms()).expect("the time is after 1970") * 1_000_000;
    let point = |value: f64, before_s: u64| json!({"timeUnixNano": (now - before_s * 1_000_000_000).to_string(), "asDouble": value});
    let request = json!({"resourceMetrics": [{
        "resource": {"attributes": [{"key": "zone", "value": {"stringValue": "a"}}]},
        "scopeMetrics": [{"metrics": [
            {"name": "newest.first", "gauge": {"dataPoints": [point(3.0, 0), point(1.0, 60)]}},
            {"name": "of.old", "gauge": {"dataPoints": [point(1.0, 400 * 86_400)]}},
            {"name": "delta", "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point(1.0, 0)]}},
            {"name": "future", "gauge": {"dataPoints": [{"timeUnixNano": (now + 7_200_000_000_000).to_string(), "asInt": "1"}]}},
        ]}],
    }]});
    let send = |path: &str, content_type: &str, body: Vec<u8>| -> Response {
        let request = http::client().post(varve.url(path)).header("Content-Type", content_type);
        http::send(request.header("X-Scope-OrgID", "t").body(body))
    };
    for path in
        ["/v1/metrics", "/otlp/v1/metrics", "/api/v1/otlp/v1/metrics", "/tenant/t/v1/metrics"]
    {
        let response = send(path, "application/json", request.to_string().into_bytes());
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        let partial = response.json()["partialSuccess"].take();
        assert_eq!(partial["rejectedDataPoints"], "2", "{partial}");
        let message = partial["errorMessage"].as_str().expect("errorMessage is a string");
        assert!(
            message.contains("otlp_native_delta_ingestion")
                && message.contains("creation_grace_period"),
            "{message}"
        );
    }
    let found = http::client().get(varve.url("/api/v1/query")).header("X-Scope-OrgID", "t");
    let query = "{\"newest.first\", zone=\"a\"}[5m]";
    let found = http::send(found.query(&[("query", query)])).json();
    let values = found["data"]["result"][0]["values"].as_array().map(Vec::len);
    assert_eq!(values, Some(2), "{found}");

    for (content_type, body, status) in [
        ("text/plain", "{}", 415),
        ("application/json", "{", 400),
        ("application/x-protobuf", "{}", 400),
        ("application/json", "{}", 200),
    ] {
        let response = send("/v1/metrics", content_type, body.into());
        assert_eq!(response.status, status, "{content_type} {body}: {}", response.body);
    }
}
