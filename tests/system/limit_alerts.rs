//! Tests that the chart's alerts about limits become active in a real Prometheus server.

use std::slice;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::client::Client;
use varve_tests::monitor::{CHART_ALERTS, Monitor};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::tenants::TIMEOUT;

const CONFIG: &str = "
ingester: {max_series_memory: 3MiB}
tenants: {max_tenants: 3}
limits: {inline: {tenants: {limited: {max_series: 5, max_alerts: 1}}}}
";
const GROUP: &str = "{name: g, interval: 1s, query_offset: 0s, rules: [{alert: A, expr: m}]}";
const ALERTS: [&str; 5] = [
    "VarveAlertLimitReached",
    "VarveSeriesLimitReached",
    "VarveSeriesMemoryFull",
    "VarveSeriesMemoryHigh",
    "VarveTenantLimitReached",
];

#[test]
fn each_reached_limit_activates_its_alert() {
    let Some(prometheus) = dependency::PROMETHEUS_2.require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(CONFIG).started();
    let monitor = Monitor::start(prometheus, dir.path(), slice::from_ref(&varve), CHART_ALERTS);
    let active = || {
        let active = monitor.active_alerts();
        ALERTS.iter().filter(|alert| active.contains_key(**alert)).count()
    };
    assert_eq!(active(), 0);

    let write = |tenant: &str, count: u32| {
        let now = SystemClock.now_ms();
        let one = |id| series(&[("__name__", "m"), ("id", &format!("{id}"))], &[(now, 1.0)]);
        send(&varve.write_url(), tenant, body((0..count).map(one).collect()));
    };
    let url = varve.url("/config/v1/rules/ns");
    assert_eq!(Client::new("limited", TIMEOUT).write(&url, "application/yaml", GROUP).status, 202);
    let mut tenants = 0..;
    wait_for("all alerts are active", TIMEOUT, || {
        write("limited", 10);
        write("large", 5000);
        write(&format!("tenant-{}", tenants.next()?), 1);
        (active() == ALERTS.len()).then_some(())
    });
}
