//! Overload tests: fast senders, a slow disk, a day of backlog, a bucket outage, a million new
//! series, and a rollout of all pods.
//!
//! Each test checks that:
//!
//! - memory stays within the bound that the test documents,
//! - excess writes are refused with 503 and `Retry-After`,
//! - no acknowledged sample is lost,
//! - the process recovers without intervention, and
//! - a low-traffic background tenant keeps its data, and its writes are accepted whenever possible.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_model::{DAY_MS, WINDOW_MS};
use varve_testkit::{FakeGcs, Proxy};
use varve_tests::background_writer::BackgroundWriter;
use varve_tests::client::Client;
use varve_tests::process::{require_peak_memory, wait_for};
use varve_tests::remote_write::{body, send, series};
use varve_tests::report::report;
use varve_tests::tmpfs::Tmpfs;
use varve_tests::traffic::T0;
use varve_tests::varve::Varve;
use varve_tests::write_load::{
    LONG_REQUEST_STEP_MS, long_request, pod_request, random_label_values, send_concurrently,
    wide_request,
};

use crate::{BINARY, exclusive_machine};

const MIB: u64 = 1 << 20;
/// Memory of an idle process, including its threads, pools and code.
const IDLE_MEMORY: u64 = 96 * MIB;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Asserts that the peak memory of the process is at most `bound` plus 25%. The margin covers freed
/// memory that the allocator retains.
fn assert_peak_memory(scenario: &str, varve: &mut Varve, bound: u64) {
    let peak = varve.process().peak_memory();
    let bound = bound + bound / 4;
    report(format!("{scenario}: peak {} MiB of {} MiB", peak / MIB, bound / MIB));
    assert!(
        peak <= bound,
        "{scenario}: {} MiB exceeds the bound of {} MiB",
        peak / MIB,
        bound / MIB
    );
}

/// Returns the value of an instant query, or `None` if the status is not 200.
fn query_value(varve: &Varve, tenant: &str, query: &str, time_ms: i64) -> Option<f64> {
    let client = Client::new(tenant, Duration::from_secs(60));
    let data = client.query(&varve.url(""), query, time_ms / 1000).ok()?;
    let text = data["result"][0]["value"][1].as_str().unwrap_or("0");
    Some(text.parse().expect("parse the value"))
}

/// Returns the sum of all series of a metric on the process' `/metrics` page.
fn metric(varve: &Varve, name: &str) -> f64 {
    let text = varve_tests::http::get(&varve.url("/metrics"), &[]).body;
    let lines = text
        .lines()
        .filter(|l| l.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])));
    lines.filter_map(|l| l.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Opens connections that send half of a request body and then stall.
fn open_stalled_connections(
    varve: &Varve,
    tenant: &str,
    connections: usize,
    bytes: usize,
) -> Vec<TcpStream> {
    let address = varve.url("").trim_start_matches("http://").to_owned();
    let head = format!(
        "POST /api/v1/write HTTP/1.1\r\nHost: varve\r\nX-Scope-OrgID: {tenant}\r\nContent-Type: application/x-protobuf\r\nContent-Length: {}\r\n\r\n",
        2 * bytes
    );
    let part = vec![7; bytes];
    let open = |_| {
        let mut stream = TcpStream::connect(&address).expect("connect");
        stream.set_write_timeout(Some(Duration::from_secs(5))).expect("set a timeout");
        stream.write_all(head.as_bytes()).expect("send the request headers");
        // The server may close a refused connection before the data is sent.
        let _ = stream.write_all(&part);
        stream
    };
    (0..connections).map(open).collect()
}

/// One tenant continuously sends 3 MB requests on 32 connections. Another tenant stalls 64
/// connections halfway through 2 MB bodies. The requests total 290 MB.
///
/// The memory bound is the sum of:
///
/// - three times `distributor.max_inflight_bytes`, for the body, its decoded form and the batch,
/// - twice `ingester.max_inflight_append_bytes`, and
/// - the 3,000 series in the head.
#[test]
fn fast_senders_are_throttled_within_memory_bound() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    const SERIES: usize = 1500;
    const REQUESTS: usize = 48;
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "distributor: {max_inflight_bytes: 48MiB, request_timeout: 3s, retry_after: 2s}\n\
        ingester: {wal_queue_size: 8MiB, max_inflight_append_bytes: 16MiB, seal_interval: 2s}\n";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let mut background = BackgroundWriter::start(&varve);
    let stalled = open_stalled_connections(&varve, "stalled", 64, 1 << 20);
    let url = varve.write_url();
    let values = random_label_values(SERIES, 2000);
    let make_request = |n: usize| wide_request("noisy", &values, (T0 + n as i64 * 1000, n as f64));
    let outcome =
        send_concurrently((&url, "noisy"), 32, Duration::from_secs(8), REQUESTS, &make_request);
    report(format!(
        "{} requests accepted, {} refused",
        outcome.acknowledged.len(),
        outcome.refused
    ));
    let first = outcome.first_refusal.expect("at least one request is refused");
    assert_eq!(first.headers.get("retry-after").map(String::as_str), Some("2"));
    assert!(first.body.contains("inflight"), "{}", first.body);
    drop(stalled);
    for n in &outcome.acknowledged {
        let found =
            query_value(&varve, "noisy", "count(last_over_time(noisy[1s]))", T0 + *n as i64 * 1000);
        assert_eq!(found, Some(SERIES as f64), "request {n}");
    }
    // After the overload, sequential requests succeed on the first attempt.
    let outcome = send_concurrently((&url, "noisy"), 1, TIMEOUT, REQUESTS, &make_request);
    assert_eq!((outcome.acknowledged.len(), outcome.refused), (REQUESTS, 0));
    let end = T0 + REQUESTS as i64 * 1000;
    for (query, expected) in [
        ("sum(count_over_time(noisy[1h]))", SERIES * REQUESTS),
        ("sum(sum_over_time(noisy[1h]))", SERIES * REQUESTS * (REQUESTS - 1) / 2),
    ] {
        assert_eq!(query_value(&varve, "noisy", query, end), Some(expected as f64), "{query}");
    }
    let writes = background.stop();
    assert!(
        writes.refused.is_empty(),
        "background write was refused: {:?}",
        writes.refused.first()
    );
    background.assert_complete(&varve);
    assert_peak_memory(
        "fast senders",
        &mut varve,
        IDLE_MEMORY + 3 * 48 * MIB + 2 * 16 * MIB + 32 * MIB,
    );
}

