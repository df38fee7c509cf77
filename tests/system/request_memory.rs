//! Tests that the memory for parsing a request is limited (docs/design/isolation.md).
//!
//! The limits are low, so that small and harmless requests reach them.

use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use varve_model::{Labels, Series};
use varve_runtime::{Clock, SystemClock};
use varve_testkit::Container;
use varve_tests::client::Client;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_read;
use varve_tests::remote_write::{self, V2};
use varve_tests::varve::Varve;
use varve_wire::prompb::{RequestV2, compress};

use crate::BINARY;
use crate::tenants::TIMEOUT;

const REQUEST_POOL: &str = "server.max_inflight_request_bytes";
const WRITE_POOL: &str = "distributor.max_inflight_bytes";
const WRITE_LIMIT: &str = "distributor.max_request_memory";
const TENANT: &str = "anonymous";

fn with_low_limits(dir: &Path) -> Varve {
    let config = "server: {max_inflight_request_bytes: 2MiB}\n\
                  distributor: {max_inflight_bytes: 1MiB, max_request_memory: 1MiB}";
    Varve::new(BINARY, "varve", dir).config(config).started()
}

#[track_caller]
fn assert_accepted(response: &Response) {
    assert_eq!(response.status / 100, 2, "{}: {}", response.status, response.body);
}

#[track_caller]
fn assert_refused(response: &Response, status: u16, setting: &str) {
    assert_eq!(response.status, status, "{}", response.body);
    assert!(response.body.contains(setting), "{}", response.body);
    assert_eq!(response.headers.contains_key("retry-after"), status == 503);
}

/// Asserts that `send` exceeds `setting` for the size `large`, and succeeds for the size 3.
#[track_caller]
fn assert_limited(setting: &str, large: usize, send: impl Fn(usize) -> Response) {
    assert_refused(&send(large), 413, setting);
    assert_accepted(&send(3));
}

fn join(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

/// Returns a query with two tokens per label.
fn sum_by(labels: usize) -> String {
    format!("sum by ({}) (up)", join(labels, ",", |i| format!("l{i}")))
}

/// Returns a pattern that needs the regex engine.
fn pattern(alternatives: usize) -> String {
    join(alternatives, "|", |i| format!("app{i}-[0-9]+"))
}

fn pod(i: usize) -> String {
    format!("checkout-api-7d9f8c6b5d-{i:05}")
}

/// Sends a remote write 1.0 request with one sample of each of `count` pods.
fn write_pods(varve: &Varve, tenant: &str, count: usize) -> Response {
    let now = SystemClock.now_ms();
    let series = |i| {
        let pod = pod(i);
        let labels = [
            ("__name__", "container_memory_working_set_bytes"),
            ("cluster", "production-eu-west-1"),
            ("container", "checkout-api"),
            ("image", "registry.example.com/shop/checkout-api:2.14.3"),
            ("instance", "10.12.34.56:10250"),
            ("job", "kubelet"),
            ("namespace", "shop"),
            ("pod", pod.as_str()),
        ];
        remote_write::series(&labels, &[(now, 1.0)])
    };
    let body = remote_write::body((0..count).map(series).collect());
    remote_write::send(&varve.write_url(), tenant, body)
}

fn post(varve: &Varve, path: &str, content_type: &str, body: String) -> Response {
    http::send(http::client().post(varve.url(path)).header("Content-Type", content_type).body(body))
}

fn push(varve: &Varve, series: usize) -> Response {
    let text = join(series, "", |i| format!("rows{{table=\"{i}\"}} 1\n"));
    post(varve, "/metrics/job/nightly", "text/plain", text)
}

/// Sends a body without its last byte. The request holds `bytes` bytes until the stream is dropped.
fn hold(varve: &Varve, path: &str, content_type: &str, bytes: usize) -> TcpStream {
    let url = varve.url("");
    let address = url.trim_start_matches("http://");
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: {address}\r\nX-Scope-OrgID: noisy\r\n\
         Content-Type: {content_type}\r\nContent-Length: {}\r\n\r\n{}",
        bytes + 1,
        "a".repeat(bytes)
    );
    let mut stream = TcpStream::connect(address).expect("connect");
    stream.write_all(request.as_bytes()).expect("send the request");
    stream
}

