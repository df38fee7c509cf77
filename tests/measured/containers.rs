//! Tests that concurrent load stays within the memory limit of a small container.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use varve_testkit::Container;
use varve_tests::background_writer::BackgroundWriter;
use varve_tests::client::Client;
use varve_tests::report::report;
use varve_tests::traffic::T0;
use varve_tests::varve::Varve;
use varve_tests::write_load::{pod_request, random_label_values, send_concurrently, wide_request};

use crate::{BINARY, exclusive_machine};

/// Memory limit of the container, in MiB. Varve must detect it without configuration.
const MEMORY_LIMIT_MIB: u64 = 512;
const PODS: usize = 1000;

/// Writes 20,000 series, then overloads the process with 3 MB write requests and queries over all
/// series at once. Finally ships and compacts all data.
#[test]
#[ignore = "long tier"]
fn overload_in_small_container_causes_no_oom_kill() {
    let _guard = exclusive_machine();
    let Some(container) = Container::new("small", MEMORY_LIMIT_MIB).map(Arc::new) else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).in_container(&container).started();
    let mut background = BackgroundWriter::start(&varve);
    let url = varve.write_url();
    let scrape = |n: usize| {
        let (time, part) = (n / (PODS / 100), n % (PODS / 100));
        pod_request("load", part * 100, 100, (T0 + time as i64 * 15_000, n as f64))
    };
    let scrapes =
        send_concurrently((&url, "a"), 4, Duration::from_secs(60), 20 * PODS / 100, &scrape);
    assert_eq!(scrapes.acknowledged.len(), 20 * PODS / 100);

    let values = random_label_values(1500, 2000);
    let large = |n: usize| wide_request("noisy", &values, (T0 + n as i64 * 1000, n as f64));
    let (succeeded, refused) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let outcome = std::thread::scope(|scope| {
        for n in 0..20 {
            let (varve, succeeded, refused) = (&varve, &succeeded, &refused);
            scope.spawn(move || {
                let client = Client::new("a", Duration::from_secs(60));
                let query = format!("max by (pod) (rate(load[5m])) > -{n}");
                for _ in 0..3 {
                    let (start, end) = (T0 / 1000, T0 / 1000 + 300);
                    let range = [
                        ("query", &*query),
                        ("step", "1"),
                        ("start", &start.to_string()),
                        ("end", &end.to_string()),
                    ];
                    let response = client.get(&varve.url("/api/v1/query_range"), &range);
                    let count = if response.status == 200 { succeeded } else { refused };
                    assert!([200, 422, 503].contains(&response.status), "{}", response.body);
                    count.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        send_concurrently((&url, "noisy"), 16, Duration::from_secs(20), 200, &large)
    });
    varve.process().assert_running();
    varve.ship();
    varve.compact(&[]);
    let writes = background.stop();
    assert!(
        writes.refused.is_empty(),
        "background write was refused: {:?}",
        writes.refused.first()
    );
    background.assert_complete(&varve);
    let peak = varve.process().peak_memory() >> 20;
    let (accepted, queries) = (outcome.acknowledged.len(), succeeded.into_inner());
    report(format!(
        "{MEMORY_LIMIT_MIB} MiB: peak {peak} MiB, {accepted} large requests accepted, {} refused, {queries} \
         queries succeeded, {} refused",
        outcome.refused,
        refused.into_inner()
    ));
    assert_eq!(container.oom_kills(), 0);
}

/// Each query allocates and frees tens of MiB. The allocator retains freed memory, and no query
/// limit covers that memory.
#[test]
#[ignore = "long tier"]
fn freed_query_memory_does_not_fill_the_container() {
    let _guard = exclusive_machine();
    let Some(container) = Container::new("freed", MEMORY_LIMIT_MIB).map(Arc::new) else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // A container without a CPU limit gets one worker thread for each core of its host.
    let varve = Varve::new(BINARY, "varve", dir.path()).env("TOKIO_WORKER_THREADS", "8");
    let mut varve = varve.in_container(&container).started();
    // 35 requests create 70,000 series. At 2.5 KB each, they use the 35% that is left for series.
    let request = |n: usize| pod_request("load", n * 100, 100, (T0, 1.0));
    let timeout = Duration::from_secs(60);
    let writes = send_concurrently((&varve.write_url(), "a"), 1, timeout, 35, &request);
    assert_eq!(writes.acknowledged.len(), 35);

    let (url, time) = (varve.url("/api/v1/query"), (T0 / 1000).to_string());
    let (end, succeeded) = (Instant::now() + Duration::from_secs(25), AtomicUsize::new(0));
    let repeat = |query: &str| {
        let client = Client::new("a", timeout);
        while Instant::now() < end {
            let response = client.get(&url, &[("query", query), ("time", &time)]);
            assert!([200, 422, 503].contains(&response.status), "{}", response.body);
            succeeded.fetch_add(usize::from(response.status == 200), Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        for query in ["load", "count by (pod) (load)", r#"sum(load{app="app-1"})"#].repeat(4) {
            scope.spawn(move || repeat(query));
        }
    });
    let (peak, succeeded) = (varve.process().peak_memory() >> 20, succeeded.into_inner());
    report(format!("{MEMORY_LIMIT_MIB} MiB: peak {peak} MiB, {succeeded} queries succeeded"));
    assert!(succeeded > 0);
    assert!(peak < MEMORY_LIMIT_MIB * 4 / 5, "the peak RSS is {peak} MiB");
}
