//! Tests how an operator finds, cancels and blocks queries, and inspects all nodes from any node.

mod blocked_queries;
mod nodes;
mod queries;

use std::time::Duration;

use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;
use varve_wire::v1::QueryActivity;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The timestamp of the samples that [`write_load`] writes, in seconds since the epoch.
const TIME: i64 = 1_700_000_000;
/// Number of series that [`write_load`] writes.
const SERIES: u64 = 100;

/// Writes [`SERIES`] series named `load`.
fn write_load(varve: &Varve, tenant: &str) {
    let one =
        |id: u64| series(&[("__name__", "load"), ("id", &id.to_string())], &[(TIME * 1000, 1.0)]);
    let body = body((0..SERIES).map(one).collect());
    wait_for("the cluster accepts writes", TIMEOUT, || {
        (send(&varve.write_url(), tenant, body.clone()).status == 204).then_some(())
    });
}

/// Runs an instant query as Grafana does for the user `ann`.
fn query(varve: &Varve, tenant: &str, (dashboard, panel): (&str, &str), text: &str) -> Response {
    let request = http::client()
        .get(varve.url("/api/v1/query"))
        .query(&[("query", text), ("time", &TIME.to_string())])
        .header("X-Scope-OrgID", tenant)
        .header("X-Dashboard-Uid", dashboard)
        .header("X-Panel-Id", panel)
        .header("X-Grafana-User", "ann");
    http::send(request)
}

/// Returns the queries of the cluster. `prefix` selects a tenant.
fn activity(varve: &Varve, prefix: &str) -> QueryActivity {
    let response = http::get(&varve.url(&format!("{prefix}/api/v1/admin/queries")), &[]);
    assert_eq!(response.status, 200, "{}", response.body);
    serde_json::from_value(response.json()["data"].take()).expect("parse the queries")
}
