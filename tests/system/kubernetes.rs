//! Tests the dashboards and rules of a Kubernetes cluster. Debian's Prometheus scrapes a simulated
//! cluster (tests/src/kubernetes), a real node_exporter and itself every second. It evaluates the
//! rules in tests/kubernetes/rules.yml and writes to Varve and the oracle.
//!
//! Both must return the same results for the expressions in tests/kubernetes/queries.promql, as
//! instant and range queries, before and after shipping.

use std::path::{Path, PathBuf};
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::compare::{count_samples, query_and_compare};
use varve_tests::kubernetes::Cluster;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::report::report;
use varve_tests::scrape::{Scraper, ScraperOptions};
use varve_tests::varve::Varve;

use crate::BINARY;

const SCRAPE_DURATION: Duration = Duration::from_secs(65);
/// The minimum number of expressions in `queries.promql`. At least `MIN_WITH_DATA` of them must
/// return data.
const MIN_EXPRESSIONS: usize = 150;
const MIN_WITH_DATA: usize = 130;

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/kubernetes").join(name)
}

/// Returns the expressions, which are separated by blank lines. Lines that start with `#` are
/// skipped.
fn expressions() -> Vec<String> {
    let text = std::fs::read_to_string(file("queries.promql")).expect("read the expressions");
    let lines = |paragraph: &str| {
        let lines: Vec<&str> = paragraph.lines().filter(|l| !l.starts_with('#')).collect();
        lines.join("\n")
    };
    text.split("\n\n").map(lines).filter(|e| !e.trim().is_empty()).collect()
}

fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

/// Runs each expression as an instant and a range query, and panics with a list of all differences
/// from the oracle. Returns the number of instant queries that returned data.
fn assert_matches_oracle(
    step: &str,
    varve: &Varve,
    oracle: &Oracle,
    start_ms: i64,
    end_ms: i64,
) -> usize {
    let (start, end) = (seconds(start_ms + 20_000), seconds(end_ms));
    let (mut mismatches, mut with_data) = (Vec::new(), 0);
    for query in expressions() {
        let instant = [("query", query.as_str()), ("time", &end)];
        let range = [("query", query.as_str()), ("start", &start), ("end", &end), ("step", "7")];
        let mut compare = |path: &str, params: &[(&str, &str)]| {
            let result = query_and_compare(&varve.url(""), oracle.url(), path, params);
            result.map_or_else(
                |e| {
                    mismatches.push(format!("{path} {query}: {e}"));
                    0
                },
                |data| count_samples(&data),
            )
        };
        let found = compare("/api/v1/query", &instant);
        compare("/api/v1/query_range", &range);
        with_data += usize::from(found > 0);
        if found == 0 {
            report(format!("{step}: no data: {query}"));
        }
    }
    assert!(
        mismatches.is_empty(),
        "{step}: {} results differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    with_data
}

#[test]
#[ignore = "long tier"]
fn kubernetes_dashboards_and_rules_match_prometheus() {
    let all = expressions().len();
    assert!(all >= MIN_EXPRESSIONS, "only {all} expressions");
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(oracle) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let varve = Varve::new(BINARY, "varve", dir.path())
        .config("ingester: {shipped_retention: 0, seal_interval: 1s}\n")
        .started();
    let cluster = Cluster::start();
    let targets = [oracle.write_url(), varve.write_url()];
    let start_ms = SystemClock.now_ms();
    let (jobs, rules) = (cluster.scrape_jobs(), file("rules.yml"));
    let rules = rules.canonicalize().expect("find the rule file");
    let options = ScraperOptions { jobs: &jobs, rules: Some(&rules), ..Default::default() };
    let scraper = Scraper::start_with(dir.path(), &targets, &options);
    let Some(mut scraper) = scraper else { return };
    std::thread::sleep(SCRAPE_DURATION);
    scraper.assert_running();
    let end_ms = SystemClock.now_ms() - 2_000;
    scraper.stop();

    let with_data = assert_matches_oracle("recent data", &varve, &oracle, start_ms, end_ms);
    assert!(!varve.ship().is_empty(), "nothing was shipped");
    assert_eq!(assert_matches_oracle("shipped", &varve, &oracle, start_ms, end_ms), with_data);
    report(format!("{with_data} of {all} expressions have data"));
    assert!(with_data >= MIN_WITH_DATA, "only {with_data} of {all} expressions have data");
}
