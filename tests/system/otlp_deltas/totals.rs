//! Tests that the totals of deltas depend neither on retries nor on where the samples are stored.

use std::time::Duration;

use varve_tests::client::Client;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::varve::{NO_RETENTION_DELAY, Varve};

use super::{ENABLED, FEATURES, MINUTE, Reference, T0, delta, deltas, export, seconds, try_export};
use crate::BINARY;
use crate::cluster::Cluster;

/// Number of minutes with samples. The samples span two blocks.
const MINUTES: i64 = 180;
const END: i64 = T0 + MINUTES * MINUTE;
const TIMEOUT: Duration = Duration::from_secs(60);
const METRICS: [&str; 5] = ["jobs_total", "errors_total", "queue", "latency_bucket", "size"];

/// Asserts that the totals equal the sums of the deltas of the first `minutes`, and that they match
/// Prometheus if it is available.
fn assert_totals(reference: Option<&Reference>, varve: &Varve, minutes: i64, stage: &str) {
    report(format!("comparing the totals of deltas: {stage}"));
    let sum: i64 = (1..=minutes).map(delta).sum();
    for (query, expected) in [
        ("sum_over_time(jobs_total[4h])", sum),
        ("sum_over_time(queue[4h])", sum - 2 * minutes),
        ("sum_over_time(latency_count[4h])", sum + 3 * minutes),
        ("histogram_count(sum_over_time(size[4h]))", sum + 3 * minutes),
    ] {
        let params = [("query", query), ("time", &seconds(END))];
        let response = http::get(&varve.url("/api/v1/query"), &params).json();
        let total = &response["data"]["result"][0]["value"][1];
        assert_eq!(*total, expected.to_string(), "{stage}: {query}: {response}");
    }
    if let Some(reference) = reference {
        assert_matches_reference(reference, varve);
    }
}

/// Compares totals and rates over ranges that are aligned to one hour, to five minutes and to no
/// rollup window. Repeated calls also read the results cache.
fn assert_matches_reference(reference: &Reference, varve: &Varve) {
    let (url, start, end) = (varve.url(""), seconds(T0), seconds(END));
    for metric in METRICS {
        for function in ["sum_over_time", "increase"] {
            for (range, step) in [("2h", "1h"), ("15m", "10m"), ("4321s", "1234s")] {
                let query = format!("{function}({metric}[{range}])");
                let params = [("query", &*query), ("start", &start), ("end", &end), ("step", step)];
                reference.assert_same_response(&url, "/api/v1/query_range", &params);
            }
        }
        reference.assert_same(&url, &format!("sum(rate({metric}[4h]))"), END);
    }
}

/// Returns the coverage header of a sum over `range`, which lists the resolutions that were read.
fn coverage(varve: &Varve, range: &str) -> String {
    let query = format!("sum_over_time(jobs_total[{range}])");
    let params = [("query", &*query), ("time", &seconds(END))];
    http::get(&varve.url("/api/v1/query"), &params).headers["x-varve-coverage"].clone()
}

