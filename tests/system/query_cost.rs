//! Tests per-tenant read limits, request parameters that lower these
//! limits, and the reporting of estimated and actual query costs.

use std::time::Duration;

use serde_json::json;
use varve_runtime::{Clock, SystemClock};
use varve_tests::client::{Client, V1};
use varve_tests::http::get;
use varve_tests::remote_write::{body, send, series};
use varve_tests::traffic::T0;
use varve_tests::varve::Varve;
use varve_tests::write_load::long_request;

use crate::BINARY;

#[test]
fn query_cost_is_reported_and_limited() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {features: [query-cost]}\n\
        limits: {inline: {defaults: {query_max_series: 8}}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let client = Client::new("anonymous", Duration::from_secs(60));
    let response = client.write(&varve.write_url(), V1, long_request("load", (5, 100), T0));
    assert_eq!(response.status / 100, 2, "{}", response.body);
    let time = (T0 / 1000 + 60).to_string();
    let request = |path: &str, query: &str, extra: &[(&str, &str)]| {
        let params = [&[("query", query), ("time", &time)], extra].concat();
        get(&varve.url(&format!("/api/v1/{path}")), &params)
    };
    // Reads ten seconds of five series, with one sample per second.
    let query = "sum(rate(load[10s]))";
    let estimate = request("query_cost", query, &[]).json();
    assert_eq!(estimate["data"]["estimate"]["seriesTouched"], 5, "{estimate}");
    let response = request("query", query, &[("cost", "true")]).json();
    let actual = &response["data"]["cost"]["actual"];
    assert_eq!((&actual["seriesTouched"], &actual["samplesRead"]), (&json!(5), &json!(50)));
    assert_eq!(response["data"]["cost"]["estimated"], estimate["data"]["estimate"]);
    for (query, extra, status, error) in [
        ("load", &[][..], 200, ""),
        (
            "load + on (id) load offset 1s",
            &[],
            422,
            "query would load too many series into memory in query execution",
        ),
        ("load", &[("max_series", "4")], 422, "query would load too many series"),
        (query, &[("max_samples_read", "50")], 200, ""),
        (query, &[("max_samples_read", "49")], 422, "query would read too many samples"),
        ("load", &[("max_series", "9")], 400, "exceeds the server limit of 8"),
    ] {
        let response = request("query", query, extra);
        assert_eq!(response.status, status, "{query} {extra:?}: {}", response.body);
        let body = response.json();
        let message = body["error"].as_str().unwrap_or_default();
        assert!(message.contains(error), "{query} {extra:?}: {message}");
        assert!(status != 422 || body["errorType"] == "cost_limit", "{body}");
    }
}

#[test]
fn limits_apply_without_the_feature_and_count_cached_steps() {
    /// The start of the data: midnight UTC, in seconds since the epoch.
    const START: i64 = 1_699_920_000;
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "catalog: {max_staleness: 0}\ningester: {cut_delay: 100000h}\n\
        compactor: {interval: 100h}\nlimits: {inline: {tenants: {\
        series: {query_max_series: 4}, samples: {query_max_samples_read: 100}, \
        time: {query_max_duration: 1ms}}}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let write = |tenant: &str, name: &str, ids: std::ops::Range<i32>, times: &[i64]| {
        let samples: Vec<_> = times.iter().map(|time| (*time, 1.0)).collect();
        let all = ids.map(|id| series(&[("__name__", name), ("id", &id.to_string())], &samples));
        assert_eq!(send(&varve.write_url(), tenant, body(all.collect())).status, 204);
    };
    let hours = |hours: std::ops::Range<i64>| -> Vec<_> {
        hours.map(|hour| (START + hour * 3600) * 1000).collect()
    };
    for tenant in ["series", "samples"] {
        write(tenant, "steady", 0..3, &hours(0..48));
        write(tenant, "replaced", 0..3, &hours(0..24));
        write(tenant, "replaced", 3..6, &hours(24..48));
    }
    varve.ship();
    // Returns the status, and whether any steps came from the cache.
    let query = |tenant: &str, query: &str, last_hour: i64| {
        let [start, end] = [START, START + last_hour * 3600].map(|time| time.to_string());
        let params = [("query", query), ("start", &start), ("end", &end), ("step", "3600")];
        let response = get(&varve.url(&format!("/tenant/{tenant}/api/v1/query_range")), &params);
        let coverage = response.headers.get("x-varve-coverage");
        (response.status, coverage.is_some_and(|json| json.contains("cached_steps")))
    };
    let (evaluated, cached, refused) = ((200, false), (200, true), (422, false));
    let growing = |tenant, text, ends: [i64; 4]| ends.map(|end| query(tenant, text, end));
    // The cached and the new steps read the same three series.
    assert_eq!(
        growing("series", "sum(steady)", [20, 20, 30, 40]),
        [evaluated, cached, cached, cached]
    );
    // Each range has three series, but together they have six.
    assert_eq!(
        growing("series", "sum(replaced)", [23, 23, 40, 23]),
        [evaluated, cached, refused, cached]
    );
    // Each step reads three samples.
    assert_eq!(
        growing("samples", "sum(steady)", [20, 32, 33, 32]),
        [evaluated, cached, refused, cached]
    );
    let slow = [("query", "max_over_time(vector(time())[30d:1s])")];
    let response = get(&varve.url("/tenant/time/api/v1/query"), &slow);
    assert_eq!(response.status, 503, "{}", response.body);

    write("series", "recent", 0..5, &[SystemClock.now_ms()]);
    let federate = |selector| get(&varve.url("/tenant/series/federate"), &[("match[]", selector)]);
    assert_eq!(federate("recent{id!=\"0\"}").status, 200);
    let response = federate("recent");
    assert_eq!(response.status, 422);
    assert!(response.body.contains("the limit is 4 (query_max_series)"), "{}", response.body);
}
