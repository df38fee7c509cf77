//! The fleet test: real Prometheus servers write to a Varve cluster that suffers faults.
//!
//! ```text
//! targets ◀─ scrape ─ Prometheus ─ link ─▶ Varve in three zones ─ link ─▶ S3 server
//!                         │                         │
//!                    Alertmanager              Alertmanager
//!                         └───────▶ checks ◀────────┘
//! ```
//!
//! Each Prometheus server evaluates the same rules as Varve on its local data, which no fault
//! affects. Varve must end up with the same samples, recorded series and notifications. Its
//! pages must arrive on time.
//!
//! | Part | Modules |
//! |---|---|
//! | The scenario | [`sites`], [`rules`], [`schedule`], [`slos`], [`incidents`], [`noisy_tenant`], [`zones`] |
//! | The programs | [`targets`], [`senders`], [`short_lived_job`], [`chart`], [`nodes`], [`environment`] |
//! | The comparison | [`checks`], [`global_endpoint`], [`probe`], [`report`] |
//!
//! docs/development/fleet-test.md describes how to run the test.

mod chart;
mod checks;
mod environment;
mod global_endpoint;
mod incidents;
mod nodes;
mod noisy_tenant;
mod options;
mod probe;
mod report;
mod rules;
mod scale;
mod schedule;
mod senders;
mod short_lived_job;
mod sites;
mod slos;
mod targets;
mod zones;

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use varve_tests::report::report;

use crate::exclusive_machine;
use environment::{Environment, Programs};
use incidents::Incident;
use options::Options;
use report::Report;
use schedule::{Fault, Schedule};

/// Interval between updates of the active faults.
const TICK: Duration = Duration::from_millis(200);

#[test]
#[ignore = "long tier"]
fn fleet_agrees_with_prometheus_through_faults() {
    let _guard = exclusive_machine();
    let options = Options::for_faults();
    let Some(programs) = Programs::require(&options) else { return };
    let mut random = StdRng::seed_from_u64(options.seed);
    let upgrades = options.previous_binary.is_some();
    let mut schedule = Schedule::generate(options.scale, options.minutes, upgrades, &mut random);
    let incidents = incidents::generate(&schedule, options.slos, &mut random);
    if upgrades {
        // After a rollback, release 0.2.0 raises `SenderDown` for a job that has ended.
        schedule.faults.retain(|(fault, _)| !matches!(fault, Fault::ShortLivedJob(_)));
    }
    if options.is_control_run {
        schedule.faults.retain(|(fault, _)| matches!(fault, Fault::Rollout(..)));
    }
    with_fleet(&programs, &options, &schedule, incidents, |fleet, schedule| {
        let mut outcome =
            global_endpoint::query_during(&options.binary, fleet, schedule, run_until_clean);
        checks::pages::compare(fleet, schedule, &mut outcome);
        let section = outcome.section("Cluster format");
        section.compared += options.zones.len();
        section.differences.extend(fleet.nodes.with_old_format());
        outcome
    });
}

/// Starts the fleet, calls `run`, and asserts that the report has no differences.
fn with_fleet(
    programs: &Programs,
    options: &Options,
    schedule: &Schedule,
    incidents: Vec<Incident>,
    run: impl FnOnce(&mut Environment, &Schedule) -> Report,
) {
    let dir = tempfile::tempdir().expect("create a directory").keep();
    report(format!("logs are in {}", dir.display()));
    let Some(mut fleet) = Environment::start(programs, options, incidents, &dir) else {
        return std::fs::remove_dir_all(&dir).expect("remove the logs");
    };
    report(format!("the scenario starts at {} ms since the epoch\n{schedule}", fleet.origin_ms));
    let outcome = run(&mut fleet, schedule);
    drop(fleet);

    outcome.save(&dir);
    assert!(outcome.is_clean(), "{outcome}\nseed {}, logs in {}", options.seed, dir.display());
    report(outcome);
    std::fs::remove_dir_all(&dir).expect("remove the logs");
}

/// Injects the faults, and compares the results until they agree or Varve is too late.
fn run_until_clean(fleet: &mut Environment, schedule: &Schedule) -> Report {
    let mut until_ms = schedule.length_ms;
    loop {
        fleet.follow(schedule, until_ms);
        let outcome = checks::compare(fleet, schedule);
        if outcome.is_clean() || until_ms >= schedule.length_ms + schedule.scale.max_delay_ms() {
            return outcome;
        }
        until_ms = fleet.elapsed_ms() + schedule.scale.minutes(1.0);
    }
}
