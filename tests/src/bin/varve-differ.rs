//! Command-line interface to the differential fuzzer.
//!
//! `varve-differ` starts Varve and the oracle itself, or compares two running servers that serve
//! the Prometheus API and accept remote write 2.0. See `--help` for all flags.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;
use varve_promql::parse::Options;
use varve_tests::differ::data::Data;
use varve_tests::differ::round::{self, Report, Round};
use varve_tests::differ::servers::{Server, ServerPair, Targets};

/// Runs random PromQL queries against two servers and prints the differences between their results.
#[derive(Debug, Parser)]
#[command(name = "varve-differ", version, max_term_width = 100)]
struct Flags {
    /// First seed. A seed determines the data and the queries.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of consecutive seeds to run.
    #[arg(long, default_value_t = 1)]
    rounds: u64,
    /// Number of queries per seed.
    #[arg(long, default_value_t = 1000)]
    queries: u64,
    /// Run only the query with this number.
    #[arg(long)]
    query: Option<u64>,
    /// Insert mistakes into the queries, so that most of them fail to parse.
    #[arg(long)]
    broken: bool,
    /// Use only stable PromQL features.
    #[arg(long)]
    stable: bool,
    /// Ship the data to blocks before querying. By default, only rounds with odd seeds do this.
    #[arg(long)]
    shipped: bool,
    /// Number of concurrent queries.
    #[arg(long, default_value_t = 3)]
    threads: usize,
    /// Path of the varve binary to start if no server URLs are given.
    #[arg(long, default_value = "target/release/varve")]
    binary: String,
    /// Base URL of a running server to test. Use --stable unless it has the experimental PromQL
    /// features enabled.
    #[arg(long, requires = "oracle")]
    ours: Option<String>,
    /// Base URL of a running server that provides the expected results.
    #[arg(long, requires = "ours")]
    oracle: Option<String>,
    /// Remote write path of the oracle. The server in tests/oracle accepts more kinds of data on
    /// /append.
    #[arg(long, default_value = "/api/v1/write")]
    oracle_write: String,
    /// Skip writing, because both servers already have the seed's data.
    #[arg(long)]
    written: bool,
}

impl Flags {
    fn options(&self) -> Options {
        if self.stable { Options::default() } else { Options::all() }
    }

    fn run_queries(&self, targets: &Targets<'_>, data: &Data, seed: u64) -> Report {
        let numbers = self.query.map_or(0..self.queries, |n| n..n + 1);
        let (options, broken, threads) = (self.options(), self.broken, self.threads);
        round::run(targets, data, &Round { seed, numbers, options, broken, threads })
    }

    /// Runs the round for one seed, against the given URLs or against newly started processes.
    fn round(&self, seed: u64) -> Result<Report, String> {
        let data = Data::new(seed);
        if let (Some(ours), Some(oracle)) = (&self.ours, &self.oracle) {
            let ours = Server { url: ours.clone(), write_path: "/api/v1/write".to_owned() };
            let oracle = Server { url: oracle.clone(), write_path: self.oracle_write.clone() };
            if !self.written {
                ours.write(&data.requests())?;
                oracle.write(&data.requests())?;
            }
            return Ok(self.run_queries(&Targets::new(ours, oracle, Vec::new), &data, seed));
        }
        let dir = tempfile::tempdir()
            .map_err(|e| format!("failed to create a temporary directory: {e}"))?;
        let pair = ServerPair::start(&self.binary, dir.path(), &data, !self.stable)
            .ok_or("failed to build the oracle: Go is not installed")?;
        pair.ours().write(&data.requests())?;
        pair.oracle().write(&data.requests())?;
        if self.shipped || seed % 2 == 1 {
            pair.ship();
        }
        let targets = Targets::new(pair.ours(), pair.oracle(), || pair.start_perturbed_oracles());
        Ok(self.run_queries(&targets, &data, seed))
    }
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let mut out = io::stdout();
    let mut total = Report::default();
    for seed in flags.seed..flags.seed + flags.rounds {
        match flags.round(seed) {
            Ok(report) => {
                let _ = writeln!(out, "seed {seed}: {}", report.summary());
                for finding in &report.findings {
                    let _ = writeln!(out, "\n{finding}");
                }
                let _ = out.flush();
                total.merge(report);
            }
            Err(e) => {
                let _ = writeln!(io::stderr(), "seed {seed}: {e}");
                return ExitCode::FAILURE;
            }
        }
    }
    let _ = writeln!(out, "\n{}", total.summary());
    let _ = writeln!(out, "features that never returned data: {:?}", total.coverage.uncovered(1));
    for (name, count) in total.coverage.least_covered(12) {
        let _ = writeln!(
            out,
            "  {name}: {} of {} queries returned data",
            count.with_data, count.queries
        );
    }
    if total.findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
