//! Tests that only valid writes create tenants, and only up to `tenants.max_tenants`.

use std::path::Path;

use serde_json::json;
use varve_runtime::{Clock, SystemClock};
use varve_testkit::Fault;
use varve_tests::files::read_without_holes;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use super::{TIMEOUT, call, cli, recent_time, write};
use crate::BINARY;
use crate::bucket_faults::FaultyBucket;
use crate::cluster::Cluster;

const GROUP: &str = "{name: g, rules: [{alert: A, expr: missing}]}";

fn write_sample(varve: &Varve, tenant: &str) -> u16 {
    write(varve, tenant, vec![series(&[("__name__", "up")], &[(SystemClock.now_ms(), 1.0)])])
}

/// Sends one valid request to each route that can create a tenant.
fn create_on_all_routes(varve: &Varve, tenant: &str) -> [Response; 4] {
    let up = series(&[("__name__", "up")], &[(recent_time(), 1.0)]);
    let point = json!({"timeUnixNano": format!("{}000000", recent_time()), "asDouble": 1.0});
    let metrics = json!([{"name": "load", "gauge": {"dataPoints": [point]}}]);
    let otlp = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string();
    let export =
        http::client().post(varve.url("/v1/metrics")).header("Content-Type", "application/json");
    [
        send(&varve.write_url(), tenant, body(vec![up])),
        http::send(export.header("X-Scope-OrgID", tenant).body(otlp)),
        call(varve, tenant, ("POST", "/metrics/job/batch"), "a 1\n"),
        call(varve, tenant, ("POST", "/config/v1/rules/rules"), GROUP),
    ]
}

/// Returns the paths of all files and directories under `dir`, and the content of each file.
fn dump(dir: &Path) -> String {
    let paths = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let dump_one = |path: std::path::PathBuf| {
        let content = read_without_holes(&path).unwrap_or_default();
        format!("{}\n{}{}", path.display(), String::from_utf8_lossy(&content), dump(&path))
    };
    paths.map(dump_one).collect()
}

/// Asserts that neither the files nor the reports of a process contain `name`.
fn assert_no_trace(varve: &Varve, name: &str) {
    assert!(!dump(&varve.data_dir()).contains(name), "a file names {name}");
    for path in ["/metrics", "/api/v1/admin/tenants"] {
        let text = http::get(&varve.url(path), &[]).body;
        assert_eq!(text.lines().find(|line| line.contains(name)), None, "{path}");
    }
    let load = http::get(&varve.url("/api/v1/admin/queries"), &[]).json();
    assert!(!load["data"]["tenants"].to_string().contains(name), "{load}");
}

#[test]
fn reads_and_refused_writes_create_nothing() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "ruler: {sender_down_after: 5s}\nquerier: {features: [query-cost]}\n\
                  limits: {inline: {defaults: \
                  {ingestion_rate: 1000, blocked_queries: [{pattern: blocked}]}}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    assert_eq!(write_sample(&varve, "real"), 204);
    for tenant in ["ghost1", "real|ghost2|ghost3"] {
        for (path, status) in [("query?query=up", 200), ("query?query=blocked", 422)] {
            assert_eq!(
                call(&varve, tenant, ("GET", &format!("/api/v1/{path}")), "").status,
                status
            );
        }
    }
    for path in [
        "/api/v1/query_range?query=up&start=0&end=6000&step=60",
        "/api/v1/query_cost?query=up",
        "/api/v1/query_exemplars?query=up",
        "/api/v1/series?match[]=up",
        "/api/v1/labels",
        "/api/v1/label/job/values",
        "/api/v1/metadata",
        "/api/v1/cardinality/label_names",
        "/api/v1/status/tsdb",
        "/api/v1/status/tsdb/blocks",
        "/api/v1/status/usage",
        "/api/v1/status/tenant",
        "/api/v1/senders",
        "/api/v1/rules",
        "/api/v1/alerts",
        "/federate?match[]=up",
    ] {
        let response = call(&varve, "ghost4", ("GET", path), "");
        assert_eq!(response.status, 200, "{path}: {}", response.body);
    }
    let future = series(&[("__name__", "up"), ("cluster", "c")], &[(i64::MAX / 2, 1.0)]);
    assert_eq!([vec![future], Vec::new()].map(|all| write(&varve, "ghost5", all)), [400, 204]);
    for (request, body, status) in [
        (("POST", "/metrics/job/batch"), "not a metric", 400),
        (("DELETE", "/metrics/job/batch"), "", 202),
        (("POST", "/config/v1/rules/rules"), "{name: g, rules: [{record: a, expr: '('}]}", 400),
        (("GET", "/config/v1/rules"), "", 404),
    ] {
        assert_eq!(call(&varve, "ghost6", request, body).status, status, "{request:?}");
    }

    let queried = varve.data_dir().join("bucket/__varve/queried/real");
    wait_for("the selectors of the existing tenant are stored", TIMEOUT, || {
        let senders = call(&varve, "real", ("GET", "/api/v1/senders"), "").body;
        (queried.exists() && senders.contains("\"cluster\"")).then_some(())
    });
    assert_no_trace(&varve, "ghost");
}

