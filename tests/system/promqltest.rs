//! Runs Prometheus' PromQL test scripts, and Varve's own, against five backends:
//!
//! - in-memory series,
//! - rollups, for the queries that can use them,
//! - a head,
//! - shipped blocks, and
//! - the running binary, over HTTP.
//!
//! Every evaluation must return the result that its script expects, in each variation that
//! Prometheus' test runner tries.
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
fn scripts_pass_over_memory() {
    check(&mut Memory::new(), "memory");
}

#[test]
fn scripts_pass_over_rollups() {
    check(&mut Memory::rolled_up(), "rollups");
}

#[test]
fn scripts_pass_over_head() {
    let mut services = Services::head();
    check(&mut services, "head");
    let (heads, blocks) = services.series_sent();
    assert!(heads > 0 && blocks == 0, "{heads} series came from heads, {blocks} from blocks");
}

#[test]
fn scripts_pass_over_shipped_blocks() {
    let mut services = Services::blocks();
    check(&mut services, "blocks");
    let (heads, blocks) = services.series_sent();
    assert!(heads == 0 && blocks > 0, "{heads} series came from heads, {blocks} from blocks");
}

#[test]
fn scripts_pass_over_http() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path())
        .with_documented_args("docs/development/promql-conformance.md")
        .started();
    check(&mut Http::new(&varve), "http");
}
