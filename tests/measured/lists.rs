//! Tests streamed lists of series, label names and label values that are too large to buffer.
//!
//! The lists must be complete and correct across heads and blocks, use little memory, and not block
//! other requests. A response that cannot be completed must be aborted.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use varve_testkit::Proxy;
use varve_tests::client::Client;
use varve_tests::process::{free_port, require_peak_memory, wait_for};
use varve_tests::remote_write::{body, send, series};
use varve_tests::report::report;
use varve_tests::streaming::StreamingResponse;
use varve_tests::traffic::T0;
use varve_tests::varve::Varve;

use crate::{BINARY, exclusive_machine};

const MIB: u64 = 1 << 20;
const SERIES: usize = 90_000;
/// Length in bytes of the `id` label, which distinguishes the series.
const ID_LEN: usize = 1000;
/// Number of clients that stop reading their response. All responses pass through one connection
/// between the querier and the store, and these clients must not block that connection.
const SLOW_CLIENTS: u64 = 8;
const TIMEOUT: Duration = Duration::from_secs(60);
const SELECTOR: [(&str, &str); 1] = [("match[]", "long")];

/// Returns the `id` label of series `i`. The sort order of the IDs is unrelated to the write order
/// and to where the series are stored.
fn id(i: usize) -> String {
    let n = i * 7919 % SERIES;
    format!("{n:07}{}", "x".repeat(ID_LEN - 7))
}

fn write(varve: &Varve, range: std::ops::Range<usize>) {
    for first in range.clone().step_by(5_000) {
        let all = (first..range.end.min(first + 5_000)).map(|i| {
            let (id, name) = (id(i), format!("name_{}", i % 3000));
            let labels = [("__name__", "long"), ("id", &*id), (&*name, "1")];
            series(&labels, &[(T0, i as f64)])
        });
        let json = send(&varve.write_url(), "t", body(all.collect()));
        assert_eq!(json.status, 204, "{}", json.body);
    }
}

/// One process that stores all series, and two queriers that connect to it through a proxy.
struct Fixture {
    store: Varve,
    proxy: Proxy,
    querier: Varve,
    short_timeout_querier: Varve,
}

impl Fixture {
    /// Starts the processes. A third of the series is only in blocks, a third is only in heads, and
    /// a third is in both.
    fn start(dir: &std::path::Path) -> Self {
        let port = free_port();
        let address = format!("127.0.0.1:{port}").parse().expect("parse the address");
        let proxy = Proxy::start(address).expect("start the proxy");
        let config = format!(
            "server: {{advertise_address: '{}'}}\ncluster: {{partitions: 4}}\nlimits: {{inline: {{defaults: {{partitions: 65536}}}}}}\ningester: {{shipped_retention: 0, cut_delay: 100000h}}\n",
            proxy.url().trim_start_matches("http://")
        );
        let mut store = Varve::new(BINARY, "store", dir).config(&config).grpc_port(port).started();
        write(&store, 0..SERIES * 2 / 3);
        assert!(!store.ship().is_empty());
        write(&store, SERIES / 3..SERIES);
        // Restart to release the memory that the writes used.
        store.kill();
        store.start();

        let bucket = store.data_dir().join("bucket");
        let querier = |name: &str, timeout: &str| {
            // Make the allocator return freed memory to the OS immediately. By default, freed
            // memory stays resident for a second, which inflates the measurement on fast machines.
            let varve = Varve::new(BINARY, name, dir).env("MIMALLOC_PURGE_DELAY", "0");
            let config = format!("querier: {{timeout: {timeout}}}\n");
            varve.roles("querier").bucket(&bucket.to_string_lossy()).config(&config).started()
        };
        let (querier, short_timeout_querier) =
            (querier("querier", "2m"), querier("impatient", "2s"));
        Self { store, proxy, querier, short_timeout_querier }
    }
}

fn start_request(
    varve: &Varve,
    path: &str,
    params: &[(&str, &str)],
    encoding: &str,
) -> StreamingResponse {
    let headers = [("X-Scope-OrgID", "t"), ("Accept-Encoding", encoding)];
    let response = StreamingResponse::get(&varve.url(path), params, &headers);
    assert_eq!(response.status(), 200, "{path}");
    response
}

/// Returns the number of `call` requests that ended with `outcome`.
fn query_count(varve: &Varve, call: &str, outcome: &str) -> u64 {
    let text = varve_tests::http::get(&varve.url("/metrics"), &[]).body;
    let name = format!("varve_querier_queries_total{{call=\"{call}\",outcome=\"{outcome}\"}} ");
    text.lines().find_map(|l| l.strip_prefix(&name)?.parse().ok()).unwrap_or(0)
}

fn query_memory(varve: &Varve) -> u64 {
    let text = varve_tests::http::get(&varve.url("/metrics"), &[]).body;
    let value = text.lines().find_map(|l| l.strip_prefix("varve_query_memory_bytes "));
    value.and_then(|v| v.parse().ok()).unwrap_or_else(|| panic!("no such metric in\n{text}"))
}

