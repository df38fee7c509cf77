//! Compares the usage in the metrics and the API with the requests that the test has sent, and with
//! the files in the bucket.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;

use serde_json::{Value, json};
use varve_testkit::cases;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::series;
use varve_tests::varve::Varve;
use varve_wire::prompb::v1::TimeSeries;

use super::{TIMEOUT, call, cli, read_files, recent_time, write};
use crate::BINARY;
use crate::cluster::Cluster;

const CONFIG: &str = "
cluster: {partitions: 4}
tenants: {poll_interval: 2s, max_tenants: 2000}
limits:
  inline:
    defaults: {max_series: 1000, rollups_1h_after: 0}
    tenants: {limited: {max_series: 4}, wide: {partitions: 4}}
";

/// The requests of one tenant, and the usage that they must cause.
struct Workload {
    tenant: String,
    sent_series: u64,
    series_limit: u64,
    nameless_samples: u64,
    queries: u64,
}

impl Workload {
    fn series(&self) -> u64 {
        self.sent_series.min(self.series_limit)
    }

    fn rejected(&self) -> BTreeMap<&'static str, u64> {
        let over_limit = 2 * (self.sent_series - self.series());
        let all = [("missing_metric_name", self.nameless_samples), ("series_limit", over_limit)];
        all.into_iter().filter(|(_, count)| *count > 0).collect()
    }

    fn run(&self, varve: &Varve, time: i64) {
        let mut all = load(self.sent_series, time);
        all.extend((0..self.nameless_samples).map(|_| series(&[("a", "b")], &[(time, 1.0)])));
        let status = if self.rejected().is_empty() { 204 } else { 400 };
        assert_eq!(write(varve, &self.tenant, all), status, "{}", self.tenant);
        for _ in 0..self.queries {
            let response = call(varve, &self.tenant, ("GET", "/api/v1/query?query=load"), "");
            assert_eq!(response.status, 200, "{}", response.body);
        }
    }
}

/// Returns `count` series with two samples each.
fn load(count: u64, time: i64) -> Vec<TimeSeries> {
    let samples = [(time, 1.0), (time + 1, 2.0)];
    (0..count)
        .map(|id| series(&[("__name__", "load"), ("id", &id.to_string())], &samples))
        .collect()
}

/// Returns the per-tenant series of all processes, summed by name and labels.
fn summed_metrics(all: &[Varve]) -> BTreeMap<String, f64> {
    let mut sums = BTreeMap::new();
    for varve in all {
        let text = http::get(&varve.url("/metrics"), &[]).body;
        for line in text.lines().filter_map(|line| line.strip_prefix("varve_tenant_")) {
            let (series, value) = line.rsplit_once(' ').expect("a sample");
            *sums.entry(series.to_owned()).or_default() += value.parse::<f64>().expect("a number");
        }
    }
    sums
}

/// Returns the total size of the data files in a tenant's block directory.
///
/// If the leader changes during a shipment, both leaders upload a block for the same cut. Only one
/// of the blocks is committed, so each cut counts once. The other block may lack its `block.json`.
fn stored_bytes(blocks: &Path) -> u64 {
    let mut by_cut = BTreeMap::new();
    for block in std::fs::read_dir(blocks).expect("list the blocks") {
        let mut files = BTreeMap::from_iter(read_files(&block.expect("list the blocks").path()));
        let Some(meta) = files.remove("block.json") else { continue };
        let meta: Value = serde_json::from_slice(&meta).expect("valid metadata");
        let is_shipped = meta["cut"] != 0;
        let key = json!([meta["partition"], meta[if is_shipped { "cut" } else { "id" }]]);
        by_cut.insert(key.to_string(), files.values().map(|file| file.len() as u64).sum::<u64>());
    }
    by_cut.values().sum()
}

