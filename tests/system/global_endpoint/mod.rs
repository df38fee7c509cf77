//! Tests that a query over several clusters or tenants equals the same query on one Prometheus
//! server that holds all data.
//!
//! Every cluster has forced shards. Its results cache is warmed first, and samples are then deleted
//! and written late, so that a stale cache entry causes a difference.

mod layout;
mod random_queries;
mod restarts;
mod scripts;
mod thanos_history;

use varve_tests::differ::query::Query;
use varve_tests::differ::round::Report;
use varve_tests::differ::servers::{Server, tenant_client};

/// Runs the range queries among `queries`, so that the results cache stores their steps.
fn warm_cache(endpoint: &Server, tenant: &str, queries: impl Iterator<Item = Query>) {
    let client = tenant_client(tenant);
    for query in queries.filter(|query| query.step > 0) {
        let (path, params) = query.request();
        let params: Vec<(&str, &str)> = params.iter().map(|(k, v)| (*k, v.as_str())).collect();
        client.post_form(&format!("{}{path}", endpoint.url), &params);
    }
}

/// The minimum percentages of queries that make a comparison meaningful.
struct MinShares {
    with_data: u64,
    cached: u64,
    sharded: u64,
}

impl MinShares {
    fn assert_reached(&self, report: &Report) {
        for (kind, count, percent) in [
            ("returned data", report.with_data, self.with_data),
            ("used the results cache", report.cached, self.cached),
            ("were sharded", report.sharded, self.sharded),
        ] {
            assert!(
                count * 100 >= report.queries * percent,
                "fewer than {percent}% of the queries {kind}: {}",
                report.summary()
            );
        }
    }
}
