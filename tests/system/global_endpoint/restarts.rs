//! Tests queries that abort their first attempt while the reads of other tenants are in flight.

use varve_tests::http;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// The duplicate series of one tenant restart the query, while the other tenant's first read still waits
/// for the bucket.
#[test]
fn abandoned_reads_do_not_block_the_next_attempt() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let duplicates = ["1", "2"].map(|n| series(&[("__name__", "m"), ("n", n)], &[(600_000, 1.0)]));
    let response = send(&varve.write_url(), "b", body(duplicates.into()));
    assert_eq!(response.status, 204, "{}", response.body);

    let join = "m * on (__tenant_id__) m";
    let queries = [join.to_owned(), format!("sum({join})"), format!("count({join}) + count(m)")];
    for (number, query) in queries.iter().cycle().take(60).enumerate() {
        let tenants = format!("b|{}-{number}", ["a", "c"][number % 2]);
        let request = http::client().get(varve.url("/api/v1/query"));
        let request = request.query(&[("query", query.as_str()), ("time", "600")]);
        let response = http::send(request.header("X-Scope-OrgID", &tenants));
        let is_rejected = response.body.contains("found duplicate series for the match group");
        assert!(is_rejected, "{query} for {tenants}: {}", response.body);
    }
}
