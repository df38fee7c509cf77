//! Tests the Pushgateway API, with the Prometheus Python client and with handwritten requests.

use std::time::Duration;

use varve_testkit::dependency;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::cluster::Cluster;

const PUSH_SCRIPT: &str = r#"
import sys
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, push_to_gateway, pushadd_to_gateway
registry = CollectorRegistry()
Gauge("backup_size_bytes", "Size.", ["db"], registry=registry).labels("a b").set(5)
Histogram("backup_seconds", "Time.", registry=registry, buckets=[1]).observe(2)
push_to_gateway(sys.argv[1], job="dir/x", grouping_key={"instance": "db-1"}, registry=registry)
more = CollectorRegistry()
Counter("backup_runs", "Runs.", registry=more).inc()
pushadd_to_gateway(sys.argv[1], job="dir/x", grouping_key={"instance": "db-1"}, registry=more)
"#;

fn call(varve: &Varve, method: &str, path: &str, body: &str) -> Response {
    let method = method.parse().expect("parse the HTTP method");
    http::send(http::client().request(method, varve.url(path)).body(body.to_owned()))
}

/// Returns the sorted metric names that a job currently has.
fn names(varve: &Varve, job: &str) -> Vec<String> {
    let query = format!("count by (__name__) ({{job={job:?}}})");
    let response = http::get(&varve.url("/api/v1/query"), &[("query", &query)]).json();
    let series = response["data"]["result"].as_array().cloned().unwrap_or_default();
    let name = |s: &serde_json::Value| s["metric"]["__name__"].as_str().map(str::to_owned);
    let mut names: Vec<String> = series.iter().filter_map(name).collect();
    names.sort();
    names
}

#[test]
fn python_client_replaces_and_adds_metrics() {
    let Some(python) = dependency::PROMETHEUS_CLIENT.require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let pushed = python.command().args(["-c", PUSH_SCRIPT, &varve.url("")]).output();
    let pushed = pushed.expect("run Python");
    assert!(pushed.status.success(), "{}", String::from_utf8_lossy(&pushed.stderr));
    let expected = [
        "backup_runs_total",
        "backup_seconds_bucket",
        "backup_seconds_count",
        "backup_seconds_sum",
        "backup_size_bytes",
        "push_failure_time_seconds",
        "push_time_seconds",
    ];
    let mut found = names(&varve, "dir/x");
    found.retain(|name| !name.ends_with("_created"));
    assert_eq!(found, expected);
}

#[test]
fn pushed_metrics_persist_until_deleted() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    let path = "/metrics/job@base64/ZGlyL3g=/instance/db-1";
    assert_eq!(call(&varve, "PUT", path, "backup_size_bytes{db=\"a b\"} 5\n").status, 200);
    assert_eq!(call(&varve, "POST", path, "backup_runs_total 1\n").status, 200);
    assert_eq!(
        names(&varve, "dir/x"),
        [
            "backup_runs_total",
            "backup_size_bytes",
            "push_failure_time_seconds",
            "push_time_seconds"
        ]
    );

    // The pushed metrics survive a restart, and Varve continues to write samples for them.
    varve.kill();
    varve.start();
    let count_query = "count_over_time(backup_size_bytes{db=\"a b\",instance=\"db-1\"}[5m])";
    wait_for("the group is written again", Duration::from_secs(90), || {
        let response = http::get(&varve.url("/api/v1/query"), &[("query", count_query)]).json();
        response["data"]["result"][0]["value"][1].as_str().filter(|count| *count != "1").map(drop)
    });

    assert_eq!(call(&varve, "PUT", path, "only_this 1\n").status, 200);
    let expected = ["only_this", "push_failure_time_seconds", "push_time_seconds"];
    assert_eq!(names(&varve, "dir/x"), expected);
    for (path, body, expected_error) in [
        ("/metrics/job/a", "a 1 1700000000000\n", "timestamps"),
        ("/metrics/job/a", "a 1", "end of input"),
        ("/metrics/job@base64/=", "a 1\n", "job name is required"),
    ] {
        let response = call(&varve, "POST", path, body);
        assert_eq!(response.status, 400, "{}", response.body);
        assert!(response.body.contains(expected_error), "{}", response.body);
    }
    assert_eq!(call(&varve, "DELETE", path, "").status, 202);
    assert_eq!(call(&varve, "DELETE", "/metrics/job/nobody", "").status, 202);
    assert_eq!(names(&varve, "dir/x"), Vec::<String>::new());
}

#[test]
fn concurrent_pushes_on_three_nodes_all_take_effect() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let cluster = Cluster::of_three(dir.path(), "").started();
    let (nodes, path) = (&cluster.all, "/metrics/job/nightly");
    let metrics: Vec<String> = (10..34).map(|step| format!("step_{step}")).collect();
    std::thread::scope(|scope| {
        for (metric, node) in metrics.iter().zip(nodes.iter().cycle()) {
            let request = http::client().post(node.url(path)).body(format!("{metric} 1\n"));
            scope.spawn(|| {
                let response = http::send(request);
                assert_eq!(response.status, 200, "{}", response.body);
            });
        }
    });
    assert_eq!(names(&nodes[0], "nightly")[2..], metrics);
    // A deletion marks only the stored metrics as stale, so a lost metric would remain visible.
    assert_eq!(call(&nodes[1], "DELETE", path, "").status, 202);
    assert_eq!(names(&nodes[2], "nightly"), Vec::<String>::new());
}

#[test]
fn size_limit_and_unreadable_objects_are_reported() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let stored = dir.path().join("bucket");
    let damaged = stored.join("__varve/push-groups/anonymous/0/0123456789abcdef.json");
    let mut varve = Varve::new(BINARY, "varve", dir.path())
        .bucket(&stored.display().to_string())
        .config("ruler: {max_push_group_size: 1KiB}\n")
        .started();
    let large = format!("large{{text=\"{}\"}} 1\n", "x".repeat(1024));
    let response = call(&varve, "POST", "/metrics/job/a", &large);
    assert_eq!(response.status, 413, "{}", response.body);
    assert!(response.body.contains("ruler.max_push_group_size"), "{}", response.body);

    // The snappy framing format, with one uncompressed chunk.
    let snappy = b"\xff\x06\0\0sNaPpY\x01\x08\0\0\xaf\x4c\x19\x8aa 1\n".to_vec();
    let request = http::client().put(varve.url("/metrics/job/a")).body(snappy);
    let response = http::send(request.header("Content-Encoding", "Snappy"));
    assert_eq!(response.status, 200, "{}", response.body);
    assert_eq!(names(&varve, "a"), ["a", "push_failure_time_seconds", "push_time_seconds"]);

    varve.kill();
    std::fs::create_dir_all(damaged.with_file_name("")).expect("create the directory");
    std::fs::write(&damaged, "{").expect("write the damaged object");
    varve.start();
    wait_for("the object is reported", Duration::from_secs(30), || {
        let status = varve.cluster(&["status"]).unwrap_or_else(|error| error);
        status.contains("0123456789abcdef.json").then_some(())
    });
    assert_eq!(varve.metric("varve_pushgateway_unreadable_objects"), 1.0);
}
