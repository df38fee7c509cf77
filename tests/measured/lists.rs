//! Lists of series, names and values that are longer than anybody holds: they
//! are whole and right over heads and blocks together, take little memory, hold
//! up nobody, and break off when they cannot be read to their end.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use varve_tests::client::Client;
use varve_tests::process::{free_port, wait_for};
use varve_tests::proxy::Proxy;
use varve_tests::reading::Reading;
use varve_tests::remote_write::{body, send, series};
use varve_tests::report::report;
use varve_tests::traffic::T0;
use varve_tests::varve::Varve;

use crate::{BINARY, alone};

const MIB: u64 = 1 << 20;
const SERIES: usize = 90_000;
/// Bytes of the label that tells series apart.
const LONG: usize = 1000;
/// Clients that stop reading: more than what one connection could once hold.
const SLOW: u64 = 8;
const SOON: Duration = Duration::from_secs(60);
const SERIES_OF: [(&str, &str); 1] = [("match[]", "long")];

/// In the order of neither time nor place.
fn id(i: usize) -> String {
    let n = i * 7919 % SERIES;
    format!("{n:07}{}", "x".repeat(LONG - 7))
}

fn write(varve: &Varve, some: std::ops::Range<usize>) {
    for begin in some.clone().step_by(5_000) {
        let all = (begin..some.end.min(begin + 5_000)).map(|i| {
            let (id, name) = (id(i), format!("name_{}", i % 3000));
            let labels = [("__name__", "long"), ("id", &*id), (&*name, "1")];
            series(&labels, &[(T0, i as f64)])
        });
        let answer = send(&varve.write_url(), "t", body(all.collect()));
        assert_eq!(answer.status, 204, "{}", answer.body);
    }
}

/// One process that holds all series, and queriers that reach it by a wire.
struct Rig {
    store: Varve,
    wire: Proxy,
    querier: Varve,
    impatient: Varve,
}

impl Rig {
    /// A third of the series lies in blocks, one in heads, one in both.
    fn start(dir: &std::path::Path) -> Self {
        let port = free_port();
        let address = format!("127.0.0.1:{port}").parse().expect("an address");
        let wire = Proxy::start(address).expect("start the proxy");
        let config = format!(
            "server: {{advertise: '{}'}}\ncluster: {{partitions: 4}}\nlimits: {{inline: {{defaults: {{partitions: 65536}}}}}}\ningester: {{hold: 0, cut_delay: 100000h}}\n",
            wire.url().trim_start_matches("http://")
        );
        let mut store = Varve::new(BINARY, "store", dir).config(&config).grpc_port(port).started();
        write(&store, 0..SERIES * 2 / 3);
        assert!(!store.ship().is_empty());
        write(&store, SERIES / 3..SERIES);
        // What writing took is gone then.
        store.kill();
        store.start();

        let bucket = store.data_dir().join("bucket");
        let querier = |name: &str, timeout: &str| {
            // Else what was freed in the last second is resident, too: the faster, the more.
            let varve = Varve::new(BINARY, name, dir).env("MIMALLOC_PURGE_DELAY", "0");
            let config = format!("querier: {{timeout: {timeout}}}\n");
            varve.roles("querier").bucket(&bucket.to_string_lossy()).config(&config).started()
        };
        let (querier, impatient) = (querier("querier", "2m"), querier("impatient", "2s"));
        Self { store, wire, querier, impatient }
    }
}

fn begin(varve: &Varve, path: &str, params: &[(&str, &str)], encoding: &str) -> Reading {
    let headers = [("X-Scope-OrgID", "t"), ("Accept-Encoding", encoding)];
    let reading = Reading::begin(&varve.url(path), params, &headers);
    assert_eq!(reading.status(), 200, "{path}");
    reading
}

/// How many calls ended so.
fn ended(varve: &Varve, call: &str, outcome: &str) -> u64 {
    let text = varve_tests::http::get(&varve.url("/metrics"), &[]).body;
    let name = format!("varve_querier_queries_total{{call=\"{call}\",outcome=\"{outcome}\"}} ");
    text.lines().find_map(|l| l.strip_prefix(&name)?.parse().ok()).unwrap_or(0)
}

fn held(varve: &Varve) -> u64 {
    let text = varve_tests::http::get(&varve.url("/metrics"), &[]).body;
    let value = text.lines().find_map(|l| l.strip_prefix("varve_query_memory_bytes "));
    value.and_then(|v| v.parse().ok()).unwrap_or_else(|| panic!("no such metric in\n{text}"))
}