/// Each replica of an HA group has its own batch, so a request can create a batch per series.
#[test]
fn batches_of_many_replicas_count_toward_the_request_limit() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = with_low_limits(dir.path());
    let write = |label: &str, count: usize| {
        let points = [(SystemClock.now_ms(), 1.0)];
        let series = |i| remote_write::series(&[("__name__", "up"), (label, &pod(i))], &points);
        let body = remote_write::body((0..count).map(series).collect());
        remote_write::send(&varve.write_url(), TENANT, body)
    };
    assert_limited(WRITE_LIMIT, 800, |count| write("prometheus_replica", count));
    assert_accepted(&write("pod", 800));
}

#[test]
fn forms_syntax_trees_and_rendering_are_limited() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = with_low_limits(dir.path());
    let send = |route: &str, labels| {
        let query = sum_by(labels);
        let params = [("query", query.as_str()), ("start", "0"), ("end", "60"), ("step", "60")];
        http::post(&varve.url(&format!("/api/v1/{route}")), &params)
    };
    for route in ["query", "query_range", "query_exemplars"] {
        assert_limited(REQUEST_POOL, 1000, |labels| send(route, labels));
    }
    // The syntax tree of this query fits, but not together with its rendering.
    assert_accepted(&send("query", 600));
    for route in ["format_query", "parse_query", "query?explain=true", "query?analyze=true"] {
        assert_limited(REQUEST_POOL, 600, |labels| send(route, labels));
    }
    assert_limited(REQUEST_POOL, 1_000_000, |bytes| {
        let unused = "a".repeat(bytes);
        http::post(&varve.url("/api/v1/query"), &[("query", "1"), ("unused", unused.as_str())])
    });
}

#[test]
fn regular_expressions_are_limited() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = with_low_limits(dir.path());
    let selector = r#"up{pod=~"PATTERN"}"#;
    for (path, name, template) in [
        ("/api/v1/query", "query", selector),
        ("/api/v1/query", "query", r#"label_replace(up, "a", "b", "pod", "PATTERN")"#),
        ("/api/v1/series", "match[]", selector),
        ("/api/v1/labels", "match[]", selector),
        ("/api/v1/rules", "match[]", selector),
        ("/api/v1/cardinality/label_names", "selector", selector),
        ("/federate", "match[]", selector),
    ] {
        assert_limited(REQUEST_POOL, 1000, |alternatives| {
            let value = template.replace("PATTERN", &pattern(alternatives));
            http::get(&varve.url(path), &[(name, value.as_str())])
        });
    }
    assert_limited(REQUEST_POOL, 1000, |alternatives| {
        let matchers = vec![remote_read::matcher("pod", &pattern(alternatives))];
        let body = remote_read::request(&[remote_read::SAMPLES], matchers, (0, 1));
        http::send(http::client().post(varve.url("/api/v1/read")).body(body))
    });
}

#[test]
fn compiling_patterns_stops_at_the_timeout() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve =
        Varve::new(BINARY, "varve", dir.path()).config("querier: {timeout: 20ms}").started();
    // Case folding visits every character of these classes.
    let matchers = join(200, ",", |i| format!(r"l{i}=~`(?i)[\x{{100}}-\x{{10ffff}}]{i}`"));
    let selector = format!("up{{{matchers}}}");
    for (path, name) in [
        ("/api/v1/query", "query"),
        ("/api/v1/query_exemplars", "query"),
        ("/api/v1/series", "match[]"),
        ("/api/v1/cardinality/label_names", "selector"),
        ("/federate", "match[]"),
    ] {
        let response = http::get(&varve.url(path), &[(name, selector.as_str())]);
        assert_eq!(response.status, 503, "{path}: {}", response.body);
        assert!(response.body.contains("compiling the regular"), "{path}: {}", response.body);
    }
}

#[test]
fn rule_uploads_are_limited() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = with_low_limits(dir.path());
    let upload = |rules: String| {
        let group = format!("{{name: group, rules: [{rules}]}}");
        post(&varve, "/config/v1/rules/namespace", "application/yaml", group)
    };
    let record = |expr: String| upload(format!("{{record: result, expr: '{expr}'}}"));
    assert_limited(REQUEST_POOL, 1000, |labels| record(sum_by(labels)));
    assert_limited(REQUEST_POOL, 1000, |count| record(format!("up{{pod=~`{}`}}", pattern(count))));
    assert_limited(REQUEST_POOL, 100, |aliases| {
        let text = "a".repeat(20_000);
        let copies = join(aliases, ",", |i| format!("copy{i}: *text"));
        upload(format!("{{alert: A, expr: up, annotations: {{text: &text {text}, {copies}}}}}"))
    });
}

