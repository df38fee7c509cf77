//! Tests that one tenant cannot use up the resources that all tenants share.

use std::net::TcpListener;
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::tenants::TIMEOUT;

/// Starts Varve with a federated cluster that never responds, so that queries of series hang.
/// With a Varve cluster, rules would notice the missing progress and fail without a query.
fn with_hanging_cluster(dir: &std::path::Path, settings: &str) -> (Varve, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind a free port");
    let address = listener.local_addr().expect("get the address");
    let cluster =
        format!("{{label_value: far, url: 'http://{address}', kind: prometheus, timeout: 10m}}");
    let config = format!(
        "federation: {{label: site, label_value: near, clusters: [{cluster}]}}\n{settings}"
    );
    (Varve::new(BINARY, "varve", dir).config(&config).started(), listener)
}

fn upload(varve: &Varve, tenant: &str, name: &str, expr: &str) {
    let group =
        format!("{{name: {name}, interval: 1s, rules: [{{record: {name}, expr: '{expr}'}}]}}");
    let url = varve.url("/config/v1/rules/rules");
    let response = Client::new(tenant, TIMEOUT).write(&url, "application/yaml", group);
    assert_eq!(response.status, 202, "{}", response.body);
}

/// Waits until the given number of queries are running or queued.
fn wait_for_queries(varve: &Varve, count: usize) {
    wait_for("the queries have arrived", TIMEOUT, || {
        let listed = http::get(&varve.url("/api/v1/admin/queries"), &[]).json();
        (listed["data"]["running"].as_array()?.len() >= count).then_some(())
    });
}

/// Waits for three more successful rule evaluations.
fn wait_for_evaluations(varve: &Varve) {
    let evaluations = || varve.metric("varve_ruler_evaluations_total{outcome=\"ok\"}");
    let before = evaluations();
    wait_for("rules are evaluated", Duration::from_secs(30), || {
        (evaluations() >= before + 3.0).then_some(())
    });
}

#[test]
fn slow_queries_block_neither_other_tenants_nor_rules() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (mut varve, _far) = with_hanging_cluster(dir.path(), "querier: {max_concurrent: 4}");
    upload(&varve, "noisy", "own", "vector(1)");
    let url = varve.url("");
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| Client::new("noisy", TIMEOUT).query(&url, "sum(up)", 0).is_ok());
        }
        wait_for_queries(&varve, 6);
        (0..2).for_each(|i| upload(&varve, "noisy", &format!("slow{i}"), "sum(up)"));
        wait_for_queries(&varve, 8);
        let quiet = Client::new("quiet", Duration::from_secs(30)).query(&url, "vector(1)", 0);
        assert_eq!(quiet.err().map(|response| response.body), None);
        wait_for_evaluations(&varve);
        varve.kill();
    });
}

#[test]
fn slow_rule_groups_do_not_block_the_groups_of_another_tenant() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (varve, _far) = with_hanging_cluster(dir.path(), "ruler: {concurrency: 4}");
    (0..6).for_each(|i| upload(&varve, "noisy", &format!("slow{i}"), "sum(up)"));
    wait_for_queries(&varve, 3);
    upload(&varve, "quiet", "own", "vector(1)");
    wait_for_evaluations(&varve);
}

#[test]
fn senders_beyond_the_limit_are_stored_and_reported() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "limits: {inline: {defaults: {max_senders: 3, max_label_value_length: 40}}}\n\
                  ruler: {sender_down_after: 10s}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let now = SystemClock.now_ms();
    let write = |tenant: &str, cluster: &str| {
        let up = series(&[("__name__", "up"), ("cluster", cluster)], &[(now, 1.0)]);
        send(&varve.write_url(), tenant, body(vec![up])).status
    };
    assert_eq!(write("quiet", &"refused".repeat(6)), 400);
    assert_eq!(["a", "b", "c", "d", "e"].map(|cluster| write("noisy", cluster)), [204; 5]);
    assert_eq!(write("quiet", "a"), 204);
    for cluster in ["w", "x", "y", "z"] {
        let url = varve.url(&format!("/tenant/quiet/metrics/job/batch/cluster/{cluster}"));
        assert_eq!(http::send(http::client().post(url).body("a 1\n")).status, 200);
    }

    let senders = |tenant| {
        let listed = Client::new(tenant, TIMEOUT).get(&varve.url("/api/v1/senders"), &[]);
        listed.body.matches("\"cluster\":").count()
    };
    wait_for("the senders are listed", TIMEOUT, || (senders("quiet") > 0).then_some(()));
    assert_eq!((senders("noisy"), senders("quiet")), (3, 1));
    let stored = Client::new("noisy", TIMEOUT).query(&varve.url(""), "count(up)", now / 1000 + 1);
    assert_eq!(stored.expect("the query succeeds")["result"][0]["value"][1], "5");
    wait_for("the status names the limit", TIMEOUT, || {
        let status = http::get(&varve.url("/api/v1/admin/cluster"), &[]).body;
        assert!(!status.contains("tenant quiet has more"), "pushes are not senders: {status}");
        status.contains("tenant noisy has more than 3 senders (max_senders)").then_some(())
    });
}

