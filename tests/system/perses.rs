//! Runs the Prometheus plugin of Perses against Varve and Prometheus, which hold the same samples.
//! `tests/perses/dashboard.mjs` defines the dashboard and compares the results.

use std::path::Path;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const MINUTE: i64 = 60_000;
const DAY: i64 = 24 * 60 * MINUTE;
const TENANT: &str = "anonymous";
const CONFIG: &str = "
ingester: {shipped_retention: 0}
catalog: {max_staleness: 0}
limits: {inline: {defaults: {rollups_after: 1d, rollups_5m_min_samples: 0}}}
";

/// Writes one sample per minute of three counters with resets. `start` is in milliseconds.
fn write_counters(urls: &[String], start: i64, minutes: i64) {
    let counter = |(cluster, pod, slope): (&str, &str, i64)| {
        let sample = |minute: i64| (start + minute * MINUTE, (minute * slope % 500) as f64);
        let labels = [("__name__", "requests_total"), ("cluster", cluster), ("pod", pod)];
        series(&labels, &(1..=minutes).map(sample).collect::<Vec<_>>())
    };
    for url in urls {
        let counters = [("eu", "api-1", 2), ("eu", "api-2", 3), ("us", "api-3", 7)].map(counter);
        let response = send(url, TENANT, body(counters.into()));
        assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
    }
}

#[test]
fn perses_dashboard_matches_prometheus() {
    let Some(node) = dependency::PERSES_PLUGIN.require() else { return };
    let plugin = dependency::tools_dir().join("perses/plugin.cjs");
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let options = OracleOptions { head_only: true, ..OracleOptions::default() };
    let Some(oracle) = Oracle::start(dir.path(), &options) else { return };
    let varve = Varve::new(BINARY, "varve", dir.path()).config(CONFIG).started();
    let urls = [varve.write_url(), oracle.write_url()];

    let now = SystemClock.now_ms();
    let history_start = now / DAY * DAY - 4 * DAY;
    write_counters(&urls, history_start, 8 * 60);
    assert!(!varve.ship().is_empty());
    assert!(!varve.compact(&[]).is_empty());
    write_counters(&urls, now - 90 * MINUTE, 90);

    let output = node
        .command()
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/perses/dashboard.mjs"))
        .arg(plugin)
        .args([varve.url(""), oracle.url().to_owned(), history_start.to_string(), now.to_string()])
        // Perses aligns steps to the local time zone.
        .env("TZ", "UTC")
        .output()
        .expect("run node");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