#[test]
fn usage_of_many_tenants_matches_an_independent_count() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let cluster = Cluster::of_three(dir.path(), CONFIG).started();
    let workload = |tenant: String, sent_series, series_limit, n: u64| {
        let (nameless_samples, queries) = (n % 3, n % 8 / 6 * 2);
        Workload { tenant, sent_series, series_limit, nameless_samples, queries }
    };
    let mut all: Vec<_> =
        (2..cases(24, 2000)).map(|n| workload(format!("t{n}"), 1 + n % 5, 1000, n)).collect();
    all.extend([workload("limited".into(), 7, 4, 0), workload("wide".into(), 200, 1000, 6)]);
    let time = recent_time();
    thread::scope(|scope| {
        for (varve, share) in cluster.all.iter().zip(all.chunks(all.len().div_ceil(3))) {
            scope.spawn(move || share.iter().for_each(|workload| workload.run(varve, time)));
        }
    });
    let timeout = 5 * TIMEOUT;
    wait_for("shipping", timeout, || (cluster.all[0].try_ship().status == 200).then_some(()));
    // Two compactors measure the same blocks.
    for varve in &cluster.all[..2] {
        wait_for("compaction", timeout, || (varve.try_compact(&[]).status == 200).then_some(()));
    }
    let metrics = wait_for("stored bytes are exported", TIMEOUT, || {
        let metrics = summed_metrics(&cluster.all);
        let stored = metrics.keys().filter(|series| series.starts_with("stored_bytes")).count();
        (stored == all.len()).then_some(metrics)
    });
    let list = http::get(&cluster.all[2].url("/api/v1/admin/tenants"), &[]).json()["data"].take();
    assert_eq!(list["unreachable"], json!([]));
    let listed = list["tenants"].as_array().expect("a list");
    assert_eq!(listed.len(), all.len());

    for workload in &all {
        let Workload { tenant, series_limit, queries, .. } = workload;
        let stored = stored_bytes(&dir.path().join("bucket").join(tenant).join("blocks"));
        let entry = listed.iter().find(|entry| entry["tenant"] == **tenant).expect("an entry");
        let metric = |name: &str, labels: &str| {
            metrics.get(&format!("{name}{{{labels}tenant=\"{tenant}\"}}")).copied()
        };
        for (name, field, expected) in [
            ("active_series", "activeSeries", workload.series()),
            ("accepted_samples_total", "acceptedSamples", 2 * workload.series()),
            ("queries_total", "queries", *queries),
            ("stored_bytes", "storedBytes", stored),
        ] {
            assert_eq!(metric(name, ""), Some(expected as f64), "{name} of {tenant}");
            assert_eq!(entry["usage"][field], expected, "{field} of {tenant}");
        }
        assert_eq!(entry["usage"]["rejectedSamples"], json!(workload.rejected()), "{tenant}");
        for (reason, count) in workload.rejected() {
            let rejected = metric("rejected_samples_total", &format!("reason=\"{reason}\","));
            assert_eq!(rejected, Some(count as f64), "{reason} of {tenant}");
        }
        for name in ["query_cpu_seconds_total", "query_read_bytes_total"] {
            assert_eq!(metric(name, "") > Some(0.0), *queries > 0, "{name} of {tenant}");
        }
        let (limit, labels) = (*series_limit as f64, "limit=\"max_series\",");
        assert_eq!(entry["limits"]["max_series"], *series_limit);
        assert_eq!(metric("limit", labels), Some(limit));
        assert_eq!(
            metric("limit_utilization_ratio", labels),
            Some(workload.series() as f64 / limit)
        );
    }

    for varve in &cluster.all {
        assert_eq!(http::get(&varve.url("/metrics"), &[]).status, 200);
    }
    let table = cli(&cluster.all[1], &["list"]).expect("list the tenants");
    let row = table.lines().find(|line| line.starts_with("limited ")).expect("a row");
    assert!(row.contains("4 of 4 (100%)") && row.ends_with("at max_series"), "{row}");
    let unknown = cli(&cluster.all[1], &["show", "misspelled"]).expect("show a tenant");
    assert!(unknown.contains("no data"), "{unknown}");
    let details = cli(&cluster.all[1], &["show", "limited"]).expect("show a tenant");
    assert!(
        details.contains("refused: series_limit") && details.contains("retention"),
        "{details}"
    );
    let own: Value = call(&cluster.all[0], "wide", ("GET", "/api/v1/status/tenant"), "").json();
    assert_eq!(own["data"]["tenants"][0]["usage"]["activeSeries"], 200, "{own}");
}

#[test]
fn metrics_are_bounded_and_removed_for_idle_tenants() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "tenants: {max_tracked: 2, idle_timeout: 5s, poll_interval: 200ms}";
    let varve = [Varve::new(BINARY, "varve", dir.path()).config(config).started()];
    for count in 1..=4 {
        assert_eq!(write(&varve[0], &format!("t{count}"), load(count, recent_time())), 204);
    }
    let values = |name: &str| -> Vec<f64> {
        let all = summed_metrics(&varve).into_iter();
        all.filter(|(series, _)| series.starts_with(name)).map(|(_, value)| value).collect()
    };
    // `__other__` comes first.
    assert_eq!(values("accepted_samples_total"), [14.0, 2.0, 4.0]);
    assert_eq!(values("active_series"), [3.0, 3.0, 4.0]);
    wait_for("the counters of idle tenants are removed", TIMEOUT, || {
        values("accepted_samples_total").is_empty().then_some(())
    });
}

#[test]
fn series_that_a_split_has_moved_count_once() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (mut varve, time) = (Varve::new(BINARY, "varve", dir.path()), recent_time());
    for partitions in [1, 3] {
        let limits = format!("limits: {{inline: {{defaults: {{partitions: {partitions}}}}}}}");
        varve = varve.config(&format!("cluster: {{partitions: 4}}\n{limits}")).started();
        assert_eq!(write(&varve, "a", load(100, time + 2 * partitions)), 204);
        assert_eq!(varve.metric(r#"varve_tenant_active_series{tenant="a"}"#), 100.0);
        varve.terminate();
    }
}

#[test]
fn relabeled_and_rate_limited_samples_are_not_counted_as_accepted() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let rule = "{source_labels: [id], regex: '[0-2]', action: drop}";
    let limits = format!(
        "{{ingestion_rate: 1, rate_limit_status_code: 429, write_relabel_configs: [{rule}]}}"
    );
    let config = format!("limits: {{inline: {{defaults: {limits}}}}}");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    assert_eq!([500, 50].map(|count| write(&varve, "a", load(count, recent_time()))), [204, 429]);
    let response = call(&varve, "a", ("GET", "/api/v1/status/tenant"), "").json();
    let usage = &response["data"]["tenants"][0]["usage"];
    assert_eq!(usage["acceptedSamples"], 994, "{usage}");
    assert_eq!(usage["rejectedSamples"], json!({"relabeled": 6, "rate_limited": 100}));
}