#[test]
fn changing_senders_do_not_grow_the_sender_monitor() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "limits: {inline: {defaults: {max_senders: 3}}}\nruler: {sender_down_after: 4s}";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config);
    // A restart empties the distributor's registry, but not the saved state of the monitor.
    for round in 0..3 {
        varve.start();
        let newest = format!("changing{round}b");
        let senders = wait_for("the newest sender is tracked", TIMEOUT, || {
            for cluster in ["steady", &format!("changing{round}a"), &newest] {
                let labels = [("__name__", "up"), ("cluster", cluster)];
                let up = series(&labels, &[(SystemClock.now_ms(), 1.0)]);
                assert_eq!(send(&varve.write_url(), "a", body(vec![up])).status, 204);
            }
            let listed = Client::new("a", TIMEOUT).get(&varve.url("/api/v1/senders"), &[]).body;
            listed.contains(&newest).then_some(listed)
        });
        assert_eq!(senders.matches("\"cluster\":").count(), 3, "{senders}");
        assert!(senders.contains("steady"), "{senders}");
        let metrics = http::get(&varve.url("/metrics"), &[]).body;
        assert!(metrics.matches("\nvarve_sender_lag_seconds{").count() <= 3);
        if round < 2 {
            varve.terminate();
        }
    }
    let saved = wait_for("the newest sender is saved", TIMEOUT, || {
        let saved = std::fs::read_to_string(varve.data_dir().join("ruler/senders.json")).ok()?;
        saved.contains("changing2b").then_some(saved)
    });
    // A slow restart lets `SenderDown` fire. Its resolved alerts are kept until they have been resent.
    let mut saved: serde_json::Value = serde_json::from_str(&saved).expect("parse the state");
    if let Some(serde_json::Value::Array(alerts)) = saved.pointer_mut("/alerts/a") {
        alerts.retain(|alert| alert["resolved_ms"].is_null());
    }
    assert!(!saved.to_string().contains("changing0"), "{saved}");
}

#[test]
fn tenant_at_its_series_limit_is_reported() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "limits: {inline: {defaults: {max_series: 1}}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    for (name, status) in [("first", 204), ("second", 400)] {
        let one = series(&[("__name__", name)], &[(SystemClock.now_ms(), 1.0)]);
        assert_eq!(send(&varve.write_url(), "a", body(vec![one])).status, status);
    }
    wait_for("the status names the limit", TIMEOUT, || {
        let status = http::get(&varve.url("/api/v1/admin/cluster"), &[]).body;
        status.contains("tenant a has reached its series limit (max_series)").then_some(())
    });
}

#[test]
fn labels_that_a_query_adds_count_toward_its_memory_limit() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {reads: {max_memory_per_query: 4MiB}, sharding: {enabled: false}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let now = SystemClock.now_ms();
    let up = |i: u32| series(&[("__name__", "up"), ("instance", &i.to_string())], &[(now, 1.0)]);
    assert_eq!(send(&varve.write_url(), "a", body((0..1000).map(up).collect())).status, 204);
    for (bytes, status) in [(10, 200), (10_000, 422)] {
        let note = "n".repeat(bytes);
        for expr in [
            format!("label_replace(up, 'note', '{note}', '', '')"),
            format!("label_join(up, 'note', '{note}', 'instance', 'instance')"),
            format!(
                "up * on () group_left (note) label_replace(vector(1), 'note', '{note}', '', '')"
            ),
        ] {
            let params = [("query", &*format!("count({expr})"))];
            let response =
                Client::new("a", TIMEOUT).post_form(&varve.url("/api/v1/query"), &params);
            assert_eq!(response.status, status, "{expr:.40}: {:.300}", response.body);
        }
    }
}
