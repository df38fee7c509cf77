//! Tests storage failures: a full disk and an unavailable bucket.
//!
//! Writes that cannot be acknowledged must fail with a retryable status. Acknowledged samples must
//! never be lost. Queries must return a complete result or an error.

use std::time::{Duration, Instant};

use rand::distr::{Alphanumeric, SampleString};
use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_testkit::{FakeGcs, Proxy};
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::report::report;
use varve_tests::tmpfs::Tmpfs;
use varve_tests::varve::Varve;

use crate::BINARY;

const T0: i64 = 1_700_000_000_000;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which an ingester checks its disk usage.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A fake GCS bucket behind a proxy that can simulate an outage.
pub(crate) struct ProxiedBucket {
    /// The `bucket` section of a configuration that uses this bucket.
    pub(crate) bucket: String,
    pub(crate) proxy: Proxy,
    pub(crate) server: FakeGcs,
    _runtime: tokio::runtime::Runtime,
}

impl ProxiedBucket {
    pub(crate) fn start() -> Self {
        let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
        let server = runtime.block_on(FakeGcs::start()).expect("start the fake GCS server");
        let address =
            server.url().trim_start_matches("http://").parse().expect("parse the server address");
        let proxy = Proxy::start(address).expect("start the proxy");
        let key = server.service_account_key().replace(server.url(), &proxy.url());
        let bucket = format!(
            "bucket:\n  url: gs://away\n  client:\n    timeout: 2s\n    max_retries: 2\n    options: {{allow_http: 'true', google_service_account_key: '{key}'}}\n"
        );
        Self { bucket, proxy, server, _runtime: runtime }
    }
}

fn instant_query(varve: &Varve, base: i64, query: &str) -> Response {
    let time = format!("{}", base / 1000 + 600);
    let params = [("query", query), ("time", time.as_str())];
    let request =
        http::client().get(varve.url("/api/v1/query")).query(&params).header("X-Scope-OrgID", "t");
    http::send(request)
}

/// Number of series in a large request.
const LARGE_REQUEST_SERIES: usize = 60;

/// Writes a request that uses about 350 KB of disk. Its series are new, have incompressible labels,
/// and are identified by the label `k`. Their timestamps are one and two seconds after `base`.
fn write_large(varve: &Varve, base: i64, k: usize) -> Response {
    let name = k.to_string();
    let all = (0..LARGE_REQUEST_SERIES).map(|n| {
        let noise: Vec<String> =
            (0..3).map(|_| Alphanumeric.sample_string(&mut rand::rng(), 2000)).collect();
        let id = n.to_string();
        let labels = [
            ("__name__", "bulky"),
            ("k", name.as_str()),
            ("n", id.as_str()),
            ("x", noise[0].as_str()),
            ("y", noise[1].as_str()),
            ("z", noise[2].as_str()),
        ];
        series(&labels, &[(base + 1000, (k * n) as f64), (base + 2000, (k + n) as f64)])
    });
    send(&varve.write_url(), "t", body(all.collect()))
}

/// Asserts that all samples of the acknowledged large requests can be queried.
fn assert_all_stored(stage: &str, varve: &Varve, base: i64, acknowledged: &[usize]) {
    let sum = |per: &dyn Fn(usize, usize) -> usize| {
        let all = acknowledged.iter();
        all.map(|k| (*k, (0..LARGE_REQUEST_SERIES).map(|n| per(*k, n)).sum::<usize>()))
            .collect::<Vec<_>>()
    };
    for (query, expected) in [
        ("sum by (k) (count_over_time(bulky[1h]))", sum(&|_, _| 2)),
        ("sum by (k) (sum_over_time(bulky[1h]))", sum(&|k, n| k * n + k + n)),
    ] {
        let response = instant_query(varve, base, query);
        assert_eq!(response.status, 200, "{stage}: {}", response.body);
        let result = response.json()["data"]["result"].as_array().cloned().unwrap_or_default();
        for (k, value) in expected {
            let found = result.iter().find(|s| s["metric"]["k"] == json!(k.to_string()));
            let found = found.map_or(Value::Null, |s| s["value"][1].clone());
            assert_eq!(found, json!(value.to_string()), "{stage}: {query}: request {k}");
        }
    }
}