#[test]
fn retries_change_no_total_in_heads_blocks_or_rollups() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let reference = Reference::optional(dir.path());
    let reference = reference.as_ref();
    let limits = dir.path().join("limits.yaml");
    let set_limits = |more: &str| {
        let yaml = format!(
            "defaults: {{otlp_native_delta_ingestion: true, out_of_order_window: 1d, \
             rollups_after: 1d, rollups_5m_min_samples: 0, {more}}}"
        );
        std::fs::write(&limits, yaml).expect("write limits");
    };
    set_limits("");
    let config = format!(
        "{FEATURES}ingester: {{shipped_retention: 0}}\ncatalog: {{max_staleness: 0}}\n\
         {NO_RETENTION_DELAY}limits: {{file: '{}'}}\n",
        limits.display()
    );
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    if let Some(reference) = reference {
        export(&reference.url, &deltas(1..=MINUTES));
    }
    // The second request arrives out of order.
    export(&varve.url(""), &deltas((2..=MINUTES).step_by(2)));
    export(&varve.url(""), &deltas((1..=MINUTES).step_by(2)));
    let retry = |varve: &Varve, stage: &str| {
        assert_totals(reference, varve, MINUTES, stage);
        export(&varve.url(""), &deltas(100..=140));
        assert_totals(reference, varve, MINUTES, &format!("{stage}, with a retry in the head"));
        varve.ship();
        assert_totals(reference, varve, MINUTES, &format!("{stage}, with a retry in a block"));
    };
    retry(&varve, "head");
    varve.kill();
    varve.start();
    retry(&varve, "blocks");

    assert!(!varve.compact(&[]).is_empty());
    for (range, resolution) in [("2h", "\"1h\""), ("15m", "\"5m\"")] {
        let read = coverage(&varve, range);
        assert!(read.contains(resolution), "{range}: {read}");
    }
    retry(&varve, "compacted blocks and rollups");

    set_limits("raw_retention: 30d");
    wait_for("raw samples expire", TIMEOUT, || {
        varve.compact(&[]);
        (!coverage(&varve, "4321s").contains("raw")).then_some(())
    });
    let response = try_export(&varve.url(""), &deltas(100..=140));
    assert!(response.body.contains("raw_retention"), "{}", response.body);
    assert_totals(reference, &varve, MINUTES, "only rollups");
}

#[test]
fn retries_change_no_total_after_a_failover() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let reference = Reference::optional(dir.path());
    let reference = reference.as_ref();
    let config = format!("cluster: {{partitions: 1}}\n{FEATURES}{ENABLED}");
    let mut cluster = Cluster::of_three(dir.path(), &config).started();
    let deliver = |varve: &Varve, first: i64, last: i64| {
        wait_for("the request is accepted", TIMEOUT, || {
            (try_export(&varve.url(""), &deltas(first..=last)).status == 200).then_some(())
        });
    };
    // Each node fails once, so the leader fails at least once.
    for (victim, first) in [1, 61, 121].into_iter().enumerate() {
        if let Some(reference) = reference {
            export(&reference.url, &deltas(first..first + 60));
        }
        deliver(&cluster.all[victim], first, first + 39);
        cluster.all[victim].kill();
        let survivor = &cluster.all[(victim + 1) % 3];
        deliver(survivor, first + 20, first + 59);
        assert_totals(reference, survivor, first + 59, &format!("without node {victim}"));
        cluster.all[victim].start();
    }
    cluster.settle();
    cluster.ship();
    assert_totals(reference, &cluster.all[0], MINUTES, "shipped after the failovers");
}

#[test]
fn federated_and_multi_tenant_queries_use_start_timestamps() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(reference) = Reference::start(dir.path(), "", true) else { return };
    let start = |name: &str, config: &str| {
        let bucket = dir.path().join(format!("{name}-bucket")).display().to_string();
        let config = format!("{FEATURES}{config}");
        Varve::new(BINARY, name, dir.path()).bucket(&bucket).config(&config).started()
    };
    let remote = start("us", ENABLED);
    let clusters = format!("clusters: [{{label_value: us, url: '{}'}}]", remote.url(""));
    let local =
        start("eu", &format!("federation: {{label: region, label_value: eu, {clusters}}}\n"));
    for url in [&reference.url, &remote.url("")] {
        export(url, &deltas(1..=MINUTES));
    }
    for metric in METRICS {
        // The remote cluster evaluates the first query. The join makes the second fetch samples.
        for join in ["", " and on () vector(1)"] {
            let query = format!("sum(increase({metric}[4h]){join})");
            let expected = reference.assert_same(&local.url(""), &query, END);
            let tenants = Client::new("anonymous|other", TIMEOUT);
            let params = [("query", &*query), ("time", &seconds(END))];
            let response = tenants.get(&remote.url("/api/v1/query"), &params).json();
            assert_eq!(response["data"]["result"], expected, "{query}");
        }
    }
}
