//! Tests how a federated request treats remote clusters that are unreachable, slow or incomplete,
//! and which headers these clusters receive.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_tests::client::Client;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::thanos::Thanos;
use varve_tests::varve::Varve;

use crate::BINARY;

const WAIT: Duration = Duration::from_secs(30);
const LABELS: &str = "/api/v1/labels";
const EMPTY_LIST: &str = r#"{"status":"success","data":[]}"#;

/// The status, the additional header lines and the body of a response.
type Reply = (u16, &'static str, String);

/// Starts a fake cluster and returns its URL. `reply` receives the head of each request.
pub(crate) fn fake_cluster(reply: impl Fn(&str) -> Reply + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind a free port");
    let url = format!("http://{}", listener.local_addr().expect("get the local address"));
    let reply = Arc::new(reply);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().filter_map(Result::ok) {
            let reply = Arc::clone(&reply);
            std::thread::spawn(move || {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let (status, headers, body) = reply(&head.join("\n"));
                let length = body.len();
                // The client may have disconnected.
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} \r\n{headers}connection: close\r\n\
                     content-length: {length}\r\n\r\n{body}"
                );
            });
        }
    });
    url
}

/// Starts a Varve process with the remote cluster `us`, which has the given settings.
fn global(dir: &Path, settings: &str) -> Varve {
    let cluster = format!("{{label_value: us, {settings}}}");
    let config = format!("federation: {{label: region, label_value: eu, clusters: [{cluster}]}}\n");
    Varve::new(BINARY, "eu", dir).config(&config).started()
}

fn is_complete(response: &Response) -> bool {
    let coverage: Value =
        serde_json::from_str(&response.headers["x-varve-coverage"]).expect("JSON");
    coverage["complete"] == true
}

fn is_up(varve: &Varve, url: &str) -> bool {
    varve.metric(&format!("varve_federation_cluster_up{{cluster=\"us\",url=\"{url}\"}}")) > 0.0
}

/// Stops `remote` with `signal`, and asserts that several panels wait for less than one timeout of
/// 60 s, that the outage is reported, and that the cluster is used again afterward.
fn assert_outage_is_shared(varve: &Varve, url: &str, mut signal: impl FnMut(&str)) {
    let (client, labels) = (Client::new("anonymous", WAIT), varve.url(LABELS));
    assert_eq!(client.get(&labels, &[]).status, 200);
    signal("STOP");
    let panel = || {
        let response = client.get(&labels, &[]);
        assert_eq!(response.status, 503, "{}", response.body);
        assert!(response.body.contains(url), "{}", response.body);
        assert!(response.body.contains("health check failed"), "{}", response.body);
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(panel))));
    let start = Instant::now();
    (0..10).for_each(|_| panel());
    assert!(start.elapsed() < Duration::from_secs(5), "later panels waited for a health check");
    assert!(!is_up(varve, url));
    wait_for("the status reports the cluster", WAIT, || {
        let status = varve.cluster(&["status"]).unwrap_or_else(|output| output);
        status.contains(&format!("{url} is unreachable")).then_some(())
    });
    signal("CONT");
    wait_for("the cluster is used again", Duration::from_secs(5), || {
        (client.get(&labels, &[]).status == 200).then_some(())
    });
    assert!(is_up(varve, url));
}

#[test]
fn unreachable_varve_costs_one_timeout() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut us = Varve::new(BINARY, "us", dir.path()).started();
    let url = us.url("");
    let eu = global(dir.path(), &format!("url: '{url}', timeout: 60s"));
    assert_outage_is_shared(&eu, &url, |signal| us.process().signal(signal));

    // A cluster that refused connections is used again without waiting for a probe.
    us.kill();
    wait_for("the outage is detected", WAIT, || {
        assert_eq!(http::get(&eu.url(LABELS), &[]).status, 503);
        (!is_up(&eu, &url)).then_some(())
    });
    us.start();
    wait_for("the cluster is used again", Duration::from_secs(5), || {
        (http::get(&eu.url(LABELS), &[]).status == 200).then_some(())
    });
}

#[test]
fn unreachable_thanos_costs_one_timeout() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(mut querier) = Thanos::start("querier", dir.path(), "query", &[]) else { return };
    let url = format!("http://{}", querier.address());
    let eu = global(dir.path(), &format!("kind: thanos, url: '{url}', timeout: 60s"));
    assert_outage_is_shared(&eu, &url, |signal| querier.signal(signal));
}

#[test]
fn failing_queries_do_not_affect_other_tenants() {
    let dir = tempfile::tempdir().expect("create a directory");
    let is_ready = Arc::new(AtomicBool::new(true));
    let ready = Arc::clone(&is_ready);
    let url = fake_cluster(move |head| {
        if head.contains("x-scope-orgid: slow") {
            std::thread::sleep(WAIT);
        }
        let status = match head {
            _ if !ready.load(Ordering::Relaxed) || head.contains("x-scope-orgid: limited") => 503,
            _ if head.contains("x-scope-orgid: unsupported") => 501,
            _ => 200,
        };
        (status, "", EMPTY_LIST.to_owned())
    });
    let eu = global(dir.path(), &format!("url: '{url}', timeout: 2s"));
    let labels = eu.url(LABELS);
    let get = |tenant: &str| Client::new(tenant, WAIT).get(&labels, &[]);
    for (tenant, cause) in [("slow", "within 2s"), ("limited", "503"), ("unsupported", "501")] {
        let fail = || {
            let response = get(tenant);
            assert!(response.body.contains(cause), "{}", response.body);
        };
        std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(fail))));
        assert!(is_up(&eu, &url), "after the failures of tenant {tenant}");
        assert_eq!(get("other").status, 200, "after the failures of tenant {tenant}");
    }

    is_ready.store(false, Ordering::Relaxed);
    assert_eq!(get("other").status, 503);
    wait_for("a cluster that is not ready is reported", WAIT, || (!is_up(&eu, &url)).then_some(()));
    is_ready.store(true, Ordering::Relaxed);
    wait_for("the cluster is ready again", WAIT, || is_up(&eu, &url).then_some(()));
}