/// Writes large requests, numbered from `first`, until writes have been refused for more than twice
/// `DISK_CHECK_INTERVAL`. Returns the last refusal.
///
/// A shorter period of refusals does not prove that the disk is full, because the ingester
/// overestimates its disk usage between checks.
fn fill_disk(varve: &Varve, base: i64, first: usize, acknowledged: &mut Vec<usize>) -> Response {
    let mut since = None;
    for k in first..first + 1000 {
        let response = write_large(varve, base, k);
        if response.status == 204 {
            acknowledged.push(k);
            since = None;
            continue;
        }
        assert_eq!(response.status, 503, "request {k}: {}", response.body);
        // On a slow machine, the request may time out before the full disk is reported.
        if !response.body.contains("full") {
            continue;
        }
        if since.get_or_insert_with(Instant::now).elapsed() > 2 * DISK_CHECK_INTERVAL {
            return response;
        }
        std::thread::sleep(DISK_CHECK_INTERVAL / 4);
    }
    panic!("the disk never filled")
}

/// Waits until writes are accepted again, and asserts that five more succeed.
fn wait_for_recovery(
    stage: &str,
    varve: &Varve,
    base: i64,
    first: usize,
    acknowledged: &mut Vec<usize>,
) {
    let mut next = first;
    wait_for(&format!("{stage}: writes are accepted again"), TIMEOUT, || {
        next += 1;
        (write_large(varve, base, next).status == 204).then_some(())
    });
    acknowledged.push(next);
    for k in next + 1..next + 6 {
        let response = write_large(varve, base, k);
        assert_eq!(response.status, 204, "{stage}: request {k} was refused: {}", response.body);
        acknowledged.push(k);
    }
}

/// Almost fills the disk with an unrelated file, and checks that refusals contain `reason` and
/// `Retry-After`. Then kills and restarts the process on the full disk, frees the space, and checks
/// that writes recover.
fn check_full_disk(name: &str, settings: &str, reason: &str) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let Some(_disk) = Tmpfs::mount(&varve.data_dir(), 40) else { return };
    let config = format!(
        "ingester: {{wal_segment_size: 1MiB, {settings}}}\ndistributor: {{request_timeout: 1s, retry_after: 3s}}\nbucket: {{url: '{}'}}\n",
        dir.path().join("bucket").display()
    );
    let mut varve = varve.config(&config).started();
    let assert_stored = |stage: &str, varve: &Varve, acknowledged: &[usize]| {
        assert_all_stored(&format!("{name}: {stage}"), varve, T0, acknowledged);
    };

    let mut acknowledged = Vec::new();
    for k in 0..2 {
        assert_eq!(write_large(&varve, T0, k).status, 204, "{name}: request {k}");
        acknowledged.push(k);
    }
    let filler = varve.data_dir().join("filler");
    std::fs::write(&filler, vec![1; 36 << 20]).expect("write the filler");
    let refused = fill_disk(&varve, T0, 100, &mut acknowledged);
    assert_eq!(refused.headers.get("retry-after").map(String::as_str), Some("3"), "{name}");
    assert!(refused.body.contains(reason), "{name}: {reason:?} is missing from: {}", refused.body);
    // The process keeps running on a full disk. It refuses writes and serves queries.
    assert_eq!(write_large(&varve, T0, 1000).status, 503, "{name}");
    assert_stored("full", &varve, &acknowledged);
    varve.process().assert_running();

    varve.kill();
    varve.start();
    assert_stored("killed while full", &varve, &acknowledged);

    std::fs::remove_file(&filler).expect("remove the filler");
    wait_for_recovery(name, &varve, T0, 2000, &mut acknowledged);
    assert_stored("space freed", &varve, &acknowledged);
    varve.kill();
    varve.start();
    assert_stored("killed after space was freed", &varve, &acknowledged);
    varve.ship();
    assert_stored("shipped", &varve, &acknowledged);
}

