//! Compares random queries with Prometheus on every block layout. The data spans the boundary of
//! two weeks, and most queries are aligned to rollups.
#![allow(clippy::print_stdout, reason = "the test prints a summary of each round")]

use varve_promql::parse::Options;
use varve_tests::differ::data::Data;
use varve_tests::differ::round::{self, Round};
use varve_tests::differ::servers::{ServerPair, Targets};

use super::{History, LAYOUTS, Layout};

/// The first day of a week in November 2023, counted from the Unix epoch.
const WEEK_START: i64 = 2811 * 7;

#[test]
fn random_queries_match_prometheus_on_every_layout() {
    compare_layouts("{}", 0);
}

#[test]
#[ignore = "long tier"]
fn sharded_random_queries_match_prometheus_on_every_layout() {
    compare_layouts("{forced_shards: 4}", LAYOUTS.len() as u64);
}

fn compare_layouts(sharding: &'static str, seed_offset: u64) {
    let mut failures = Vec::new();
    for (layout, seed) in
        LAYOUTS.iter().zip(varve_tests::seed::seed("block layouts") + seed_offset..)
    {
        let layout = Layout { sharding, ..*layout };
        let dir = tempfile::tempdir().expect("create a directory");
        let data = Data::around_midnight(seed, WEEK_START);
        let (requests, days) = (&data.requests(), WEEK_START - 2..WEEK_START + 2);
        let varve =
            layout.store(dir.path(), &History { requests, days, first_raw_day: WEEK_START });
        let Some(pair) = ServerPair::with_varve(varve, dir.path(), &data, true) else { return };
        pair.oracle().write(requests).unwrap_or_else(|e| panic!("{e}"));

        let mut targets =
            Targets::new(pair.ours(), pair.oracle(), || pair.start_perturbed_oracles());
        targets.allows_approximations = layout.raw_expiry;
        let (numbers, options) = (0..varve_testkit::cases(300, 2000), Options::all());
        let report = round::run(
            &targets,
            &data,
            &Round { seed, numbers, options, broken: false, threads: 3 },
        );
        println!("{}: {}", layout.name, report.summary());
        assert!(report.with_data * 2 > report.queries, "too few queries returned data");
        assert!(report.approximated * 2 < report.queries, "too few results were compared");
        for finding in report.findings {
            let (query, description) = (finding.smallest, finding.description);
            failures.push(format!("{}, seed {seed}: {query:?}\n{description}", layout.name));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
