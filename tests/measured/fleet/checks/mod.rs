//! Compares Varve's results with the results of each site's own Prometheus servers.

mod matrix;
mod notifications;
mod recorded;
mod samples;

use super::environment::Environment;
use super::report::Report;
use super::rules;
use super::schedule::Schedule;
use super::sites::SITES;
use matrix::Api;

/// The servers that hold the series of one site.
struct Sources {
    varve: Api,
    replicas: Vec<Api>,
}

/// Compares everything that happened during the scenario.
pub(super) fn compare(fleet: &Environment, schedule: &Schedule) -> Report {
    let mut report = Report::default();
    for exit in &fleet.nodes.unexpected_exits {
        report.section("processes").differences.push(exit.clone());
    }
    for node in fleet.nodes.unready() {
        report.section("processes").differences.push(format!("{node} is not ready"));
    }
    notifications::compare(fleet, schedule, &mut report);

    // The newest samples and results may still be in flight.
    let window = 0..schedule.length_ms - schedule.scale.minutes(2.0);
    for site in SITES {
        let api = |url| Api { url, origin_ms: fleet.origin_ms };
        let sources = Sources {
            varve: api(fleet.nodes.tenant_url(site.tenant)),
            replicas: fleet.prometheus_urls(site).into_iter().map(api).collect(),
        };
        let section = report.section(&format!("samples of {}", site.name));
        if let Err(error) = samples::compare(&sources, site, schedule.scale, &window, section) {
            section.differences.push(error);
        }
        for rule in rules::recordings(site, schedule.scale) {
            let section = report.section(&format!("results of {}", rule.name));
            if let Err(error) = recorded::compare(&sources, site, &rule, schedule, &window, section)
            {
                section.differences.push(error);
            }
        }
    }
    report
}
