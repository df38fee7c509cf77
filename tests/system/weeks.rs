//! Tests that merging the raw blocks of a week changes no response, and that each request then
//! reads one block.

use serde_json::Value;
use varve_model::{DAY_MS, WEEK_MS};
use varve_tests::http::get;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// The start of a week, in milliseconds.
const T0: i64 = 1_700_000_000_000 / WEEK_MS * WEEK_MS;
const HOUR: i64 = 3_600_000;

/// Sends a request for the time from `start` to `end` after [`T0`]. Returns the data and the number
/// of blocks that were read.
fn request(varve: &Varve, path: &str, param: (&str, &str), start: i64, end: i64) -> (Value, u64) {
    let [start, end] = [start, end].map(|time| ((T0 + time) / 1000).to_string());
    let blocks_read = || varve.metric("varve_store_gateway_blocks_read_total") as u64;
    let before = blocks_read();
    let params = [param, ("start", &start), ("end", &end), ("time", &end)];
    let response = get(&varve.url(&format!("/api/v1/{path}")), &params);
    assert_eq!(response.status, 200, "{path} {params:?}: {}", response.body);
    (response.json()["data"].clone(), blocks_read() - before)
}

#[test]
fn merged_week_returns_the_same_responses_from_fewer_blocks() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "ingester: {shipped_retention: 0}\ncatalog: {max_staleness: 0}\n\
        querier: {features: [query-cost]}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    // Each day has its own pod, with samples in the first four hours.
    for day in 0..7 {
        let times = (1..=24).map(|i| T0 + day * DAY_MS + i * HOUR / 6);
        let points: Vec<(i64, f64)> =
            times.map(|time| (time, (time / 1000 % 997) as f64)).collect();
        let pod = series(&[("__name__", "load"), ("pod", &day.to_string())], &points);
        assert_eq!(send(&varve.write_url(), "anonymous", body(vec![pod])).status / 100, 2);
    }
    varve.ship();
    let (start, end) = (3 * DAY_MS + HOUR, 3 * DAY_MS + 4 * HOUR);
    let responses = || {
        [
            request(&varve, "query", ("query", "quantile_over_time(0.3, load[1w])"), 0, WEEK_MS),
            request(&varve, "query", ("query", "sum_over_time(load[205m])"), 0, end),
            request(&varve, "query", ("query", "load[25m]"), 0, end),
            request(&varve, "series", ("match[]", "load"), start, end),
            request(&varve, "label/pod/values", ("match[]", "load"), start, end),
        ]
    };
    // This count decides whether a query that is split by time exceeds the series limit.
    let counted = || {
        let query = ("query", "count_over_time(load[10d])");
        let ends = [2 * DAY_MS, 14 * DAY_MS];
        ends.map(|end| {
            request(&varve, "query_cost", query, 0, end).0["estimate"]["seriesTouched"].clone()
        })
    };
    assert_eq!(counted(), [2, 3]);
    let before = responses();
    assert_eq!((before[0].1, &before[4].0), (14, &serde_json::json!(["3"])));

    varve.compact(&[]);
    let after = responses();
    assert_eq!(after.each_ref().map(|one| &one.0), before.each_ref().map(|one| &one.0));
    assert_eq!(after.map(|one| one.1), [1; 5]);
    assert_eq!(counted(), [2, 3]);
}
