//! End-to-end test with real metrics. Debian's Prometheus scrapes itself and node_exporter every
//! second for more than a minute. It writes to a single-process Varve, a seven-process cluster and
//! the oracle.
//!
//! Forty queries must return data and match the oracle at three points: after ingestion, after
//! shipping, and after `kill -9` and a restart.

use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::compare::{count_samples, query_and_compare};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::scrape::Scraper;
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::cluster::Cluster;
use crate::workload::Urls;

const SCRAPE_DURATION: Duration = Duration::from_secs(75);

/// Queries that return data after one minute of scraping a Linux machine.
const QUERIES: [&str; 40] = [
    "up",
    "node_load1",
    "node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes",
    "rate(node_cpu_seconds_total[30s])",
    "sum by (mode) (rate(node_cpu_seconds_total[30s]))",
    "100 - avg by (instance) (rate(node_cpu_seconds_total{mode=\"idle\"}[30s])) * 100",
    "irate(node_context_switches_total[10s])",
    "increase(prometheus_http_requests_total[1m])",
    "topk(3, prometheus_http_requests_total)",
    "bottomk(2, node_filesystem_size_bytes)",
    "sum(scrape_samples_scraped)",
    "count by (job) (up)",
    "count({__name__=~\"node_.+\"})",
    "max_over_time(node_load1[30s])",
    "min_over_time(go_goroutines[30s])",
    "avg_over_time(process_resident_memory_bytes[30s])",
    "sum_over_time(up[30s])",
    "count_over_time(up[30s])",
    "last_over_time(go_goroutines[15s])",
    "stddev_over_time(scrape_duration_seconds[30s])",
    "quantile_over_time(0.9, scrape_duration_seconds[30s])",
    "present_over_time(up[30s])",
    "changes(go_goroutines[1m])",
    "resets(process_cpu_seconds_total[1m])",
    "delta(node_memory_MemFree_bytes[30s])",
    "deriv(process_resident_memory_bytes[30s])",
    "predict_linear(node_memory_MemFree_bytes[30s], 60)",
    "histogram_quantile(0.9, sum by (le) (rate(prometheus_http_request_duration_seconds_bucket[1m])))",
    "histogram_quantile(0.5, rate(prometheus_tsdb_compaction_chunk_range_seconds_bucket[1m])) or vector(1)",
    "go_gc_duration_seconds{quantile=~\"0|0.5|1\"}",
    "node_cpu_seconds_total{mode!~\"idle|iowait\", cpu=\"0\"}",
    "up offset 10s",
    "max_over_time(rate(node_cpu_seconds_total{cpu=\"0\"}[20s])[30s:5s])",
    "label_replace(up, \"host\", \"$1\", \"instance\", \"(.*):.*\")",
    "label_join(up, \"id\", \"/\", \"job\", \"instance\")",
    "process_open_fds / on (job, instance) group_left () process_max_fds",
    "node_filesystem_avail_bytes * on (instance) group_left (nodename) node_uname_info",
    "up == bool 1 and on (job) process_start_time_seconds",
    "clamp_max(round(node_load1 * 100), 1e6) unless absent(up)",
    "time() - process_start_time_seconds",
];

fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

fn now_ms() -> i64 {
    SystemClock.now_ms()
}

/// Runs each query as an instant and a range query. Panics with a list of all differences from the
/// oracle.
fn assert_matches_oracle(step: &str, url: &str, oracle: &Oracle, start_ms: i64, end_ms: i64) {
    let (start, end) = (seconds(start_ms + 30_000), seconds(end_ms));
    let mut mismatches = Vec::new();
    for query in QUERIES {
        let instant = [("query", query), ("time", end.as_str())];
        let range =
            [("query", query), ("start", start.as_str()), ("end", end.as_str()), ("step", "7")];
        for (path, params) in [("/api/v1/query", &instant[..]), ("/api/v1/query_range", &range[..])]
        {
            match query_and_compare(url, oracle.url(), path, params) {
                Err(e) => mismatches.push(format!("{path} {query}: {e}")),
                Ok(data) if count_samples(&data) == 0 => {
                    mismatches.push(format!(
                        "{path} {query}: returned no data, so the comparison is meaningless"
                    ));
                }
                Ok(_) => {}
            }
        }
    }
    assert!(
        mismatches.is_empty(),
        "{step}: {} of 80 results differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
}

#[test]
fn results_match_prometheus_before_and_after_ship_kill_and_restart() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(oracle) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let config = "ingester: {shipped_retention: 0, seal_interval: 1s}\n";
    let mut single = Varve::new(BINARY, "one", dir.path()).config(config).started();
    let config = format!(
        "{config}cluster: {{partitions: 4}}\nlimits: {{inline: {{defaults: {{partitions: 65536}}}}}}\n"
    );
    let mut cluster = Cluster::with_split_roles(dir.path(), &config, 3)
        .with("gateway-2", "store-gateway")
        .started();
    let Urls { write, read, .. } = cluster.urls();

    let targets = [oracle.write_url(), single.write_url(), write];
    let start_ms = now_ms();
    let Some(mut scraper) = Scraper::start(dir.path(), &targets) else { return };
    std::thread::sleep(SCRAPE_DURATION);
    scraper.assert_running();
    // On a graceful stop, Prometheus flushes its remote write queue.
    scraper.stop();
    let end_ms = now_ms() - 2_000;

    assert_matches_oracle("one process, recent data", &single.url(""), &oracle, start_ms, end_ms);
    assert_matches_oracle("seven processes, recent data", &read, &oracle, start_ms, end_ms);

    assert!(!single.ship().is_empty(), "nothing was shipped");
    assert!(!cluster.ship().is_empty(), "nothing was shipped");
    assert_matches_oracle("one process, shipped", &single.url(""), &oracle, start_ms, end_ms);
    assert_matches_oracle("seven processes, shipped", &read, &oracle, start_ms, end_ms);

    single.kill();
    cluster.all.iter_mut().for_each(Varve::kill);
    single.start();
    cluster.start();
    assert_matches_oracle(
        "one process, killed and restarted",
        &single.url(""),
        &oracle,
        start_ms,
        end_ms,
    );
    assert_matches_oracle(
        "seven processes, killed and restarted",
        &read,
        &oracle,
        start_ms,
        end_ms,
    );

    let response = varve_tests::http::get(
        &single.url("/api/v1/query"),
        &[("query", "up"), ("time", &seconds(end_ms))],
    );
    let coverage = response.headers.get("x-varve-coverage").cloned().unwrap_or_default();
    let coverage: serde_json::Value = serde_json::from_str(&coverage).unwrap_or_default();
    assert!(coverage["blocks"].as_u64() > Some(0), "blocks were not read: {coverage}");
    for (path, params) in [
        ("/api/v1/query", &[("query", "vector(1)")][..]),
        ("/api/v1/metadata", &[]),
        ("/api/v1/query_exemplars", &[("query", "up")]),
    ] {
        let response = varve_tests::http::get(&single.url(path), params);
        let coverage = &response.headers["x-varve-coverage"];
        assert!(coverage.contains("\"complete\":true"), "{path}: {coverage}");
    }
    single.terminate();
}
