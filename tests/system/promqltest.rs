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

use std::path::PathBuf;

use varve_tests::promqltest::check;
use varve_tests::promqltest::http::Http;
use varve_tests::promqltest::memory::Memory;
use varve_tests::promqltest::services::Services;
use varve_tests::varve::Varve;

use crate::BINARY;

/// Defines two tests for the function `$run`: one passes Varve's own scripts to it, and the other
/// passes Prometheus' scripts, which can be unavailable.
macro_rules! script_tests {
    ($run:ident) => {
        mod $run {
            use varve_tests::promqltest::{own_scripts, prometheus_scripts};

            #[test]
            fn own_scripts_pass() {
                super::$run(&own_scripts());
            }

            #[test]
            fn prometheus_scripts_pass() {
                let Some(scripts) = prometheus_scripts() else { return };
                super::$run(&scripts);
            }
        }
    };
}

script_tests!(on_in_memory_series);
fn on_in_memory_series(scripts: &[PathBuf]) {
    check(scripts, &mut Memory::new(), "memory");
}

script_tests!(on_in_memory_shards);
fn on_in_memory_shards(scripts: &[PathBuf]) {
    for shards in [1, 2, 16] {
        check(
            scripts,
            &mut Memory::sharded(shards, i64::MAX),
            &format!("{shards} shards in memory"),
        );
    }
}

script_tests!(on_in_memory_time_splits);
fn on_in_memory_time_splits(scripts: &[PathBuf]) {
    check(scripts, &mut Memory::sharded(4, 60_000), "split by minute in memory");
}

script_tests!(on_rollups);
fn on_rollups(scripts: &[PathBuf]) {
    check(scripts, &mut Memory::rolled_up(), "rollups");
}

script_tests!(on_ingester_head);
fn on_ingester_head(scripts: &[PathBuf]) {
    let mut services = Services::head();
    check(scripts, &mut services, "head");
    let (heads, blocks) = services.series_sent();
    assert!(heads > 0 && blocks == 0, "{heads} series came from heads, {blocks} from blocks");
}

script_tests!(on_shipped_blocks);
fn on_shipped_blocks(scripts: &[PathBuf]) {
    let mut services = Services::blocks();
    check(scripts, &mut services, "blocks");
    let (heads, blocks) = services.series_sent();
    assert!(heads == 0 && blocks > 0, "{heads} series came from heads, {blocks} from blocks");
}

script_tests!(through_http_api);
fn through_http_api(scripts: &[PathBuf]) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path())
        .with_documented_args("docs/development/promql-conformance.md")
        .started();
    check(scripts, &mut Http::new(&varve), "http");
}
