//! Tests deduplication of HA pairs. Two Prometheus servers that differ only in the
//! `prometheus_replica` label scrape the same target, and Varve stores one series. The series
//! continues when one server stops.

use std::thread::sleep;
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::http::get;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::scrape::{Scraper, ScraperOptions};
use varve_tests::varve::Varve;
use varve_wire::prompb::v1::{Exemplar, Label};

use crate::BINARY;
use crate::cluster::Cluster;

const INTERVAL: u64 = 5;

/// Returns the labels and value of each series in the result of an instant query.
fn instant_query(varve: &Varve, query: &str) -> Vec<(serde_json::Value, f64)> {
    let response = get(&varve.url("/api/v1/query"), &[("query", query)]).json();
    let value = |one: &serde_json::Value| {
        let value = one["value"][1].as_str().and_then(|value| value.parse().ok());
        (one["metric"].clone(), value.expect("parse the value"))
    };
    response["data"]["result"]
        .as_array()
        .expect("the result is a vector")
        .iter()
        .map(value)
        .collect()
}

/// Returns the value of a query whose result is one series without the replica label.
fn single_value(varve: &Varve, query: &str) -> f64 {
    let all = instant_query(varve, query);
    assert_eq!(all.len(), 1, "{query}: {all:?}");
    assert!(all[0].0.get("prometheus_replica").is_none(), "{all:?}");
    all[0].1
}

#[test]
fn ha_pair_is_deduplicated_and_fails_over() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("create a directory"));
    let varve = Varve::new(BINARY, "varve", dirs[0].path()).started();
    let target = varve.url("").replace("http://", "");
    let jobs = format!(
        "  - job_name: pair\n    scrape_interval: {INTERVAL}s\n    static_configs: [{{targets: ['{target}']}}]\n"
    );
    let start = |number: usize, replica| {
        let options = ScraperOptions { jobs: &jobs, replica, ..ScraperOptions::default() };
        Scraper::start_with(dirs[number].path(), &[varve.write_url()], &options)
    };
    let (Some(first), Some(mut second)) = (start(1, "a"), start(2, "b")) else { return };
    sleep(Duration::from_secs(45));
    let scrapes = single_value(&varve, "count_over_time(up{job='pair'}[30s])");
    assert!((5.0..=7.0).contains(&scrapes), "{scrapes} samples stored for 6 scrapes");
    let counter = "varve_distributor_received_samples_total{job='pair'}";
    assert_eq!(single_value(&varve, &format!("resets({counter}[30s])")), 0.0);

    first.stop();
    sleep(Duration::from_secs(25));
    second.assert_running();
    let scrapes = single_value(&varve, "count_over_time(up{job='pair'}[20s])");
    assert!((3.0..=5.0).contains(&scrapes), "{scrapes} samples stored for 4 scrapes");
    assert_eq!(single_value(&varve, "up{job='pair'}"), 1.0);
    assert_eq!(single_value(&varve, &format!("resets({counter}[1m])")), 0.0);
}

#[test]
fn lagging_replica_fills_gaps_across_leader_changes() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut cluster =
        Cluster::with_split_roles(dir.path(), "cluster: {partitions: 1}", 3).started();
    let (url, start) = (cluster.urls().write, SystemClock.now_ms() - 3_600_000);
    let write = |replica: &str, scrape: i64| {
        // The clock of replica b is slow, so its timestamps are earlier although its values are later.
        let (delay, skew) = if replica == "a" { (0, 0) } else { (2_000, -3_000) };
        let elapsed = scrape * 30_000 + delay;
        let labels = [("__name__", "orders_total"), ("prometheus_replica", replica)];
        let one = series(&labels, &[(start + elapsed + skew, elapsed as f64)]);
        wait_for("the write succeeds", Duration::from_secs(60), || {
            (send(&url, "anonymous", body(vec![one.clone()])).status == 204).then_some(())
        });
    };
    (0..30).filter(|scrape| scrape % 10 < 7).for_each(|scrape| write("a", scrape));
    // Every ingester is killed once, so the leader changes at least once.
    for (victim, first) in [(0, 0), (1, 10), (2, 20)] {
        cluster.all[victim].kill();
        (first..first + 10).for_each(|scrape| write("b", scrape));
        cluster.all[victim].start();
        cluster.settle();
    }
    let querier = cluster.all.last().expect("the querier is the last process");
    assert_eq!(single_value(querier, "count_over_time(orders_total[2h])"), 30.0);
    assert_eq!(single_value(querier, "resets(orders_total[2h])"), 0.0);
}

#[test]
fn exemplars_come_from_the_selected_replica() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let now = SystemClock.now_ms() - 120_000;
    for scrape in 0..6 {
        for (replica, delay) in [("a", 0), ("b", 5_000)] {
            let at = now + scrape * 15_000 + delay;
            let labels = [("__name__", "orders_total"), ("prometheus_replica", replica)];
            let trace = Label { name: "trace_id".into(), value: format!("{replica}{scrape}") };
            // Prometheus sends exemplars in separate series entries without samples.
            let mut exemplar_only = series(&labels, &[]);
            exemplar_only.exemplars =
                vec![Exemplar { labels: vec![trace], value: 1.0, timestamp: at }];
            let both = vec![series(&labels, &[(at, scrape as f64)]), exemplar_only];
            assert_eq!(send(&varve.write_url(), "anonymous", body(both)).status, 204);
        }
    }
    let times = [now, now + 120_000].map(|ms| (ms / 1000).to_string());
    let params = [("query", "orders_total"), ("start", &*times[0]), ("end", &*times[1])];
    let found = get(&varve.url("/api/v1/query_exemplars"), &params).json();
    let all = found["data"][0]["exemplars"].as_array().expect("the exemplars are a list");
    let ids = all
        .iter()
        .map(|one| one["labels"]["trace_id"].as_str().expect("the exemplar has a trace ID"));
    assert_eq!(ids.collect::<Vec<_>>(), ["a0", "a1", "a2", "a3", "a4", "a5"]);
}
