//! Writes and counts the samples of several small tenants, for tests of cluster operations.

use std::time::Duration;

use varve_tests::client::Client;
use varve_tests::http::Response;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

pub(crate) const T0: i64 = 1_700_000_000_000;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const SERIES: usize = 100;
/// Number of tenants. Each tenant has its own partitions, so the data is spread over all nodes.
pub(crate) const TENANTS: usize = 8;

pub(crate) fn tenants() -> impl Iterator<Item = String> {
    (0..TENANTS).map(|tenant| format!("tenant-{tenant}"))
}

/// Sends one request with a sample at `second` for every series of `tenant`.
pub(crate) fn try_write(varve: &Varve, tenant: &str, second: i64) -> Response {
    let all = (0..SERIES).map(|id| {
        let labels = [("__name__", "nodes"), ("id", &*id.to_string())];
        series(&labels, &[(T0 + second * 1000, id as f64)])
    });
    let response = send(&varve.write_url(), tenant, body(all.collect()));
    assert!([204, 503].contains(&response.status), "{} {}", response.status, response.body);
    response
}

/// Writes one sample at `second` to every series of every tenant, retrying until it is accepted.
pub(crate) fn write(varve: &Varve, second: i64) {
    for tenant in tenants() {
        wait_for("the write is accepted", TIMEOUT, || {
            (try_write(varve, &tenant, second).status == 204).then_some(())
        });
    }
}

/// Returns whether a request that allows a partial result has read all partitions and blocks.
pub(crate) fn has_read_all_sources(response: &Response) -> bool {
    response.status == 200 && response.coverage()["unreadable"] != true
}

/// Returns the number of samples of a tenant, or `None` if a source is unavailable.
pub(crate) fn count(varve: &Varve, tenant: &str) -> Option<usize> {
    let time = (T0 / 1000 + 600).to_string();
    let params = [
        ("query", "sum(count_over_time(nodes[1h]))"),
        ("time", &*time),
        ("partial_response", "true"),
    ];
    let response = Client::new(tenant, TIMEOUT).get(&varve.url("/api/v1/query"), &params);
    assert!([200, 503].contains(&response.status), "{} {}", response.status, response.body);
    let value = &response.json()["data"]["result"][0]["value"][1];
    has_read_all_sources(&response)
        .then(|| value.as_str().and_then(|n| n.parse().ok()).unwrap_or(0))
}

/// Waits until queries succeed, and asserts that every series has `expected` samples.
pub(crate) fn assert_sample_count(varve: &Varve, expected: usize) {
    for tenant in tenants() {
        let found = wait_for("the query succeeds", TIMEOUT, || count(varve, &tenant));
        assert_eq!(found, expected * SERIES, "{tenant}");
    }
}