/// Simulates a slow disk by delaying each of the first 20 WAL syncs by half a second. Excess writes
/// must be refused, and must succeed when retried.
///
/// Switching WAL segments takes several syncs, so a write may wait for two seconds. That is well
/// below the `distributor.request_timeout` of ten seconds.
///
/// The memory bound is computed as in the test with fast senders. It additionally covers the WAL
/// queue, and 64 MiB for the samples that arrive in the two seconds before they are written to
/// local files (sealed).
#[test]
fn slow_disk_throttles_writes_within_memory_bound() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    // Small requests and limits ensure that the disk is the bottleneck, not decoding.
    const SHAPE: (usize, usize) = (20, 200);
    const REQUESTS: usize = 150;
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (queue, append_limit) = (16 * MIB / 10, 4 * MIB / 10);
    let config = format!(
        "distributor: {{max_inflight_bytes: 48MiB, retry_after: 2s}}\n\
         ingester: {{wal_queue_size: {queue}, max_inflight_append_bytes: {append_limit}, seal_interval: 2s}}\n"
    );
    let mut varve = Varve::new(BINARY, "varve", dir.path())
        .config(&config)
        .env("VARVE_FAILPOINTS", "log.sync=20*sleep(500)")
        .started();
    let mut background = BackgroundWriter::start(&varve);
    let make_request = |n: usize| long_request(&format!("slow_{n}"), SHAPE, T0);
    let url = varve.write_url();
    let start = Instant::now();
    let outcome = send_concurrently((&url, "noisy"), 24, TIMEOUT, REQUESTS, &make_request);
    let (accepted, refused) = (outcome.acknowledged.len(), outcome.refused);
    report(format!("{accepted} requests accepted in {:.1?}, {refused} refused", start.elapsed()));
    assert!(refused > 0, "the slow disk caused no refusals");
    assert_eq!(accepted, REQUESTS, "all requests must eventually be accepted");
    let writes = background.stop();
    assert!(
        writes.refused.is_empty(),
        "background write was refused: {:?}",
        writes.refused.first()
    );
    background.assert_complete(&varve);
    assert_peak_memory(
        "slow disk",
        &mut varve,
        IDLE_MEMORY + 3 * 48 * MIB + 2 * append_limit + queue + 64 * MIB,
    );
    let (series, samples) = SHAPE;
    let end = T0 + samples as i64 * LONG_REQUEST_STEP_MS;
    for n in 0..REQUESTS {
        let query = format!("sum(count_over_time(slow_{n}[1h]))");
        let found = query_value(&varve, "noisy", &query, end);
        assert_eq!(found, Some((series * samples) as f64), "request {n}");
    }
}

