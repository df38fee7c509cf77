//! Tests queries that are divided into shards.

mod balance;
mod consistency;
mod equality;
mod failures;
mod limits;

use serde_json::Value;
use varve_tests::http::Response;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

/// The metric that counts the shards that a process has evaluated.
const SHARDS_TOTAL: &str = "varve_query_shards_total";
/// The timestamp of the samples that [`write_load`] writes, in seconds since the epoch.
const TIME: i64 = 1_700_000_000;

/// Writes `count` series named `load`, each with the value 1. Every fourth series has the label
/// `team="a"`.
fn write_load(varve: &Varve, count: usize) {
    let one = |id: usize| {
        let team = if id.is_multiple_of(4) { "a" } else { "b" };
        let labels = [("__name__", "load"), ("id", &*id.to_string()), ("team", team)];
        series(&labels, &[(TIME * 1000, 1.0)])
    };
    let response = send(&varve.write_url(), "anonymous", body((0..count).map(one).collect()));
    assert_eq!(response.status, 204, "{}", response.body);
}

/// Runs an instant query at [`TIME`].
fn query(varve: &Varve, text: &str, extra: &[(&str, &str)]) -> Response {
    let time = TIME.to_string();
    let params = [&[("query", text), ("time", &time)], extra].concat();
    varve_tests::http::get(&varve.url("/api/v1/query"), &params)
}

/// Returns the only value of a successful response, and the number of shards that computed it.
fn value_and_shards(response: &Response) -> (u64, u64) {
    assert_eq!(response.status, 200, "{}", response.body);
    let value = response.json()["data"]["result"][0]["value"][1].as_str().map(str::parse);
    let coverage = response.headers.get("x-varve-coverage").expect("the response has a coverage");
    let coverage: Value = serde_json::from_str(coverage).expect("parse the coverage");
    let value = value.and_then(Result::ok).unwrap_or_else(|| panic!("{}", response.body));
    (value, coverage["shards"].as_u64().unwrap_or(0))
}
