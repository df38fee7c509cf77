//! Tests retention with limits that change while the process runs.
//!
//! A commit removes a tenant's expired blocks from the catalog, and their files are then deleted
//! from the bucket. Other tenants are unaffected, as are series that a retention rule keeps for
//! longer.

use std::path::Path;
use std::time::Duration;

use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_RETENTION_DELAY, Varve};

use crate::BINARY;

const T0: i64 = 1_700_000_000_000;

fn count_samples(varve: &Varve, tenant: &str) -> usize {
    let time = format!("{}", T0 / 1000 + 100);
    let request = http::client()
        .get(varve.url("/api/v1/query"))
        .query(&[("query", "kept[1h]"), ("time", &time)])
        .header("X-Scope-OrgID", tenant);
    let response = http::send(request);
    assert_eq!(response.status, 200, "{}", response.body);
    let response = response.json();
    response["data"]["result"][0]["values"].as_array().map_or(0, Vec::len)
}

/// Returns the values of a tenant's `id` label.
fn ids(varve: &Varve, tenant: &str) -> serde_json::Value {
    let url = varve.url("/api/v1/label/id/values");
    http::send(http::client().get(url).header("X-Scope-OrgID", tenant)).json()["data"].clone()
}

fn count_files(dir: &Path) -> usize {
    let Ok(list) = std::fs::read_dir(dir) else { return 0 };
    list.filter_map(Result::ok)
        .map(|e| if e.path().is_dir() { count_files(&e.path()) } else { 1 })
        .sum()
}

#[test]
fn retention_deletes_only_expired_blocks() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let limits = dir.path().join("limits.yaml");
    std::fs::write(&limits, "defaults: {}\n").expect("write limits");
    let config = format!(
        "ingester: {{shipped_retention: 0, cut_delay: 100y, seal_interval: 500ms}}\ncompactor: {{interval: 1s, retention_delay: 0}}\nlimits: {{file: '{}'}}\ncatalog: {{max_staleness: 100ms, max_pin_duration: 1s, deletion_delay: 2s, orphan_min_age: 8s}}\n",
        limits.display()
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let points: Vec<(i64, f64)> = (0..100).map(|i| (T0 + i * 1000, i as f64)).collect();
    for tenant in ["short", "long"] {
        let request = body(vec![series(&[("__name__", "kept")], &points)]);
        assert_eq!(send(&varve.write_url(), tenant, request).status / 100, 2);
    }
    assert_eq!(varve.ship().len(), 2);
    assert_eq!((count_samples(&varve, "short"), count_samples(&varve, "long")), (100, 100));

    std::fs::write(&limits, "tenants: {short: {retention: 1d}}\n").expect("write limits");
    wait_for("the blocks are removed from the catalog", Duration::from_secs(30), || {
        (count_samples(&varve, "short") == 0).then_some(())
    });
    let blocks = varve.data_dir().join("bucket/short/blocks");
    wait_for("the block files are deleted from the bucket", Duration::from_secs(30), || {
        (count_files(&blocks) == 0).then_some(())
    });
    assert_eq!(count_samples(&varve, "long"), 100);

    // Samples older than the retention period are now refused, and the error names the limit.
    let request = body(vec![series(&[("__name__", "kept")], &[(T0 + 200_000, 1.0)])]);
    let response = send(&varve.write_url(), "short", request);
    assert_eq!(response.status, 400);
    assert!(response.body.contains("retention"), "{}", response.body);
}

#[test]
fn first_matching_retention_rule_applies() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let limits = dir.path().join("limits.yaml");
    std::fs::write(&limits, "defaults: {}\n").expect("write limits");
    let config = format!(
        "ingester: {{shipped_retention: 0, cut_delay: 100y, seal_interval: 500ms}}\ncatalog: {{max_staleness: 0}}\n{NO_RETENTION_DELAY}limits: {{file: '{}'}}\n",
        limits.display()
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let points: Vec<(i64, f64)> = (0..100).map(|i| (T0 + i * 1000, i as f64)).collect();
    let all = ["dev", "prod", "slo"].map(|id| series(&[("__name__", "kept"), ("id", id)], &points));
    assert_eq!(send(&varve.write_url(), "anonymous", body(all.into())).status / 100, 2);
    assert_eq!(varve.ship().len(), 1);
    // The first run builds the rollup.
    assert_eq!(varve.compact(&[]).len(), 1);
    assert_eq!(varve.compact(&[]), Vec::<serde_json::Value>::new());

    let rules = "[{series: 'kept{id=\"slo\"}', keep: 0}, {series: '{id=~\"dev|slo\"}', keep: 1d}]";
    std::fs::write(&limits, format!("defaults: {{retention_rules: {rules}}}\n")).expect("write");
    wait_for("the retention rules are applied", Duration::from_secs(30), || {
        (!varve.compact(&[]).is_empty()).then_some(())
    });
    let remaining = serde_json::json!(["prod", "slo"]);
    wait_for("the ingesters drop the expired series too", Duration::from_secs(30), || {
        (ids(&varve, "anonymous") == remaining).then_some(())
    });
    assert_eq!(count_samples(&varve, "anonymous"), 100);
}