/// A sender replays a day of backlog after its live samples, so that all samples are out of order.
/// The samples are incompressible, and their values alone take 88 MiB.
///
/// The memory bound is computed as in the test with fast senders. It additionally covers 32 MiB for
/// unsealed samples and for the blocks under construction. Each window may be shipped once before
/// `ingester.late_cut_interval` has passed.
#[test]
fn day_of_backlog_is_stored_within_memory_bound() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    const SERIES: usize = 2000;
    const STEP_MS: i64 = 15_000;
    const SCRAPES: i64 = DAY_MS / STEP_MS;
    const SCRAPES_PER_REQUEST: i64 = 12;
    const REQUESTS: usize = (SCRAPES / SCRAPES_PER_REQUEST) as usize;
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "cluster: {partitions: 1}\ndistributor: {max_inflight_bytes: 8MiB}\n\
        ingester: {seal_memory_threshold: 8MiB, max_inflight_append_bytes: 4MiB, ship_check_interval: 1s}\n";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let (url, start) = (varve.write_url(), T0 / WINDOW_MS * WINDOW_MS + 1);
    let make_request = |n: usize| {
        let mut random = StdRng::seed_from_u64(n as u64);
        let scrapes = (0..SCRAPES_PER_REQUEST).map(|i| n as i64 * SCRAPES_PER_REQUEST + i);
        let one = |id: usize| {
            let sample = |scrape| (start + scrape * STEP_MS, random.random_range(0.0..1.0));
            let samples: Vec<(i64, f64)> = scrapes.clone().map(sample).collect();
            series(&[("__name__", "backlog"), ("id", &id.to_string())], &samples)
        };
        body((0..SERIES).map(one).collect())
    };
    assert_eq!(send(&url, "edge", make_request(REQUESTS)).status, 204);
    let outcome = send_concurrently((&url, "edge"), 4, 5 * TIMEOUT, REQUESTS, &make_request);
    assert_eq!(outcome.acknowledged.len(), REQUESTS);
    assert_peak_memory("backlog", &mut varve, IDLE_MEMORY + 3 * 8 * MIB + 2 * 4 * MIB + 32 * MIB);
    let blocks = metric(&varve, "varve_ingester_blocks_shipped_total");
    assert!(blocks <= (DAY_MS / WINDOW_MS + 1) as f64, "{blocks} blocks were shipped");
    let query = "sum(count_over_time(backlog[1d]))";
    let stored = query_value(&varve, "edge", query, start + DAY_MS - 1);
    assert_eq!(stored, Some(SERIES as f64 * SCRAPES as f64));
}

