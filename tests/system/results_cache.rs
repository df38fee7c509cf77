//! Tests that the results cache never changes a query result, even when the data changes.

use std::ops::Range;
use std::time::Duration;

use serde_json::Value;
use varve_promql::parse::Options;
use varve_tests::client::Client;
use varve_tests::compare::compare_data;
use varve_tests::differ::data::Data;
use varve_tests::differ::query::Query;
use varve_tests::differ::round::{self, Round};
use varve_tests::differ::servers::{ServerPair, Targets, client};
use varve_tests::http::{self, Response};
use varve_tests::remote_write::{body, send, series};
use varve_tests::seed;
use varve_tests::varve::Varve;

use crate::BINARY;

/// The start of the data: midnight UTC, in seconds since the epoch.
const T0: i64 = 1_699_920_000;
/// One day, in minutes.
const DAY: i64 = 1440;
const PANELS: [&str; 3] =
    ["jobs_total", "sum(rate(jobs_total[10m]))", "max_over_time(sum(jobs_total offset 1h)[1h:5m])"];

fn cached_steps(response: &Response) -> u64 {
    let coverage = response.headers.get("x-varve-coverage").map_or("", String::as_str);
    serde_json::from_str::<Value>(coverage).unwrap_or_default()["cached_steps"]
        .as_u64()
        .unwrap_or(0)
}

fn write(varve: &Varve, id: &str, minutes: Range<i64>) {
    let samples: Vec<_> = minutes.map(|m| ((T0 + 60 * m + 7) * 1000, (m % 500) as f64)).collect();
    let jobs = series(&[("__name__", "jobs_total"), ("id", id)], &samples);
    let response = send(&varve.write_url(), "anonymous", body(vec![jobs]));
    assert_eq!(response.status, 204, "{}", response.body);
}

#[test]
fn cached_dashboard_results_are_never_stale() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "server: {admin_api: true}\ncatalog: {max_staleness: 0}\n\
        ingester: {cut_delay: 100000h}\ncompactor: {interval: 100h}\n\
        limits: {inline: {defaults: {rollups_after: 1d, rollups_5m_min_samples: 0}}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let (client, url) =
        (Client::new("anonymous", Duration::from_secs(60)), varve.url("/api/v1/query_range"));
    let mut minute = 0;
    // Queries each panel one step later than the previous call, and compares the result with an
    // uncached one. Returns, per panel, whether any steps came from the cache.
    let mut refresh = |lookback: &str| {
        minute += 10;
        let [start, end] = [minute, 6 * DAY + minute].map(|m| (T0 + 60 * m).to_string());
        PANELS.map(|query| {
            let range = [("start", &*start), ("end", &end), ("step", "600")];
            let params = [&range[..], &[("query", query), ("lookback_delta", lookback)]].concat();
            let (cached, uncached) =
                (client.get(&url, &params), client.get_uncached(&url, &params));
            assert_eq!((cached.status, cached_steps(&uncached)), (200, 0), "{}", cached.body);
            let comparison = compare_data(&cached.json()["data"], &uncached.json()["data"]);
            comparison.unwrap_or_else(|e| panic!("{query} from minute {minute}: {e}"));
            cached_steps(&cached) > 0
        })
    };
    let (hit, missed) = ([true; 3], [false; 3]);
    write(&varve, "a", 0..6 * DAY);
    write(&varve, "ends", 0..DAY);
    assert_eq!([refresh("5m"), refresh("5m")], [missed, missed], "before the first ship");
    varve.ship();
    write(&varve, "a", 6 * DAY..7 * DAY);
    write(&varve, "begins", 6 * DAY + 1..7 * DAY);
    assert_eq!([refresh("5m"), refresh("5m")], [missed, hit], "shipped");
    assert_eq!([refresh("3h"), refresh("3h")], [missed, hit], "different lookback delta");
    write(&varve, "late", DAY..DAY + 30);
    assert_eq!(
        [refresh("5m"), refresh("5m")],
        [missed, missed],
        "after samples arrived five days late"
    );
    varve.ship();
    assert_eq!(
        [refresh("5m"), refresh("5m")],
        [missed, hit],
        "after the late samples were shipped"
    );
    varve.compact(&[]);
    assert_eq!([refresh("5m"), refresh("5m")], [missed, hit], "after compaction and rollup");
    let delete = varve.url("/api/v1/admin/tsdb/delete_series");
    assert_eq!(http::post(&delete, &[("match[]", "{id=\"ends\"}")]).status, 204);
    assert_eq!([refresh("5m"), refresh("5m")], [missed, hit], "deleted");
}

/// Random queries must match Prometheus when part of their result comes from the cache.
///
/// To fill the cache, each range query first runs over an overlapping range: from two steps before
/// its start to the middle of its range.
#[test]
fn partially_cached_random_queries_match_prometheus() {
    let seed = seed::from_env().unwrap_or(19);
    let (dir, data) = (tempfile::tempdir().expect("create a directory"), Data::new(seed));
    let Some(pair) = ServerPair::start(BINARY, dir.path(), &data, false) else { return };
    for server in [pair.ours(), pair.oracle()] {
        server.write(&data.requests()).expect("write the series");
    }
    pair.ship();
    let (numbers, options, client) =
        (0..varve_testkit::cases(1500, 1500), Options::default(), client());
    let queries = numbers.clone().map(|number| Query::random(&data, seed, number, &options));
    let warm_cache = |query: &Query| {
        let (start, end) = (query.start - 2 * query.step, query.start.midpoint(query.end));
        let (path, params) = Query { start, end, ..query.clone() }.request();
        let params: Vec<(&str, &str)> = params.iter().map(|(k, v)| (*k, v.as_str())).collect();
        let run = || client.post_form(&format!("{}{path}", pair.ours().url), &params);
        run().status == 200 && cached_steps(&run()) > 0
    };
    let cached = queries.filter(|query| query.step > 0).filter(warm_cache).count();
    let targets = Targets::new(pair.ours(), pair.oracle(), || pair.start_perturbed_oracles());
    let report =
        round::run(&targets, &data, &Round { seed, numbers, options, broken: false, threads: 3 });
    let findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
    assert!(findings.is_empty(), "{}\n{}", report.summary(), findings.join("\n\n"));
    assert!(cached >= 100, "only {cached} results were cached");
}
