//! The zone scenario: five nodes in zones of 2, 2 and 1 nodes lose each zone and several links.
//!
//! In addition to the checks of the scenario with faults, no write of a [`Probe`] may take longer
//! than [`MAX_WRITE_PAUSE`].

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use varve_tests::report::report;

use super::environment::{Environment, Programs};
use super::options::Options;
use super::probe::Probe;
use super::report::Report;
use super::schedule::{Fault, Schedule};
use super::{incidents, run_until_clean, with_fleet};
use crate::exclusive_machine;

/// Maximum time until a write succeeds, for a sender that retries on a healthy node.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(3);
/// Time before the end of a broken link at which the status must show the link.
const STATUS_MARGIN_MS: i64 = 2_000;

#[test]
#[ignore = "long tier"]
fn zone_loss_and_broken_links_pause_writes_briefly() {
    let _guard = exclusive_machine();
    let options = Options::for_zones();
    let Some(programs) = Programs::require(&options) else { return };
    let mut random = StdRng::seed_from_u64(options.seed);
    let schedule = Schedule::with_zone_faults(options.scale, options.zones, &mut random);
    let incidents = incidents::generate(&schedule, options.slos, &mut random);
    with_fleet(&programs, &options, &schedule, incidents, run);
}

fn run(fleet: &mut Environment, schedule: &Schedule) -> Report {
    let probe = Probe::start(fleet.client_link.address(), fleet.origin_ms);
    let mut statuses = Vec::new();
    for (fault, span) in &schedule.faults {
        if matches!(fault, Fault::BrokenLink(..)) {
            fleet.follow(schedule, span.end - STATUS_MARGIN_MS);
            statuses.push((fault, fleet.nodes.status_text().unwrap_or_default()));
        }
    }
    let mut outcome = run_until_clean(fleet, schedule);

    let section = outcome.section("cluster status");
    section.compared += statuses.len();
    for (fault, status) in statuses {
        if !status.contains("relays its calls") {
            section.differences.push(format!("{fault:?} is not reported: {status}"));
        }
    }

    let history = probe.stop();
    history.check(&mut outcome);
    let longest = history.check_write_pauses(MAX_WRITE_PAUSE, &mut outcome);
    report(format!("the longest write took {longest:?}"));
    outcome
}
