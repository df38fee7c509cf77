//! Follows the guide for a deletion: stops the tenant's sender and removes its entry from the limits.

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::series;
use varve_tests::varve::{Varve, status};

use super::{TIMEOUT, call, cli, read_files, write};
use crate::BINARY;

const DAY_MS: i64 = 86_400_000;

/// Returns the values of `label` in the firing notifications.
fn firing(receiver: &Receiver, label: &str) -> Vec<Value> {
    let alerts = receiver.alerts().into_iter().filter(|alert| alert["status"] == "firing");
    alerts.map(|alert| alert["labels"][label].clone()).collect()
}

#[test]
fn scheduled_tenant_keeps_its_retention_and_alertmanagers_and_its_senders_page_nobody() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let ([shared, first, own], file) =
        ([(); 3].map(|()| Receiver::start()), dir.path().join("limits"));
    let targets = |to: &Receiver| json!([{"static_configs": [{"targets": [to.address()]}]}]);
    let set_limits = |tenants: Value| {
        let limits = json!({"defaults": {"retention": "30d"}, "tenants": tenants});
        std::fs::write(dir.path().join("new"), limits.to_string()).expect("write the limits");
        std::fs::rename(dir.path().join("new"), &file).expect("rename the limits");
    };
    let entry = |to: &Receiver| {
        let rules = json!([{"series": "orders", "keep": "2y"}]);
        json!({"shop": {"retention_rules": rules, "alertmanagers": targets(to)}})
    };
    set_limits(entry(&first));
    let config = json!({
        "limits": {"file": file},
        "server": {"admin_api": true},
        "tenants": {"poll_interval": "500ms"},
        "compactor": {"retention_delay": 0},
        "ruler": {
            "alerting": {"alertmanagers": targets(&shared)},
            "resend_delay": "1s",
            "sender_down_after": "3s",
        },
    });
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config.to_string()).started();
    let old = series(&[("__name__", "orders")], &[(SystemClock.now_ms() - 90 * DAY_MS, 1.0)]);
    assert_eq!(write(&varve, "shop", vec![old]), 204);
    varve.ship();
    let rules = "{name: g, interval: 1s, rules: [{alert: Own, expr: vector(1)}]}";
    assert_eq!(call(&varve, "shop", ("POST", "/config/v1/rules/ns"), rules).status, 202);
    cli(&varve, &["delete", "shop", "--yes"]).expect("schedule the deletion");

    // The last entry counts, even if it has changed during the grace period.
    set_limits(entry(&own));
    wait_for("the changed entry is recorded", TIMEOUT, || {
        let records = read_files(&varve.data_dir().join("bucket/__varve/tenant-deletions"));
        records
            .iter()
            .any(|(_, json)| String::from_utf8_lossy(json).contains(own.address()))
            .then_some(())
    });
    varve.kill();
    set_limits(json!({}));
    varve.start();
    let sent_before = firing(&own, "alertname").len();
    for tenant in ["shop", "control"] {
        let labels = [("__name__", "up"), ("cluster", tenant), ("prometheus", "k8s")];
        assert_eq!(
            write(&varve, tenant, vec![series(&labels, &[(SystemClock.now_ms(), 1.0)])]),
            204
        );
    }
    wait_for("alerts are resent", TIMEOUT, || {
        (firing(&shared, "cluster").len() > 1 && firing(&own, "alertname").len() > sent_before)
            .then_some(())
    });
    assert!(firing(&shared, "cluster").iter().all(|cluster| cluster == "control"));
    assert!(firing(&own, "alertname").iter().all(|name| name == "Own"));
    let problems = status(&varve).expect("get the status").problems;
    assert!(problems.iter().all(|problem| !problem.summary.contains("shop")), "{problems:?}");
    varve.compact(&[]);

    cli(&varve, &["restore", "shop"]).expect("cancel the deletion");
    varve.compact(&[]);
    let query = [("query", "count_over_time(orders[100d])")];
    let response = http::get(&varve.url("/tenant/shop/api/v1/query"), &query);
    assert_eq!(response.json()["data"]["result"][0]["value"][1], "1", "{}", response.body);
}