#[test]
fn lists_report_incomplete_clusters() {
    const INCOMPLETE: &str = "x-varve-coverage: {\"complete\":false}\r\n";
    const COMPLETE: &str = "x-varve-coverage: {\"complete\":true}\r\n";
    // The tenant, the remote header and warning, the expected warning, and the completeness.
    const CASES: [(&str, &str, &str, Option<&str>, bool); 6] = [
        ("quarantine", INCOMPLETE, "block 7", Some("returned incomplete data: block 7"), false),
        ("header", INCOMPLETE, "", Some("returned incomplete data"), false),
        ("notice", COMPLETE, "no bucket", Some("returned a warning: no bucket"), true),
        ("prometheus", "", "remote_read", Some("returned incomplete data: remote_read"), false),
        ("annotation", "", "PromQL warning: mixed types", None, true),
        ("limit", "", "results truncated due to limit", None, true),
    ];
    let dir = tempfile::tempdir().expect("create a directory");
    let url = fake_cluster(|head| {
        let case = CASES.iter().find(|case| head.contains(&format!("x-scope-orgid: {}", case.0)));
        let (_, header, warning, ..) = case.copied().unwrap_or_default();
        let data = if head.contains("/metadata") { json!({}) } else { json!([]) };
        let warnings = Vec::from_iter([warning].into_iter().filter(|text| !text.is_empty()));
        (200, header, json!({"data": data, "warnings": warnings}).to_string())
    });
    let eu = global(dir.path(), &format!("url: '{url}'"));
    for (tenant, _, _, expected, complete) in CASES {
        for path in ["labels", "label/job/values", "series", "query_exemplars", "metadata"] {
            let params = [("match[]", "up"), ("query", "up"), ("partial_response", "true")];
            let (client, endpoint) =
                (Client::new(tenant, WAIT), eu.url(&format!("/api/v1/{path}")));
            let (response, strict) =
                (client.get(&endpoint, &params), client.get(&endpoint, &params[..2]));
            let is_lookup = !["series", "query_exemplars"].contains(&path);
            assert_eq!(strict.status == 200, complete || is_lookup, "{tenant} {}", strict.body);
            let context = format!("{tenant} {path}: {}", response.body);
            assert_eq!(is_complete(&response), complete, "{context}");
            let warning = response.json()["warnings"][0].as_str().map(str::to_owned);
            let expected = expected.map(|text| format!("cluster region=\"us\" ({url}) {text}"));
            assert_eq!(warning.is_some(), expected.is_some(), "{context}");
            assert!(warning.zip(expected).is_none_or(|(w, e)| w.starts_with(&e)), "{context}");
        }
    }
}

#[test]
fn failed_check_of_remote_read_stores_makes_the_read_incomplete() {
    let dir = tempfile::tempdir().expect("create a directory");
    let url = fake_cluster(|head| match head {
        _ if head.contains("/status/config") => {
            (200, "", json!({"data": {"yaml": "remote_read:\n- url: store\n"}}).to_string())
        }
        _ if head.contains("/api/v1/read") => {
            (200, "content-type: application/x-streamed-protobuf\r\n", String::new())
        }
        _ if head.contains("/api/v1/query") => (422, "", "too many samples".to_owned()),
        _ => (404, "", String::new()),
    });
    let eu = global(dir.path(), &format!("kind: prometheus, url: '{url}'"));
    for (partial, status) in [("false", 422), ("true", 200)] {
        let params = [("query", "up[1m]"), ("partial_response", partial)];
        let response = http::get(&eu.url("/api/v1/query"), &params);
        assert_eq!(response.status, status, "{}", response.body);
        assert!(response.body.contains("failed to check"), "{}", response.body);
        assert!(status != 200 || !is_complete(&response), "{}", response.body);
    }
}

#[test]
fn grafana_headers_reach_remote_clusters() {
    let dir = tempfile::tempdir().expect("create a directory");
    let url =
        fake_cluster(|head| (200, "", json!({"data": Vec::from_iter(head.lines())}).to_string()));
    let eu = global(dir.path(), &format!("url: '{url}', headers: {{X-Panel-Id: configured}}"));
    let request = http::client().get(eu.url(LABELS)).header("X-Grafana-User", "zoë".as_bytes());
    let request = request.header("X-Dashboard-Uid", "abc").header("X-Panel-Id", "4");
    let received = http::send(request.header("Cache-Control", "no-store")).json()["data"].take();
    let has = |line: &str| received.as_array().is_some_and(|all| all.contains(&json!(line)));
    let expected = ["x-grafana-user: zoë", "x-dashboard-uid: abc", "cache-control: no-store"];
    assert!(expected.into_iter().all(has), "{received}");
    assert!(has("x-panel-id: configured") && !has("x-panel-id: 4"), "{received}");
}
