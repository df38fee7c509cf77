//! Compares Varve with Prometheus 3.17 on 10,000 random queries over random data, covering all of
//! PromQL. Values, errors, error types, and annotations with their positions must match. The
//! differential tester is in tests/src/differ.
#![allow(clippy::print_stdout, reason = "the test prints a summary of each round")]

use varve_promql::parse::Options;
use varve_tests::differ::data::Data;
use varve_tests::differ::round::{self, Report, Round};
use varve_tests::differ::servers::{ServerPair, Targets};

use crate::BINARY;

/// The first seed, unless `VARVE_SEED` overrides it.
///
/// The seed is fixed because new random queries occasionally find an existing bug, which should not
/// fail the CI run of an unrelated change. Use `varve-differ` to explore other seeds.
const SEED: u64 = 8400;

/// The location of the samples that a round queries.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Storage {
    Heads,
    Blocks,
}

/// Runs one round of queries over the data for `seed`. Returns `None` if the oracle is not
/// installed.
fn round(seed: u64, storage: Storage, features: bool, queries: u64) -> Option<Report> {
    let dir = tempfile::tempdir().expect("create a directory");
    let data = Data::new(seed);
    let pair = ServerPair::start(BINARY, dir.path(), &data, features)?;
    let requests = data.requests();
    for server in [pair.ours(), pair.oracle()] {
        server.write(&requests).unwrap_or_else(|e| panic!("{e}"));
    }
    if storage == Storage::Blocks {
        pair.ship();
    }
    let options = if features { Options::all() } else { Options::default() };
    let targets = Targets::new(pair.ours(), pair.oracle(), || pair.start_perturbed_oracles());
    let numbers = 0..queries;
    let report =
        round::run(&targets, &data, &Round { seed, numbers, options, broken: false, threads: 3 });
    println!("seed {seed}, {storage:?}, features {features}: {}", report.summary());
    Some(report)
}

#[test]
fn random_queries_match_prometheus() {
    let first = varve_testkit::seed().unwrap_or(SEED);
    let mut total = Report::default();
    for (i, (storage, features, queries)) in [
        (Storage::Heads, true, 2000),
        (Storage::Blocks, true, 2000),
        (Storage::Heads, true, 2000),
        (Storage::Blocks, true, 2000),
        (Storage::Heads, false, 1000),
        (Storage::Blocks, false, 1000),
    ]
    .into_iter()
    .enumerate()
    {
        let Some(report) = round(first + i as u64, storage, features, queries) else { return };
        total.merge(report);
    }
    println!("{}", total.summary());
    let findings: Vec<String> = total.findings.iter().map(ToString::to_string).collect();
    assert!(findings.is_empty(), "{}\n{}", total.summary(), findings.join("\n\n"));
    assert!(total.queries >= 10_000, "{} queries", total.queries);
    assert!(
        total.with_data * 100 >= total.queries * 60,
        "too few queries returned data: {}",
        total.summary()
    );
    assert_eq!(
        total.coverage.uncovered(1),
        Vec::<String>::new(),
        "PromQL features that never returned data"
    );
}