#[test]
fn limit_refuses_new_tenants_on_all_routes() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "tenants: {max_tenants: 2}\nlimits: {inline: {tenants: {named: {}}}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    assert_eq!(call(&varve, "a", ("POST", "/config/v1/rules/rules"), GROUP).status, 202);
    assert_eq!(["b", "ghost"].map(|tenant| write_sample(&varve, tenant)), [204, 403]);
    for response in create_on_all_routes(&varve, "ghost") {
        assert_eq!(response.status, 403, "{}", response.body);
        assert!(response.body.contains("2 tenants (tenants.max_tenants)"), "{}", response.body);
    }
    for tenant in ["a", "named", "anonymous"] {
        let statuses = create_on_all_routes(&varve, tenant).map(|response| response.status);
        assert_eq!(statuses, [204, 200, 200, 202], "{tenant}");
    }
    assert!(varve.metric("varve_tenants_refused_requests_total") >= 5.0);
    assert_eq!(varve.metric("varve_tenants"), 4.0);
    wait_for("the status names the limit", TIMEOUT, || {
        let status = http::get(&varve.url("/api/v1/admin/cluster"), &[]).body;
        status.contains("(tenants.max_tenants), and has refused tenant ghost").then_some(())
    });
    assert_no_trace(&varve, "ghost");
}

#[test]
fn nodes_share_the_limit_and_a_deletion_frees_a_place() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "tenants: {max_tenants: 2, poll_interval: 1s}\nserver: {admin_api: true}\n\
                  distributor: {request_timeout: 3s}\ncluster: {partitions: 4}";
    let cluster = Cluster::of_three(dir.path(), config).started();
    let [first, second, third] = &cluster.all[..] else { panic!("expected three nodes") };
    assert_eq!([write_sample(first, "a"), write_sample(second, "b")], [204; 2]);
    assert_eq!(["c", "a", "b"].map(|tenant| write_sample(third, tenant)), [403, 204, 204]);

    cli(first, &["delete", "a", "--yes", "--grace-period", "0"]).expect("delete the tenant");
    wait_for("the place is free", TIMEOUT, || (write_sample(third, "c") == 204).then_some(()));
    assert_eq!(["a", "d"].map(|tenant| write_sample(third, tenant)), [403; 2]);
}

#[test]
fn existing_tenants_beyond_the_limit_work_after_a_restart() {
    let (dir, bucket) = (tempfile::tempdir().expect("create a directory"), FaultyBucket::start());
    let config = |limit: u32| format!("{}tenants: {{max_tenants: {limit}}}", bucket.config(""));
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config(0)).started();
    assert_eq!(write_sample(&varve, "shipped"), 204);
    varve.ship();
    assert_eq!(write_sample(&varve, "recent"), 204);
    assert_eq!(call(&varve, "rules", ("POST", "/config/v1/rules/rules"), GROUP).status, 202);
    varve.terminate();

    // Release 0.1.0 saves no names.
    let names = varve.data_dir().join("known-tenants");
    let _ = std::fs::remove_file(&names);
    varve = varve.config(&config(1)).started();
    let has_all = |text: String| text == "recent\nrules\nshipped\n";
    wait_for("all tenants are found", TIMEOUT, || {
        std::fs::read_to_string(&names).is_ok_and(has_all).then_some(())
    });
    assert_eq!(["recent", "shipped", "new"].map(|id| write_sample(&varve, id)), [204, 204, 403]);

    varve.kill();
    bucket.proxy.set_rule(|_| Fault::Status(503));
    varve.start();
    assert_eq!(["rules", "recent", "shipped"].map(|id| write_sample(&varve, id)), [204; 3]);
    // The tenant may exist in the bucket, so its sender must retry.
    let up = series(&[("__name__", "up")], &[(recent_time(), 1.0)]);
    assert_eq!(send(&varve.write_url(), "new", body(vec![up])).status, 503);
}
