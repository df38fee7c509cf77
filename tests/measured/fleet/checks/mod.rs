//! Compares Varve's results with the results of each site's own Prometheus servers.

mod matrix;
mod notifications;
pub(super) mod pages;
mod recorded;
mod samples;

use std::ops::Range;

use super::environment::Environment;
use super::report::{Report, Section};
use super::schedule::{Fault, Schedule};
use super::sites::SITES;
use super::{rules, short_lived_job};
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
        for span in schedule.spans(Fault::ShortLivedJob(site)) {
            check_job_samples(&sources.varve, span, report.section("samples of short-lived jobs"));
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

/// Checks that Varve has stored samples of a short-lived job. Otherwise, the job had no effect.
fn check_job_samples(varve: &Api, span: &Range<i64>, section: &mut Section) {
    match varve.samples(short_lived_job::METRIC, span).map(|stored| matrix::count(&stored)) {
        Ok(0) => section.differences.push("the job has no samples".to_owned()),
        Ok(count) => section.compared += count,
        Err(error) => section.differences.push(error),
    }
}
