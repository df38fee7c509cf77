//! Deterministic simulation of rules and late data on a whole server.
//!
//! ```text
//! seed ─▶ scenario ─▶ model senders ─▶ Varve nodes ─▶ notifications, recorded series
//!             └─────────▶ oracle ◀─────────────────────────┘
//! ```
//!
//! The nodes have the wiring of the binary and the default ruler settings. `VARVE_CASES` sets the
//! number of schedules, and `VARVE_SEED` sets the first seed. All schedules run even if some fail.
//! The output lists the seeds for each violated check, and explains the first failed schedule.

mod alertmanager;
mod faulty_querier;
mod generate;
mod machine;
mod oracle;
mod returns;
mod rule_files;
mod rule_shapes;
mod scenario;
mod schedule;
mod senders;
mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::Mutex;
use std::thread;

use varve_runtime::{LogFormat, SimScheduler, init_tracing};
use varve_tests::seed;

use self::oracle::Report;
use self::scenario::Scenario;
use self::schedule::History;
use crate::require_determinism;

/// The number of schedules from which every kind of check must have been applied.
const MIN_CASES_FOR_ALL_CHECKS: u64 = 300;
/// Seeds that have found faults in rare combinations. Every run from seed 0 includes them.
const REGRESSION_SEEDS: &[u64] = &[
    650, 1354, 1538, 1729, 1882, 2239, 2307, 2444, 2760, 3159, 3385, 3875, 4025, 5490, 6219, 6959,
    6976, 7061, 7319, 7757, 7977, 8181, 9339, 9965,
];
/// The pseudo-check for a schedule that panics or ends without a report.
const COMPLETES: &str = "completes";
/// Maximum number of seeds that are listed for one violated check.
const MAX_LISTED_SEEDS: usize = 12;

/// Entry points that other tests run in a child process.
mod subprocess {
    use super::*;

    #[test]
    #[ignore = "started by other tests"]
    fn rule_schedule() {
        run(generate::scenario, oracle::check);
    }

    #[test]
    #[ignore = "started by other tests"]
    fn return_schedule() {
        run(returns::scenario, returns::check);
    }

    /// Runs the schedule of `VARVE_SEED`, and prints its scenario, its log and its report.
    /// A schedule needs its own process because of Tokio's seeds and the working directory.
    fn run(generate: fn(u64) -> Scenario, check: fn(&Scenario, &History) -> Report) {
        #[expect(
            clippy::disallowed_methods,
            reason = "the log filter is read from the environment"
        )]
        let filter = std::env::var("VARVE_SIM_LOG").unwrap_or_else(|_| "error".to_owned());
        init_tracing(&filter, LogFormat::Text).unwrap();
        let seed = seed::seed("rule_schedule");
        let (directory, previous) =
            (tempfile::tempdir().unwrap(), std::env::current_dir().unwrap());
        std::env::set_current_dir(&directory).unwrap();
        SimScheduler::new(seed).enter();
        let scenario = generate(seed);
        eprint!("{scenario}");
        let history = schedule::run(&scenario);
        std::env::set_current_dir(previous).unwrap();
        let report = check(&scenario, &history);
        let times = history.notifications.iter().map(|one| scenario.to_time(one.received_ms));
        eprintln!("notifications: {}, checksum {}", times.len(), times.sum::<i64>());
        let kinds: Vec<_> = report.checks.iter().map(|(kind, _)| *kind).collect();
        for of_kind in kinds.chunk_by(|a, b| a == b) {
            eprintln!("checked {} {}", of_kind[0], of_kind.len());
        }
        for ((kind, subject), explanation) in &report.violations {
            eprintln!("violated {kind} by {subject}: {explanation}");
        }
    }
}