/// Reads a complete list, and asserts that the querier's memory grows by less than half of the
/// response size.
fn read_list(fixture: &mut Fixture, path: &str, params: &[(&str, &str)]) -> Vec<Value> {
    let processes = [&mut fixture.store, &mut fixture.querier];
    let before = processes.map(|varve| {
        varve.process().reset_peak_memory();
        varve.process().memory()
    });
    let mut response = start_request(&fixture.querier, path, params, "identity");
    let coverage = response.json_header("x-varve-coverage");
    assert_eq!((&coverage["complete"], &coverage["blocks"]), (&true.into(), &4.into()), "{path}");
    // Let all queues between the store and the client fill up.
    std::thread::sleep(Duration::from_secs(1));
    let text = response.read_to_end().expect("read the response");
    let peaks =
        [&mut fixture.store, &mut fixture.querier].map(|varve| varve.process().peak_memory());
    let growth = [0, 1].map(|i| peaks[i].saturating_sub(before[i]));
    let size = text.len() as u64;
    let [store, querier] = growth.map(|bytes| bytes / MIB);
    report(format!("{path}: {} MiB, store +{store}, querier +{querier}", size / MIB));
    // Only the querier is checked. The store decodes its blocks' dictionaries regardless of the
    // response size.
    assert!(
        growth[1] < size / 2,
        "{path}: memory grew by {} bytes for a response of {size} bytes",
        growth[1]
    );
    let mut json: Value = serde_json::from_slice(&text).expect("parse the response");
    assert_eq!(json["status"], "success");
    match json["data"].take() {
        Value::Array(all) => all,
        other => panic!("{path}: {other}"),
    }
}

#[test]
#[ignore = "long tier"]
fn long_lists_are_streamed_with_bounded_memory() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut fixture = Fixture::start(dir.path());

    // Warm the block caches, so that they do not count as memory growth.
    for path in ["/api/v1/label/id/values", "/api/v1/series"] {
        start_request(&fixture.querier, path, &SELECTOR, "identity")
            .read_to_end()
            .expect("read the response");
    }
    // Lists are complete and have no duplicates, and values are sorted.
    let expected: BTreeSet<String> = (0..SERIES).map(id).collect();
    let values = read_list(&mut fixture, "/api/v1/label/id/values", &[]);
    assert!(values.iter().map(|v| v.as_str().unwrap_or_default()).eq(&expected), "values");
    let values = read_list(&mut fixture, "/api/v1/label/id/values", &SELECTOR);
    assert!(
        values.iter().map(|v| v.as_str().unwrap_or_default()).eq(&expected),
        "values with a selector"
    );
    let found = read_list(&mut fixture, "/api/v1/series", &SELECTOR);
    assert_eq!(found.len(), SERIES);
    let ids: BTreeSet<&str> = found.iter().filter_map(|s| s["id"].as_str()).collect();
    assert!(ids.into_iter().eq(&expected), "series");
    let client = Client::new("t", TIMEOUT);
    let names = client.get(&fixture.querier.url("/api/v1/labels"), &[]).json();
    let mut expected: Vec<String> = (0..3000).map(|i| format!("name_{i}")).collect();
    expected.extend(["__name__".to_owned(), "id".to_owned()]);
    expected.sort();
    assert_eq!(names["data"], serde_json::json!(expected));
    for (path, limit) in [("series", "7"), ("label/id/values", "1500"), ("labels", "2000")] {
        let params = [SELECTOR[0], ("limit", limit)];
        let truncated =
            client.get(&fixture.querier.url(&format!("/api/v1/{path}")), &params).json();
        assert_eq!(truncated["data"].as_array().map(Vec::len), limit.parse().ok(), "{path}");
        assert_eq!(truncated["warnings"][0], "results truncated due to limit", "{path}");
    }

    // Clients that stop reading do not block other requests, and disconnecting cancels their
    // queries.
    let start_slow_client = || {
        let mut slow = start_request(&fixture.querier, "/api/v1/series", &SELECTOR, "identity");
        assert!(slow.next_chunk().expect("read a response chunk").is_some());
        slow
    };
    let slow: Vec<StreamingResponse> = (0..SLOW_CLIENTS).map(|_| start_slow_client()).collect();
    write(&fixture.store, 0..10);
    let names = client.get(&fixture.querier.url("/api/v1/labels"), &[("limit", "1")]);
    assert_eq!(names.status, 200, "{}", names.body);
    assert!(query_memory(&fixture.querier) < SLOW_CLIENTS * 32 * MIB);
    drop(slow);
    wait_for("the queries are canceled", TIMEOUT, || {
        (query_count(&fixture.querier, "series", "canceled") == SLOW_CLIENTS
            && query_memory(&fixture.querier) == 0)
            .then_some(())
    });

    // The query timeout also applies to a client that does not read.
    let mut slow =
        start_request(&fixture.short_timeout_querier, "/api/v1/series", &SELECTOR, "identity");
    wait_for("the query times out", TIMEOUT, || {
        (query_count(&fixture.short_timeout_querier, "series", "timeout") == 1).then_some(())
    });
    assert!(slow.read_to_end().is_err(), "a truncated response appeared complete");

    // If the store becomes unreachable in the middle of a response, the querier aborts the
    // response.
    for (path, params) in [("series", &SELECTOR[..]), ("label/id/values", &[])] {
        for encoding in ["identity", "gzip"] {
            let path = format!("/api/v1/{path}");
            let mut response = start_request(&fixture.querier, &path, params, encoding);
            assert!(response.next_chunk().expect("read a response chunk").is_some());
            fixture.proxy.disconnect();
            assert!(
                response.read_to_end().is_err(),
                "{path} {encoding}: a truncated response appeared complete"
            );
            fixture.proxy.reconnect();
            // A request can still fail if it is sent before the querier notices the broken
            // connection.
            wait_for("the querier reaches the store again", TIMEOUT, || {
                let names = client.get(&fixture.querier.url("/api/v1/labels"), &[("limit", "1")]);
                (names.status == 200).then_some(())
            });
        }
    }
    // A failure before the first byte produces a normal error response.
    fixture.proxy.disconnect();
    let refused = client.get(&fixture.querier.url("/api/v1/series"), &SELECTOR);
    assert_eq!((refused.status, &refused.json()["errorType"]), (503, &"unavailable".into()));
}