#[test]
fn disk_above_high_watermark_refuses_writes_and_recovers() {
    check_full_disk("high watermark", "disk_high_watermark: 0.95", "ingester.disk_high_watermark");
}

#[test]
fn full_disk_refuses_writes_and_recovers() {
    // The error comes from the WAL or from the next disk check.
    check_full_disk("no space", "disk_high_watermark: 1.0", "full");
}

/// Fills a 64 MiB disk with new series during a bucket outage, and checks that the process recovers
/// afterwards.
///
/// Recovery needs disk space beyond the WAL. Writing the series to local files (sealing) stores
/// another copy of their labels, and building a block stores two more. The ingester must have
/// reserved enough space for both steps.
fn check_small_disk(name: &str, base: i64) {
    let remote = ProxiedBucket::start();
    let config = format!(
        "ingester: {{wal_segment_size: 1MiB, disk_high_watermark: 0.7, seal_interval: 2s, ship_max_backoff: 2s}}\ndistributor: {{request_timeout: 1s}}\n{}",
        remote.bucket
    );
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let Some(_disk) = Tmpfs::mount(&varve.data_dir(), 64) else { return };
    let mut varve = varve.config(&config).started();
    remote.proxy.disconnect();
    let mut acknowledged = Vec::new();
    let refused = fill_disk(&varve, base, 0, &mut acknowledged);
    assert!(refused.body.contains("ingester.disk_high_watermark"), "{name}: {}", refused.body);
    assert!(acknowledged.len() > 30, "{name}: full after {} requests", acknowledged.len());
    report(format!("{name}: {} requests of 350 KB on 64 MiB", acknowledged.len()));
    varve.kill();
    varve.start();
    fill_disk(&varve, base, 1000, &mut acknowledged);

    remote.proxy.reconnect();
    wait_for_recovery(name, &varve, base, 2000, &mut acknowledged);
    assert_all_stored(&format!("{name}: the bucket is back"), &varve, base, &acknowledged);
    varve.kill();
    varve.start();
    assert_all_stored(&format!("{name}: killed"), &varve, base, &acknowledged);
    let metrics = http::get(&varve.url("/metrics"), &[]).body;
    let failed = metrics.lines().find(|l| l.starts_with("varve_ingester_seal_failures_total"));
    assert_eq!(
        failed,
        Some("varve_ingester_seal_failures_total 0"),
        "{name}: seals ran out of space"
    );
}

#[test]
fn disk_filled_with_old_samples_recovers_after_bucket_outage() {
    check_small_disk("a closed window", T0);
}

#[test]
fn full_disk_of_recent_samples_recovers_after_bucket_outage() {
    check_small_disk("an open window", SystemClock.now_ms() - 600_000);
}

const SERIES: i64 = 20;

/// Writes samples `from..to` of every series.
fn write(varve: &Varve, from: i64, to: i64) {
    let all = (0..SERIES).map(|id| {
        let samples: Vec<(i64, f64)> =
            (from..to).map(|i| (T0 + i * 1000, (i * 3 + id) as f64)).collect();
        series(&[("__name__", "away"), ("id", &id.to_string())], &samples)
    });
    let response = send(&varve.write_url(), "t", body(all.collect()));
    assert_eq!(response.status, 204, "write {from}..{to}: {}", response.body);
}

/// Asserts that a query returns exactly `samples` samples per series, or a 503 that names the
/// cause. Returns the number of blocks read, or `None` for a 503.
fn complete_or_error(stage: &str, varve: &Varve, samples: i64) -> Option<u64> {
    let response = instant_query(varve, T0, "away[1h]");
    if response.status != 200 {
        assert_eq!(response.status, 503, "{stage}: {}", response.body);
        let error = response.json()["error"].as_str().unwrap_or_default().to_owned();
        assert!(error.contains("catalog") || error.contains("bucket"), "{stage}: {error}");
        return None;
    }
    let result = response.json()["data"]["result"].as_array().cloned().unwrap_or_default();
    assert_eq!(result.len() as i64, SERIES, "{stage}: series");
    for entry in &result {
        let id: i64 = entry["metric"]["id"]
            .as_str()
            .unwrap_or_default()
            .parse()
            .expect("the id is an integer");
        let expected: Vec<Value> =
            (0..samples).map(|i| json!([T0 / 1000 + i, (i * 3 + id).to_string()])).collect();
        assert_eq!(entry["values"], Value::Array(expected), "{stage}: series {id}");
    }
    let coverage = response.headers.get("x-varve-coverage").cloned().unwrap_or_default();
    let coverage: Value = serde_json::from_str(&coverage).unwrap_or_default();
    Some(coverage["blocks"].as_u64().unwrap_or(0))
}

