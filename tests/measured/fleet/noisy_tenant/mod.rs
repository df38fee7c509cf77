//! The noisy tenant scenario: one tenant overloads nodes with little memory and CPU time, and a
//! node crashes during the overload.
//!
//! The sites are the quiet tenants, and must pass the same checks as in the scenario with faults.
//! [`overload`] sends the [`requests`] of the noisy tenant, and a [`Probe`] measures the latency of a
//! quiet tenant.

pub(super) mod overload;
mod requests;

use rand::SeedableRng;
use rand::rngs::StdRng;
use varve_tests::report::report;

use super::environment::{Environment, Programs};
use super::options::Options;
use super::probe::Probe;
use super::report::Report;
use super::scale::FAILOVER_MS;
use super::schedule::{Fault, Schedule};
use super::{incidents, run_until_clean, with_fleet};
use crate::exclusive_machine;

/// Maximum time from the start of the overload until the status reports the noisy tenant.
const STATUS_DEADLINE_MS: i64 = 60_000;
const STATUS_POLL_INTERVAL_MS: i64 = 2_000;
/// Minimum number of alerts that Alertmanager must receive. The quiet tenants send a few hundred.
const MIN_OVERLOAD_ALERTS: u64 = 2000;

#[test]
#[ignore = "long tier"]
fn noisy_tenant_does_not_affect_quiet_tenants() {
    let _guard = exclusive_machine();
    let options = Options::for_overload();
    let Some(programs) = Programs::require(&options) else { return };
    let mut random = StdRng::seed_from_u64(options.seed);
    let schedule = Schedule::with_overload(options.scale, options.minutes, &mut random);
    let incidents = incidents::generate(&schedule, options.slos, &mut random);
    with_fleet(&programs, &options, &schedule, incidents, run);
}

fn run(fleet: &mut Environment, schedule: &Schedule) -> Report {
    let overload =
        schedule.spans(Fault::Overload).next().expect("the schedule has an overload").clone();
    let probe = Probe::start(fleet.client_link.address(), fleet.origin_ms);
    fleet.follow(schedule, overload.start);
    let status_ms = wait_for_cause(fleet, schedule, overload.end).map(|time| time - overload.start);
    fleet.follow(schedule, overload.end);
    let alerts = fleet.alertmanager.received_alerts();
    let mut outcome = run_until_clean(fleet, schedule);

    let section = outcome.section("cluster status");
    section.compared += 1;
    match status_ms {
        Some(ms) if ms <= STATUS_DEADLINE_MS => report(format!("status: reported after {ms} ms")),
        Some(ms) => section.differences.push(format!("the cause was reported after {ms} ms")),
        None => section.differences.push("the cause was not reported".to_owned()),
    }

    // These checks fail if Varve passed only because the overload had no effect.
    let section = outcome.section("overload");
    fleet.overload.check(section);
    report(format!("Alertmanager received {alerts} alerts"));
    if alerts < MIN_OVERLOAD_ALERTS {
        section.differences.push(format!("only {alerts} alerts reached Alertmanager"));
    }

    // The time before the overload has no failover either.
    let crashes = schedule.faults.iter().filter(|(fault, _)| matches!(fault, Fault::Crash(_)));
    let failovers: Vec<_> = crashes.map(|(_, span)| span.start..span.start + FAILOVER_MS).collect();
    let history = probe.stop();
    history.check(&mut outcome);
    report(history.latencies(&overload, &failovers));
    report(fleet.nodes.usage());
    outcome
}

/// Follows the schedule until `varve cluster status` reports that the noisy tenant uses too much
/// memory, or until `end_ms`. Returns the scenario time of the report.
fn wait_for_cause(fleet: &mut Environment, schedule: &Schedule, end_ms: i64) -> Option<i64> {
    while fleet.elapsed_ms() < end_ms {
        fleet.follow(schedule, fleet.elapsed_ms() + STATUS_POLL_INTERVAL_MS);
        let status = fleet.nodes.status_text().unwrap_or_default();
        let mut problems = status.split("\n! ").skip(1);
        if let Some(cause) = problems.find(|p| p.contains("memory") && p.contains(overload::TENANT))
        {
            report(format!("status: {cause}"));
            return Some(fleet.elapsed_ms());
        }
    }
    None
}
