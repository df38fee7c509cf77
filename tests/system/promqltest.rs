//! Runs Prometheus' PromQL test scripts, and Varve's own, against five backends:
//!
//! - in-memory series, also divided into shards,
//! - downsampled data (rollups), for the queries that can use it,
//! - an ingester's head,
//! - blocks in a bucket, and
//! - the running binary, over HTTP.
//!
//! Every evaluation must return the result that its script expects. As in Prometheus' test runner,
//! instant queries are also repeated with `@` modifiers and as range queries.
//!
//! Prometheus' scripts come from its Go module (`varve_testkit::conformance`). The binary is
//! started with the command in docs/development/promql-conformance.md.

use varve_tests::promqltest::check;
use varve_tests::promqltest::http::Http;
use varve_tests::promqltest::memory::Memory;
use varve_tests::promqltest::services::Services;
use varve_tests::varve::Varve;

use crate::BINARY;

#[test]
fn promql_scripts_pass_on_in_memory_series() {
    check(&mut Memory::new(), "memory");
}

#[test]
fn promql_scripts_pass_on_in_memory_shards() {
    for shards in [1, 2, 16] {
        check(&mut Memory::sharded(shards, i64::MAX), &format!("{shards} shards in memory"));
    }
}

#[test]
fn promql_scripts_pass_on_in_memory_time_splits() {
    check(&mut Memory::sharded(4, 60_000), "split by minute in memory");
}

#[test]
fn promql_scripts_pass_on_rollups() {
    check(&mut Memory::rolled_up(), "rollups");
}

#[test]
fn promql_scripts_pass_on_ingester_head() {
    let mut services = Services::head();
    check(&mut services, "head");
    let (heads, blocks) = services.series_sent();
    assert!(heads > 0 && blocks == 0, "{heads} series came from heads, {blocks} from blocks");
}

#[test]
fn promql_scripts_pass_on_shipped_blocks() {
    let mut services = Services::blocks();
    check(&mut services, "blocks");
    let (heads, blocks) = services.series_sent();
    assert!(heads == 0 && blocks > 0, "{heads} series came from heads, {blocks} from blocks");
}

#[test]
fn promql_scripts_pass_through_http_api() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path())
        .with_documented_args("docs/development/promql-conformance.md")
        .started();
    check(&mut Http::new(&varve), "http");
}
