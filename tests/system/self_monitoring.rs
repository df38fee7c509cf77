//! Tests for the chart's alerts and dashboard. A real Prometheus evaluates them against a healthy
//! cluster and a degraded one.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::client::Client;
use varve_tests::monitor::{CHART_ALERTS, Monitor};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::tmpfs::EmptyDisk;
use varve_tests::varve::Varve;

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(90);

fn file(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Removes the `for` clauses and shortens the ranges, so that alerts fire within a test.
fn accelerated(rules: &str) -> String {
    let lines = rules.lines().filter(|line| !line.trim_start().starts_with("for:"));
    let rules: String = lines.flat_map(|line| [line, "\n"]).collect();
    ["[5m]", "[10m]", "[30m]"].iter().fold(rules, |rules, range| rules.replace(range, "[10s]"))
}

#[test]
fn every_alert_has_a_runbook() {
    let runbooks = file("docs/operations/runbooks.md");
    let names = CHART_ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    let headings = runbooks.lines().filter_map(|line| line.strip_prefix("## "));
    assert_eq!(names.collect::<Vec<_>>(), headings.collect::<Vec<_>>());
}

#[test]
fn every_alert_links_to_its_runbook() {
    const PAGE: &str = "docs/operations/runbooks.md";
    let file: Value = varve_runtime::config::parse(CHART_ALERTS).expect("YAML");
    let groups = file["groups"].as_array().expect("groups");
    for rule in groups.iter().flat_map(|group| group["rules"].as_array().expect("rules")) {
        let name = rule["alert"].as_str().expect("an alert name");
        let expected = format!("{PAGE}#{}", name.to_lowercase());
        assert_eq!(rule["annotations"]["runbook_url"], expected, "runbook_url of {name}");
    }
}

#[test]
fn alerts_fire_only_when_a_node_is_down() {
    let Some(prometheus) = dependency::PROMETHEUS_2.require() else { return };
    let dir = EmptyDisk::create();
    let bucket = dir.path().join("bucket").display().to_string();
    let mut nodes = ["a", "b"].map(|name| {
        let varve = Varve::new(BINARY, name, dir.path()).bucket(&bucket);
        varve.config("distributor: {request_timeout: 2s}\n")
    });
    nodes.iter_mut().for_each(Varve::launch);
    nodes.iter_mut().for_each(Varve::wait_until_ready);

    let monitor = Monitor::start(prometheus, dir.path(), &nodes, &accelerated(CHART_ALERTS));
    let firing = || -> BTreeSet<String> { monitor.active_alerts().into_keys().collect() };
    let url = nodes[0].url("");
    let write_and_query = |tenant: &str| {
        let labels = [("__name__", "up"), ("cluster", "c"), ("prometheus", "p")];
        let sample = series(&labels, &[(SystemClock.now_ms(), 1.0)]);
        send(&format!("{url}/api/v1/write"), tenant, body(vec![sample]));
        let client = Client::new(tenant, TIMEOUT);
        client.get(&format!("{url}/api/v1/query"), &[("query", "up")]);
    };

    // Under load, every panel has data and no alert fires.
    let dashboard: Value =
        serde_json::from_str(&file("charts/varve/dashboard.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let queries = panels.iter().flat_map(|panel| panel["targets"].as_array().expect("targets"));
    let queries: Vec<String> = queries
        .map(|target| target["expr"].as_str().expect("an expression").to_owned())
        .map(|expr| expr.replace("$job", "varve").replace("$__rate_interval", "10s"))
        .collect();
    assert!(queries.len() > 10);
    for query in &queries {
        wait_for(&format!("{query} has data"), TIMEOUT, || {
            write_and_query("t0");
            (!monitor.query(query).is_empty()).then_some(())
        });
    }
    assert_eq!(firing(), BTreeSet::new(), "no alert fires in a healthy cluster");

    // Kill one of the two nodes, which leaves the partitions without a majority.
    (0..8).for_each(|n| write_and_query(&format!("t{n}")));
    nodes[1].kill();
    let expected = [
        "VarveDown",
        "VarveClusterProblem",
        "VarveWritesFailing",
        "VarveQueriesFailing",
        "VarveUnderReplicated",
        "VarveNoLeader",
    ];
    let expected: BTreeSet<String> = expected.map(str::to_owned).into();
    let stop = AtomicBool::new(false);
    let firing = std::thread::scope(|scope| {
        for n in 0..8 {
            let (stop, write_and_query) = (&stop, &write_and_query);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    write_and_query(&format!("t{n}"));
                    std::thread::sleep(Duration::from_millis(100));
                }
            });
        }
        let end = SystemClock.now_ms() + 90_000;
        let mut now = firing();
        while !expected.is_subset(&now) && SystemClock.now_ms() < end {
            std::thread::sleep(Duration::from_millis(500));
            now = firing();
        }
        stop.store(true, Ordering::Relaxed);
        now
    });
    assert!(expected.is_subset(&firing), "{firing:?}");
}