/// Runs an entry point of [`subprocess`] for `seed` in a child process, and returns its log.
fn run_schedule(entry: &str, seed: u64) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--nocapture", "--exact", &format!("rules::subprocess::{entry}")]);
    let output = command.env("VARVE_SEED", seed.to_string()).output().unwrap();
    let mut log = String::from_utf8_lossy(&output.stderr).into_owned();
    if !output.status.success() || log.contains("panicked") {
        log += &format!("\nviolated {COMPLETES} by the process: {}\n", output.status);
    }
    log
}

#[derive(Default)]
struct Summary {
    /// The number of alerts, series or senders to which each check was applied.
    checks: BTreeMap<String, u64>,
    /// The seeds that violated each check.
    violations: BTreeMap<String, BTreeSet<u64>>,
    /// The lowest failed seed and its log.
    first_failure: Option<(u64, String)>,
}

impl Summary {
    fn add(&mut self, seed: u64, log: &str) {
        for line in log.lines() {
            match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
                ["checked", kind, count] => {
                    *self.checks.entry(kind.to_owned()).or_default() +=
                        count.parse::<u64>().unwrap();
                }
                ["violated", kind, _] => {
                    self.violations.entry(kind.to_owned()).or_default().insert(seed);
                    if self.first_failure.as_ref().is_none_or(|(first, _)| seed < *first) {
                        self.first_failure = Some((seed, log.to_owned()));
                    }
                }
                _ => {}
            }
        }
    }

    fn print(&self, checks: &[&str]) {
        eprintln!("{:<28} {:>8} {:>7}  seeds", "check", "applied", "failed");
        for &kind in checks.iter().chain(&[COMPLETES]) {
            let applied = self.checks.get(kind).unwrap_or(&0);
            let seeds: Vec<_> = self.violations.get(kind).into_iter().flatten().collect();
            let listed = &seeds[..seeds.len().min(MAX_LISTED_SEEDS)];
            eprintln!("{kind:<28} {applied:>8} {:>7}  {listed:?}", seeds.len());
        }
    }
}

/// Runs `cases` schedules and the `regressions`, and asserts that none violates one of `checks`.
fn run_schedules(entry: &str, cases: u64, regressions: &[u64], checks: &[&str]) {
    if !require_determinism() {
        return;
    }
    let first = varve_testkit::seed().unwrap_or(0);
    let regressions = regressions.iter().copied().filter(|seed| first == 0 && *seed >= cases);
    let seeds = Mutex::new((first..first + cases).chain(regressions));
    let summary = Mutex::new(Summary::default());
    let next_seed = || seeds.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let log = run_schedule(entry, seed);
                    summary.lock().unwrap().add(seed, &log);
                }
            });
        }
    });
    let summary = summary.into_inner().unwrap();
    summary.print(checks);
    if let Some((seed, log)) = &summary.first_failure {
        let failed = summary.violations.values().flatten().collect::<BTreeSet<_>>().len();
        panic!("{log}\n{failed} schedules failed, first VARVE_SEED={seed}");
    }
    let unused = checks.iter().find(|kind| !summary.checks.contains_key(**kind));
    assert!(cases < MIN_CASES_FOR_ALL_CHECKS || unused.is_none(), "{unused:?} was never applied");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "tests are configured through the environment")]
fn rules_page_on_time_and_never_falsely() {
    let cases = match std::env::var("VARVE_RULE_CASES") {
        Ok(cases) => cases.parse().expect("VARVE_RULE_CASES is a number"),
        Err(_) => varve_testkit::cases(30, 10_000),
    };
    run_schedules("rule_schedule", cases, REGRESSION_SEEDS, &oracle::CHECKS);
}

#[test]
fn alerts_keep_their_state_when_a_cluster_returns() {
    run_schedules("return_schedule", varve_testkit::cases(12, 500), &[], &returns::CHECKS);
}

#[test]
fn rule_simulation_is_deterministic_for_a_seed() {
    if require_determinism() {
        assert_eq!(run_schedule("rule_schedule", 3), run_schedule("rule_schedule", 3));
    }
}