/// A whole list; the querier may not grow by half of it while it is read.
fn whole(rig: &mut Rig, path: &str, params: &[(&str, &str)]) -> Vec<Value> {
    let processes = [&mut rig.store, &mut rig.querier];
    let before = processes.map(|varve| {
        varve.process().forget_peak();
        varve.process().memory()
    });
    let mut reading = begin(&rig.querier, path, params, "identity");
    let coverage = reading.header("x-varve-coverage");
    assert_eq!((&coverage["complete"], &coverage["blocks"]), (&true.into(), &4.into()), "{path}");
    // All queues on the way fill up.
    std::thread::sleep(Duration::from_secs(1));
    let text = reading.rest().expect("a whole answer");
    let peaks = [&mut rig.store, &mut rig.querier].map(|varve| varve.process().peak_memory());
    let grown = [0, 1].map(|i| peaks[i].saturating_sub(before[i]));
    let answer = text.len() as u64;
    let [store, querier] = grown.map(|bytes| bytes / MIB);
    report(format!("{path}: {} MiB, store +{store}, querier +{querier}", answer / MIB));
    // The store decodes dictionaries of its blocks, however much is asked for.
    assert!(grown[1] < answer / 2, "{path}: grown by {} bytes for {answer}", grown[1]);
    let mut answer: Value = serde_json::from_slice(&text).expect("is JSON");
    assert_eq!(answer["status"], "success");
    match answer["data"].take() {
        Value::Array(all) => all,
        other => panic!("{path}: {other}"),
    }
}

#[test]
fn long_lists() {
    let _machine = alone();
    let dir = tempfile::tempdir().expect("make a folder");
    let mut rig = Rig::start(dir.path());

    // What is kept of blocks for later requests is there afterwards.
    for path in ["/api/v1/label/id/values", "/api/v1/series"] {
        begin(&rig.querier, path, &SERIES_OF, "identity").rest().expect("a whole answer");
    }
    // Whole, each once, values in order.
    let expected: BTreeSet<String> = (0..SERIES).map(id).collect();
    let values = whole(&mut rig, "/api/v1/label/id/values", &[]);
    assert!(values.iter().map(|v| v.as_str().unwrap_or_default()).eq(&expected), "values");
    let values = whole(&mut rig, "/api/v1/label/id/values", &SERIES_OF);
    assert!(values.iter().map(|v| v.as_str().unwrap_or_default()).eq(&expected), "of series");
    let found = whole(&mut rig, "/api/v1/series", &SERIES_OF);
    assert_eq!(found.len(), SERIES);
    let ids: BTreeSet<&str> = found.iter().filter_map(|s| s["id"].as_str()).collect();
    assert!(ids.into_iter().eq(&expected), "series");
    let client = Client::new("t", SOON);
    let names = client.get(&rig.querier.url("/api/v1/labels"), &[]).json();
    let mut expected: Vec<String> = (0..3000).map(|i| format!("name_{i}")).collect();
    expected.extend(["__name__".to_owned(), "id".to_owned()]);
    expected.sort();
    assert_eq!(names["data"], serde_json::json!(expected));
    for (path, limit) in [("series", "7"), ("label/id/values", "1500"), ("labels", "2000")] {
        let params = [SERIES_OF[0], ("limit", limit)];
        let cut = client.get(&rig.querier.url(&format!("/api/v1/{path}")), &params).json();
        assert_eq!(cut["data"].as_array().map(Vec::len), limit.parse().ok(), "{path}");
        assert_eq!(cut["warnings"][0], "results truncated due to limit", "{path}");
    }

    // Those who read nothing hold up nobody, and whoever leaves ends the work.
    let begun = || {
        let mut slow = begin(&rig.querier, "/api/v1/series", &SERIES_OF, "identity");
        assert!(slow.piece().expect("a piece").is_some());
        slow
    };
    let slow: Vec<Reading> = (0..SLOW).map(|_| begun()).collect();
    write(&rig.store, 0..10);
    let names = client.get(&rig.querier.url("/api/v1/labels"), &[("limit", "1")]);
    assert_eq!(names.status, 200, "{}", names.body);
    assert!(held(&rig.querier) < SLOW * 32 * MIB);
    drop(slow);
    wait_for("the work has ended", SOON, || {
        (ended(&rig.querier, "series", "canceled") == SLOW && held(&rig.querier) == 0).then_some(())
    });

    // Time is up for one that reads nothing, too.
    let mut slow = begin(&rig.impatient, "/api/v1/series", &SERIES_OF, "identity");
    wait_for("time is up", SOON, || {
        (ended(&rig.impatient, "series", "timeout") == 1).then_some(())
    });
    assert!(slow.rest().is_err(), "a part was taken for the whole");

    // A source that goes away in the middle.
    for (path, params) in [("series", &SERIES_OF[..]), ("label/id/values", &[])] {
        for encoding in ["identity", "gzip"] {
            let path = format!("/api/v1/{path}");
            let mut reading = begin(&rig.querier, &path, params, encoding);
            assert!(reading.piece().expect("a piece").is_some());
            rig.wire.cut();
            assert!(reading.rest().is_err(), "{path} {encoding}: a part was taken for the whole");
            rig.wire.join();
            // A request that is sent before the querier knows of the cut fails with it.
            wait_for("the querier reaches the store again", SOON, || {
                let names = client.get(&rig.querier.url("/api/v1/labels"), &[("limit", "1")]);
                (names.status == 200).then_some(())
            });
        }
    }
    // Before the first byte it is an answer like any other.
    rig.wire.cut();
    let refused = client.get(&rig.querier.url("/api/v1/series"), &SERIES_OF);
    assert_eq!((refused.status, &refused.json()["errorType"]), (503, &"unavailable".into()));
}
