//! Tests that a querier receives the labels of a series once, and that its series cache never changes
//! a result.

use std::ops::Range;
use std::time::Duration;

use varve_model::stale_nan;
use varve_tests::client::Client;
use varve_tests::compare::{compare_data, count_samples};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// The start of the data: midnight UTC, in seconds since the epoch.
const T0: i64 = 1_699_920_000;
const CONFIG: &str = "server: {admin_api: true}\ncatalog: {max_staleness: 0}\n\
    ingester: {cut_delay: 100000h}\ncompactor: {interval: 100h}\n\
    limits: {inline: {defaults: {partitions: 4}}}\n";
const QUERIES: [&str; 5] = [
    "jobs_total",
    "sum by (code) (rate(jobs_total[5m]))",
    "sum without (pod) (increase({__name__=~'.+_total'}[7m]))",
    "sum by (node) (rate(jobs_total[5m]) * on (pod) group_left (node) pod_info)",
    "count by (pod) (jobs_total unless on (pod) pod_info{node='1'})",
];

/// Writes the series of some pods, which share their timestamps. Every third pod ends with stale markers.
fn write(urls: &[String], pods: Range<i64>, minutes: Range<i64>) {
    let mut all = Vec::new();
    for pod in pods {
        let (name, node) = (format!("{:03}", pod * 37 % 1000), (pod % 3).to_string());
        let metrics = [
            ("jobs_total", "code", "200", 1000),
            ("jobs_total", "code", "500", 7),
            ("retries_total", "cause", "timeout", 3),
            ("pod_info", "node", &node, 1000),
        ];
        for (metric, label, value, period) in metrics {
            let sample = |minute: i64| {
                let is_stale = pod % 3 == 0 && minute == minutes.end - 1;
                let value = if is_stale { stale_nan() } else { ((pod + minute) % period) as f64 };
                ((T0 + 60 * minute + 1 + pod % 7) * 1000, value)
            };
            let samples: Vec<_> = minutes.clone().map(sample).collect();
            all.push(series(&[("__name__", metric), (label, value), ("pod", &name)], &samples));
        }
    }
    for url in urls {
        let response = send(url, "anonymous", body(all.clone()));
        assert_eq!(response.status, 204, "{}", response.body);
    }
}

fn query(base: &str, text: &str) -> http::Response {
    let [start, end] = [T0, T0 + 3600].map(|time| time.to_string());
    let params = [("query", text), ("start", &start), ("end", &end), ("step", "60")];
    let client = Client::new("anonymous", Duration::from_secs(60));
    client.get_uncached(&format!("{base}/api/v1/query_range"), &params)
}

/// Returns the number of series whose labels the querier receives for `jobs_total`.
fn received_label_sets(varve: &Varve) -> f64 {
    let total = || {
        varve.metric("varve_query_series_total")
            - varve.metric("varve_query_series_cache_hits_total")
    };
    let before = total();
    wait_for("the query succeeds", Duration::from_secs(60), || {
        (query(&varve.url(""), QUERIES[0]).status == 200).then_some(())
    });
    total() - before
}

#[test]
fn only_new_series_are_sent_with_labels_and_results_match_prometheus() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(oracle) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let bucket = format!("file://{}", dir.path().join("bucket").display());
    let node = |name| Varve::new(BINARY, name, dir.path()).config(CONFIG).bucket(&bucket);
    let (mut store, remote) = (node("store").started(), node("remote").roles("querier").started());
    let check = |store: &Varve, stage: &str, expected: [f64; 2]| {
        for (varve, expected) in [store, &remote].into_iter().zip(expected) {
            assert_eq!(
                [received_label_sets(varve), received_label_sets(varve)],
                [expected, 0.0],
                "{stage}"
            );
            for text in QUERIES.iter().chain(&QUERIES) {
                let [ours, theirs] =
                    [&varve.url(""), oracle.url()].map(|url| query(url, text).json());
                assert!(count_samples(&theirs["data"]) > 0, "{text}: {theirs}");
                compare_data(&ours["data"], &theirs["data"])
                    .unwrap_or_else(|e| panic!("{stage}: {text}: {e}"));
            }
        }
    };
    let urls = [store.write_url(), oracle.write_url()];
    write(&urls, 0..40, 0..20);
    check(&store, "first query", [80.0; 2]);
    write(&urls, 10..50, 20..30);
    check(&store, "new pods", [20.0; 2]);
    store.ship();
    check(&store, "shipped", [100.0; 2]);
    write(&urls, 30..60, 30..50);
    check(&store, "head and blocks", [60.0; 2]);
    store.kill();
    store.start();
    check(&store, "restarted ingester", [160.0, 60.0]);

    let delete = store.url("/api/v1/admin/tsdb/delete_series");
    assert_eq!(http::post(&delete, &[("match[]", "{code='500'}")]).status, 204);
    let expected = query(oracle.url(), "jobs_total{code!='500'}").json();
    for varve in [&store, &remote, &store, &remote] {
        assert_eq!(
            compare_data(&query(&varve.url(""), QUERIES[0]).json()["data"], &expected["data"]),
            Ok(())
        );
    }
}

#[test]
fn cache_stays_within_its_size_and_can_be_disabled() {
    for (size, repeated) in [(0, 80.0), (32_768, 0.0)] {
        let dir = tempfile::tempdir().expect("create a directory");
        let config = format!("{CONFIG}querier: {{reads: {{series_cache_size: {size}}}}}");
        let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
        write(&[varve.write_url()], 0..40, 0..5);
        for n in 0..30 {
            assert_eq!(query(&varve.url(""), &format!("jobs_total{{code!='{n}'}}")).status, 200);
        }
        let bytes = varve.metric("varve_query_series_cache_bytes");
        assert!((f64::from(size / 2)..=f64::from(size)).contains(&bytes), "{bytes} of {size}");
        assert_eq!([received_label_sets(&varve), received_label_sets(&varve)], [80.0, repeated]);
    }
}

#[test]
fn entry_shrinks_after_most_of_its_series_have_ended() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(CONFIG).started();
    write(&[varve.write_url()], 0..900, 0..2);
    write(&[varve.write_url()], 1..2, 2..9);
    let [spike, later] = [2, 8].map(|minute| {
        let params = [("query", "jobs_total"), ("time", &(T0 + 60 * minute).to_string())];
        assert_eq!(http::post(&varve.url("/api/v1/query"), &params).status, 200);
        varve.metric("varve_query_series_cache_bytes")
    });
    assert!(later < spike / 10.0, "{later} bytes after {spike}");
}
