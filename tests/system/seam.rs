//! Tests queries that run while samples move from ingester memory (the heads) to blocks. No query
//! may miss a sample or return one twice.
//!
//! A query first selects (pins) a version of the block catalog and then reads the heads. A
//! failpoint delays queries between these two steps, while the test ships blocks at least 100
//! times.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::thread;

use varve_tests::http;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const SERIES: usize = 20;
const SHIPS: i64 = 100;
const T0: i64 = 1_700_000_000_000;
const STEP: i64 = 1_000;

fn value(series: usize, i: i64) -> f64 {
    (i * 7 + series as i64) as f64
}

/// Writes sample `i` of every series.
fn write(varve: &Varve, i: i64) {
    let all = (0..SERIES)
        .map(|s| {
            let id = format!("{s}");
            series(&[("__name__", "seam"), ("id", &id)], &[(T0 + i * STEP, value(s, i))])
        })
        .collect();
    let response = send(&varve.write_url(), "t", body(all));
    assert_eq!(response.status / 100, 2, "write {i}: {}", response.body);
}

/// Queries all samples up to the acknowledged sample `i` and checks their values. Returns how often
/// the query had to switch to a newer catalog version.
fn check(url: &str, i: i64) -> Result<u64, String> {
    let time = format!("{}", (T0 + i * STEP) / 1000);
    let params = [("query", "seam[1d]"), ("time", time.as_str())];
    let request = http::client().get(url).query(&params).header("X-Scope-OrgID", "t");
    let response = http::send(request);
    if response.status != 200 {
        return Err(format!("status {}: {}", response.status, response.body));
    }
    let data = response.json();
    let result = data["data"]["result"].as_array().cloned().unwrap_or_default();
    if result.len() != SERIES {
        return Err(format!("{} series up to sample {i}", result.len()));
    }
    for entry in &result {
        let id: usize = entry["metric"]["id"].as_str().unwrap_or_default().parse().unwrap_or(999);
        let values = entry["values"].as_array().cloned().unwrap_or_default();
        if values.len() as i64 != i + 1 {
            return Err(format!("series {id} has {} samples, expected {}", values.len(), i + 1));
        }
        for (n, v) in (0..).zip(&values) {
            let expected = serde_json::json!([(T0 + n * STEP) / 1000, format!("{}", value(id, n))]);
            if *v != expected {
                return Err(format!("series {id} sample {n}: got {v}, expected {expected}"));
            }
        }
    }
    let coverage = response.headers.get("x-varve-coverage").cloned().unwrap_or_default();
    let coverage: serde_json::Value = serde_json::from_str(&coverage).unwrap_or_default();
    Ok(coverage["repins"].as_u64().unwrap_or(0))
}

/// Counters shared by the reader threads.
#[derive(Default)]
struct ReaderStats {
    queries: AtomicU64,
    repins: AtomicU64,
}

#[test]
fn queries_see_each_sample_once_while_shipping() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // Automatic shipping is effectively disabled, so only the test ships.
    let varve = Varve::new(BINARY, "varve", dir.path())
        .config("ingester: {shipped_retention: 0, seal_interval: 100ms, ship_check_interval: 1d}\n")
        .env("VARVE_FAILPOINTS", "query.between-pin-and-heads=30%sleep(60)")
        .started();
    write(&varve, 0);
    let (acknowledged, done, stats) =
        (AtomicI64::new(0), AtomicBool::new(false), ReaderStats::default());
    let url = varve.url("/api/v1/query");
    let read = || {
        while !done.load(Ordering::SeqCst) {
            let i = acknowledged.load(Ordering::SeqCst);
            let query = stats.queries.fetch_add(1, Ordering::SeqCst);
            let repins = check(&url, i).unwrap_or_else(|e| panic!("query {query}: {e}"));
            stats.repins.fetch_add(repins, Ordering::SeqCst);
        }
    };
    thread::scope(|scope| {
        let readers: Vec<_> = (0..3).map(|_| scope.spawn(read)).collect();
        // Ship at least `SHIPS` times, and continue until a query has had to switch to a newer
        // catalog version.
        for i in 1.. {
            write(&varve, i);
            acknowledged.store(i, Ordering::SeqCst);
            assert!(!varve.ship().is_empty(), "ship {i} committed nothing");
            let queries = stats.queries.load(Ordering::SeqCst);
            let repins = stats.repins.load(Ordering::SeqCst);
            if i >= SHIPS && queries > SHIPS as u64 && repins > 0 {
                println!("{i} ships, {queries} queries, {repins} repins, 0 differences");
                break;
            }
            assert!(i < 10 * SHIPS, "too few queries ({queries}) or repins ({repins})");
            if readers.iter().any(|reader| reader.is_finished()) {
                break;
            }
        }
        done.store(true, Ordering::SeqCst);
        for reader in readers {
            reader.join().expect("a reader found a difference");
        }
    });
    let last = acknowledged.load(Ordering::SeqCst);
    check(&varve.url("/api/v1/query"), last).expect("the final query returns all samples");
}