/// Writes continuously while the bucket is first slow, then unavailable until the disk is full, and
/// then available again. The sample timestamps span many two-hour windows.
///
/// The disk holds 64 MiB. The memory bound allows twice that amount, which covers the uncompressed
/// samples and one block under construction.
#[test]
#[ignore = "long tier"]
fn slow_and_unavailable_bucket_loses_no_samples_within_memory_bound() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    const SHAPE: (usize, usize) = (40, 1000);
    let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
    let server = runtime.block_on(FakeGcs::start()).expect("start the fake GCS server");
    let address =
        server.url().trim_start_matches("http://").parse().expect("parse the server address");
    let proxy = Proxy::start(address).expect("start the proxy");
    let key = server.service_account_key().replace(server.url(), &proxy.url());
    let config = format!(
        "ingester: {{shipped_retention: 0, wal_segment_size: 1MiB, seal_interval: 300ms, ship_check_interval: 200ms, cut_delay: 0, cut_spread: 0, late_cut_interval: 300ms, ship_max_backoff: 1s, disk_high_watermark: 0.7}}\n\
         bucket:\n  url: gs://away\n  client:\n    timeout: 3s\n    max_retries: 2\n    options: {{allow_http: 'true', google_service_account_key: '{key}'}}\n"
    );
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let Some(_disk) = Tmpfs::mount(&varve.data_dir(), 64) else { return };
    // Fill half of the disk, so that it runs out of space quickly.
    std::fs::write(varve.data_dir().join("filler"), vec![1; 32 << 20]).expect("write the filler");
    let mut varve = varve.config(&config).started();
    let url = varve.write_url();
    // Every fourth request starts a new window.
    let time = |n: usize| T0 + n as i64 * WINDOW_MS / 4;
    let write = |n: usize| send(&url, "t", long_request(&format!("away_{n}"), SHAPE, time(n)));
    let complete = |varve: &Varve, n: usize| {
        let query = format!("sum(count_over_time(away_{n}[1h]))");
        let found =
            query_value(varve, "t", &query, time(n) + SHAPE.1 as i64 * LONG_REQUEST_STEP_MS);
        found.inspect(|found| assert_eq!(*found, (SHAPE.0 * SHAPE.1) as f64, "request {n}"))
    };
    let mut written = Vec::new();
    let mut write_and_record = |n: usize| {
        let response = write(n);
        match response.status {
            204 => written.push(n),
            _ => assert_eq!(response.status, 503, "request {n}: {}", response.body),
        }
        response
    };
    let mut background = BackgroundWriter::start(&varve);
    let mut next = 0..;
    proxy.set_delay(Duration::from_millis(40));
    for n in next.by_ref().take(12) {
        assert_eq!(write_and_record(n).status, 204);
        std::thread::sleep(Duration::from_millis(50));
    }
    wait_for("blocks are shipped to the slow bucket", TIMEOUT, || {
        (metric(&varve, "varve_ingester_blocks_shipped_total") >= 5.0).then_some(())
    });
    assert!(complete(&varve, 0).is_some(), "queries must succeed while the bucket is slow");

    proxy.disconnect();
    proxy.set_delay(Duration::ZERO);
    let shipped = metric(&varve, "varve_ingester_blocks_shipped_total");
    let refused = next.by_ref().take(1000).map(&mut write_and_record).find(|a| a.status != 204);
    let refused = refused.expect("the disk never filled");
    assert!(refused.body.contains("ingester.disk_high_watermark"), "{}", refused.body);
    assert!(refused.headers.contains_key("retry-after"));
    let writes = background.stop();
    let full = |a: &varve_tests::http::Response| a.body.contains("ingester.disk_high_watermark");
    assert!(
        writes.refused.iter().all(full),
        "unexpected refusal of a background write: {:?}",
        writes.refused
    );
    varve.process().assert_running();
    report(format!("full after {} requests", written.len()));

    proxy.reconnect();
    let mut try_write = |n: usize| {
        let response = write(n);
        (response.status == 204).then(|| written.push(n))
    };
    wait_for("writes are accepted again", TIMEOUT, || try_write(next.next()?));
    wait_for("all data is shipped", TIMEOUT, || {
        let unshipped = metric(&varve, "varve_ingester_unshipped_cuts");
        let series = metric(&varve, "varve_head_series");
        (unshipped == 0.0 && series == 0.0).then_some(())
    });
    assert!(metric(&varve, "varve_ingester_blocks_shipped_total") > shipped);
    for n in &written {
        assert!(complete(&varve, *n).is_some(), "request {n}");
    }
    background.assert_complete(&varve);
    assert_peak_memory("bucket outage", &mut varve, IDLE_MEMORY + 2 * 64 * MIB);
}

