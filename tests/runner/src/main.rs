//! Runs the test tiers of `tests/tiers.toml`, with one process per test.
//!
//! The operating system accounts the CPU time of a test's servers to the test's process. The runner
//! can therefore report the cost of each test, and hold each tier to a budget. `tests/run.sh` builds
//! the test programs and starts the runner. See docs/development/builds.md.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the runner prints a report")]

mod config;
mod cpu_load;
mod plan;
mod process;
mod program;
mod report;
mod schedule;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use clap::builder::FalseyValueParser;

use config::Config;
use report::Report;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Runs test tiers, and prints the slowest tests, the skipped tests and the totals.
#[derive(Parser)]
struct Args {
    /// File that defines the tiers.
    #[arg(long)]
    config: PathBuf,
    /// File with the output of `cargo test --no-run --message-format=json`.
    #[arg(long)]
    artifacts: PathBuf,
    /// Directory that receives the wall time and CPU time of all tests, in one file per tier.
    #[arg(long)]
    times_dir: PathBuf,
    /// Directory for the temporary files of all tests but the exclusive ones. A file system in
    /// memory saves the CPU time and the delays of disk syncs.
    #[arg(long, env = "VARVE_TEST_TMPDIR")]
    temp_dir: Option<PathBuf>,
    /// Maximum number of concurrent tests. Most system tests wait, so this exceeds the core count.
    #[arg(long, env = "RUST_TEST_THREADS", default_value = "6")]
    jobs: std::num::NonZeroUsize,
    /// Fail if a tier uses more than twice its CPU budget.
    #[arg(long, env = "CI", value_parser = FalseyValueParser::new())]
    enforce_budgets: bool,
    /// Comma-separated names of the tiers to run.
    #[arg(required = true, num_args = 1, action = clap::ArgAction::Set, value_delimiter = ',')]
    tiers: Vec<String>,
    /// Run only the tests whose names contain one of these strings.
    filters: Vec<String>,
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the tiers and returns whether they passed.
fn run(args: &Args) -> Result<bool> {
    let config = Config::read(&args.config)?;
    let programs = program::read_artifacts(&args.artifacts)?;
    let tests = program::list_tests(&programs)?;
    let jobs = plan::jobs(&config, &tests, &args.tiers, &args.filters)?;

    let report = Report::start(jobs.len());
    let run_dir = tempfile::tempdir()?;
    schedule::run(&jobs, args.jobs.get(), |job| {
        report.add(job, process::run(job, run_dir.path(), args.temp_dir.as_deref()));
    });

    let summary = report.finish();
    summary.save_times(&args.times_dir)?;
    Ok(summary.print(args.enforce_budgets))
}
