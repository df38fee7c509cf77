//! Tests traces, CPU profiles and the memory breakdown.

mod collector;
mod profiles;
mod traces;

use varve_tests::http::{self, Response};
use varve_tests::remote_write::{body, series};
use varve_tests::varve::Varve;

/// The timestamp of the samples that [`write_load`] writes, in seconds since the epoch.
const TIME: i64 = 1_700_000_000;
/// The number of series that [`write_load`] writes.
const SERIES: usize = 400;

/// Writes series named `load` with the value 1, in a request with the given `traceparent`.
fn write_load(varve: &Varve, traceparent: &str) -> Response {
    let one = |id: usize| {
        series(&[("__name__", "load"), ("id", &*id.to_string())], &[(TIME * 1000, 1.0)])
    };
    let request = http::client()
        .post(varve.write_url())
        .header("Content-Type", "application/x-protobuf")
        .header("Content-Encoding", "snappy")
        .header("traceparent", traceparent);
    let response = http::send(request.body(body((0..SERIES).map(one).collect())));
    assert_eq!(response.status, 204, "{}", response.body);
    response
}

/// Runs an instant query at [`TIME`].
fn query(varve: &Varve, text: &str) -> Response {
    http::get(&varve.url("/api/v1/query"), &[("query", text), ("time", &TIME.to_string())])
}
