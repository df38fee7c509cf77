//! Tests the `query-cost` feature: per-tenant read limits, request parameters that lower these
//! limits, and the reporting of estimated and actual query costs.

use std::time::Duration;

use serde_json::json;
use varve_tests::client::{Client, V1};
use varve_tests::http::get;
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