/// One tenant writes a million new series at once, and another exceeds its series limit.
///
/// The memory bound is the idle memory, plus 3 KiB per series (11 labels, their index entries and
/// the open chunk), plus `distributor.reference_cache_size`.
#[test]
#[ignore = "long tier"]
fn burst_of_new_series_stays_within_memory_bound() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    const PODS: usize = 50_000;
    const SERIES: usize = PODS * 20;
    const MAX_SERIES: usize = SERIES / 10;
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!(
        "cluster: {{partitions: 2}}\n\
         distributor: {{max_inflight_bytes: 64MiB}}\n\
         ingester: {{seal_interval: 5s, max_inflight_append_bytes: 32MiB}}\n\
         limits: {{inline: {{defaults: {{partitions: 65536}}, tenants: {{limited: {{max_series: {MAX_SERIES}}}}}}}}}\n"
    );
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let mut background = BackgroundWriter::start(&varve);
    let url = varve.write_url();
    let make_request = |n: usize| pod_request("burst", n * 100, 100, (T0, 1.0));
    let start = Instant::now();
    let outcome =
        send_concurrently((&url, "burst"), 4, Duration::from_secs(900), PODS / 100, &make_request);
    assert_eq!(outcome.acknowledged.len(), PODS / 100);
    report(format!("{SERIES} series in {:.1?}, {} refused", start.elapsed(), outcome.refused));

    // Write twice the tenant's limit. The series that arrive first are kept.
    let mut refusals = 0;
    let client = Client::new("limited", Duration::from_secs(30));
    for n in 0..PODS / 500 {
        let body = pod_request("burst", n * 100, 100, (T0, 1.0));
        let response = client.write(&url, varve_tests::client::V1, body);
        if response.status != 204 {
            assert_eq!(response.status, 400, "{}", response.body);
            assert!(response.body.contains("max_series"), "{}", response.body);
            refusals += 1;
        }
    }
    assert!(refusals >= PODS / 1000, "only {refusals} requests were refused");
    let writes = background.stop();
    assert!(
        writes.refused.is_empty(),
        "background write was refused: {:?}",
        writes.refused.first()
    );
    assert_peak_memory(
        "burst",
        &mut varve,
        IDLE_MEMORY + 256 * MIB + 64 * MIB * 3 + SERIES as u64 * 11 / 10 * 3072,
    );
    for shard in 0..PODS / 1000 {
        let query = format!("count(burst{{shard=\"{shard}\"}})");
        assert_eq!(query_value(&varve, "burst", &query, T0), Some(20_000.0), "{query}");
    }
    let stored = query_value(&varve, "limited", "count(burst)", T0).expect("the query succeeds");
    assert!(
        stored <= MAX_SERIES as f64 && stored >= MAX_SERIES as f64 * 0.95,
        "{stored} series were stored with a limit of {MAX_SERIES}"
    );
    background.assert_complete(&varve);
}

/// Simulates repeated rollouts. Each rollout replaces all pods, which ends all series and starts a
/// new generation of series. Old series must leave the head after their last samples are shipped.
///
/// The peak memory bound covers two generations, the old and the new, at 3 KiB per series. After
/// each rollout, memory may grow by at most 512 bytes per removed series, plus 16 MiB. Some growth
/// is expected, because the distributor caches series references for a while and the allocator
/// retains some freed memory.
#[test]
#[ignore = "long tier"]
fn series_churn_releases_memory_of_old_series() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    const PODS: usize = 3000;
    const SERIES: usize = PODS * 20;
    const GENERATIONS: usize = 5;
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "cluster: {partitions: 1}\ningester: {shipped_retention: 0, seal_interval: 300ms, ship_check_interval: 300ms, cut_delay: 0, cut_spread: 0, late_cut_interval: 500ms}\n";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let mut background = BackgroundWriter::start(&varve);
    let url = varve.write_url();
    let time = |generation: usize| T0 + generation as i64 * WINDOW_MS;
    let mut settled = Vec::new();
    for generation in 0..GENERATIONS {
        for i in 0..3 {
            let sample = (time(generation) + i * 15_000, generation as f64);
            let first = generation * PODS;
            let make_request = |n: usize| pod_request("rollout", first + n * 100, 100, sample);
            let outcome =
                send_concurrently((&url, "rollout"), 2, TIMEOUT, PODS / 100, &make_request);
            assert_eq!(outcome.acknowledged.len(), PODS / 100);
        }
        wait_for("old series leave the head", TIMEOUT, || {
            (metric(&varve, "varve_head_series") < SERIES as f64 / 10.0).then_some(())
        });
        let first: Option<u64> = settled.first().copied();
        let limit =
            first.map_or(u64::MAX, |first| first + 16 * MIB + (generation * SERIES) as u64 * 512);
        settled.push(wait_for("memory is released", TIMEOUT, || {
            Some(varve.process().memory()).filter(|now| *now <= limit)
        }));
    }
    let writes = background.stop();
    assert!(
        writes.refused.is_empty(),
        "background write was refused: {:?}",
        writes.refused.first()
    );
    let mib: Vec<u64> = settled.iter().map(|b| b / MIB).collect();
    report(format!("rollout: settled at {mib:?} MiB"));
    assert_peak_memory("rollout", &mut varve, IDLE_MEMORY + 64 * MIB + 2 * SERIES as u64 * 3072);
    for generation in 0..GENERATIONS {
        let query = format!("count(rollout == {generation})");
        let found = query_value(&varve, "rollout", &query, time(generation) + 30_000);
        assert_eq!(found, Some(SERIES as f64), "generation {generation}");
    }
    background.assert_complete(&varve);
}