#[test]
fn decoded_writes_are_limited() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = with_low_limits(dir.path());
    // The decompressed message fits, but not together with its series.
    assert_limited(WRITE_LIMIT, 2500, |count| write_pods(&varve, TENANT, count));

    // Remote write 2.0 and OTLP send this value once for all series.
    let (shared, now) = ("a".repeat(10_000), SystemClock.now_ms());
    assert_limited(WRITE_LIMIT, 200, |count| {
        let mut request = RequestV2::new();
        for i in 0..count {
            let pod = pod(i);
            let labels = [("__name__", "up"), ("pod", pod.as_str()), ("shared", shared.as_str())];
            let labels = Labels::from_pairs(labels).expect("the labels are valid");
            let mut series = Series { labels, ..Series::default() };
            series.floats.push(now, 1.0, 0);
            request.push(&series, &[], None);
        }
        remote_write::send_as(&varve.write_url(), TENANT, V2, compress(&request.finish()))
    });
    assert_limited(WRITE_LIMIT, 200, |buckets| {
        let point = json!({
            "timeUnixNano": (now * 1_000_000).to_string(),
            "attributes": [{"key": "shared", "value": {"stringValue": shared}}],
            "explicitBounds": (1..buckets).collect::<Vec<_>>(),
            "bucketCounts": vec!["0"; buckets],
        });
        let histogram = json!({"aggregationTemporality": 2, "dataPoints": [point]});
        let metrics = json!([{"name": "latency", "histogram": histogram}]);
        let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
        post(&varve, "/api/v1/otlp/v1/metrics", "application/json", request.to_string())
    });
    assert_limited(WRITE_LIMIT, 10_000, |count| push(&varve, count));
}

#[test]
fn large_requests_of_one_tenant_leave_memory_for_other_tenants() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = with_low_limits(dir.path());
    let query = |tenant: &str, labels| {
        let (url, query) = (varve.url("/api/v1/query"), sum_by(labels));
        Client::new(tenant, TIMEOUT).post_form(&url, &[("query", query.as_str())])
    };
    // A query that overtakes the form can make the form fail, so each attempt sends a new form.
    let (form, refused) = wait_for("only the noisy tenant is refused", TIMEOUT, || {
        let form = hold(&varve, "/api/v1/query", "application/x-www-form-urlencoded", 1_400_000);
        std::thread::sleep(Duration::from_millis(200));
        let (noisy, quiet) = (query("noisy", 370), query("quiet", 370));
        (noisy.status != 200 && quiet.status == 200).then_some((form, noisy))
    });
    assert_refused(&refused, 503, REQUEST_POOL);
    assert_accepted(&query("noisy", 3));
    drop(form);
    wait_for("the memory is released", TIMEOUT, || {
        (query("noisy", 370).status == 200).then_some(())
    });
}

#[test]
fn oversized_write_blocks_only_other_oversized_writes() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = with_low_limits(dir.path());
    let inflight = || varve.metric("varve_distributor_inflight_bytes");
    let oversized = hold(&varve, "/api/v1/write", "application/x-protobuf", 900_000);
    wait_for("the body has arrived", TIMEOUT, || (inflight() >= 900_000.0).then_some(()));
    assert_refused(&write_pods(&varve, "quiet", 1000), 503, WRITE_POOL);
    assert_accepted(&write_pods(&varve, "quiet", 300));
    drop(oversized);
    wait_for("the memory is released", TIMEOUT, || (inflight() < 1.0).then_some(()));
    assert_accepted(&write_pods(&varve, "quiet", 1000));
}

#[test]
fn oversized_push_does_not_block_the_writes_of_its_own_samples() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "distributor: {max_inflight_bytes: 4MiB}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    assert_accepted(&push(&varve, 10_000));
    let stored = http::get(&varve.url("/api/v1/query"), &[("query", "count(rows)")]);
    assert_eq!(stored.json()["data"]["result"][0]["value"][1], "10000");
}

#[test]
fn smallest_container_accepts_realistic_large_requests() {
    let Some(container) = Container::new("requests", 256).map(Arc::new) else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).in_container(&container).started();
    assert_accepted(&write_pods(&varve, TENANT, 10_000));
    let pods = join(5000, "|", pod);
    for pattern in [format!("({pods})"), format!("^({pods})$")] {
        let query = format!("count(container_memory_working_set_bytes{{pod=~\"{pattern}\"}})");
        let response = http::post(&varve.url("/api/v1/query"), &[("query", query.as_str())]);
        assert_accepted(&response);
        assert_eq!(response.json()["data"]["result"][0]["value"][1], "5000");
    }
    assert_eq!(container.oom_kills(), 0);
}