#[test]
fn bucket_outage_loses_no_samples() {
    let remote = ProxiedBucket::start();
    let config = format!("ingester: {{shipped_retention: 0}}\n{}", remote.bucket);
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve, 0, 50);
    assert_eq!(varve.ship().len(), 1);
    write(&varve, 50, 100);
    assert_eq!(complete_or_error("before", &varve, 100), Some(1));

    remote.proxy.disconnect();
    let ship = |stage: &str, varve: &Varve| {
        let response = varve.try_ship();
        assert_eq!(response.status, 503, "{stage}: {}", response.body);
        assert!(response.body.contains("failed to ship block: "), "{stage}: {}", response.body);
    };
    ship("outage", &varve);
    complete_or_error("outage", &varve, 100);
    write(&varve, 100, 150);
    ship("outage, after more writes", &varve);
    complete_or_error("outage, after more writes", &varve, 150);
    varve.process().assert_running();

    // After a restart without the bucket, writes are accepted immediately.
    varve.kill();
    varve.start();
    write(&varve, 150, 200);
    ship("restarted during the outage", &varve);
    complete_or_error("restarted during the outage", &varve, 200);

    remote.proxy.reconnect();
    wait_for("the bucket is back", TIMEOUT, || (varve.try_ship().status == 200).then_some(()));
    let blocks = complete_or_error("back", &varve, 200);
    assert!(blocks > Some(1), "{blocks:?}");
    varve.kill();
    varve.start();
    assert_eq!(complete_or_error("back, killed and restarted", &varve, 200), blocks);
}

/// Queries over recent samples must succeed during a bucket outage. The bucket has a block from the
/// previous day, and the ingester has the samples of the last hour in memory.
#[test]
fn recent_samples_are_queryable_during_bucket_outage() {
    let remote = ProxiedBucket::start();
    let config =
        format!("ingester: {{shipped_retention: 0, cut_delay: 100000h}}\n{}", remote.bucket);
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve, -86_400, -86_390);
    assert_eq!(varve.ship().len(), 1);
    write(&varve, 0, 50);
    assert_eq!(complete_or_error("before", &varve, 50), Some(0));
    let saved_version = varve.data_dir().join("catalog/t.json.zst");
    wait_for("the catalog version is saved locally", TIMEOUT, || {
        saved_version.exists().then_some(())
    });

    remote.proxy.disconnect();
    let warns =
        |varve: &Varve| instant_query(varve, T0, "away[1h]").body.contains("cannot be reached");
    wait_for("queries warn about the outage", TIMEOUT, || warns(&varve).then_some(()));
    write(&varve, 50, 100);
    assert_eq!(complete_or_error("outage", &varve, 100), Some(0));
    varve.kill();
    varve.start();
    assert_eq!(complete_or_error("restarted during the outage", &varve, 100), Some(0));
    assert_eq!(instant_query(&varve, T0, "away[2d]").status, 503, "the block is unavailable");

    remote.proxy.reconnect();
    wait_for("the warning disappears", TIMEOUT, || (!warns(&varve)).then_some(()));
    // Ship the last hour to a new block. The locally saved catalog version does not list that
    // block, so a query must not silently return an incomplete result.
    assert_eq!(varve.ship().len(), 1);
    remote.proxy.disconnect();
    varve.kill();
    varve.start();
    complete_or_error("shipped after the saved version", &varve, 100);
}
