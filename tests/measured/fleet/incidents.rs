//! The scripted incidents in the monitored sites.
//!
//! Incidents begin and end during faults. Each incident has an alert of its own, and lasts until
//! Varve must have reported it. The expected notifications are therefore unambiguous.

use std::ops::Range;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::schedule::{Fault, Schedule};
use super::sites::{MAIN_TENANT, SHARDED, SITES, Site};

/// Minutes for which a sender has been silent when a job of its site fails.
const SILENCE_MINUTES: f64 = 1.5;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Half of the requests fail.
    Errors,
    /// Half of the requests are slow.
    Latency,
    UnavailableReplicas,
    FailedJob,
    /// The site's only database does not respond to scrapes.
    DatabaseDown,
}

impl Kind {
    /// Returns the maximum time that Prometheus needs to fire or resolve the alert, in minutes.
    fn detection_minutes(self) -> f64 {
        match self {
            Self::Errors => 6.0,
            Self::Latency | Self::DatabaseDown => 5.0,
            Self::UnavailableReplicas => 4.0,
            Self::FailedJob => 2.0,
        }
    }
}

/// An incident. It affects the service whose number is its position among the site's incidents.
#[derive(Clone)]
pub(super) struct Incident {
    pub(super) site: &'static Site,
    pub(super) kind: Kind,
    /// Scenario times. The extreme values mean that the incident has no beginning or no end.
    pub(super) span: Range<i64>,
}

impl Incident {
    /// Returns whether the incident is already active before the scenario starts.
    pub(super) fn is_initial(&self) -> bool {
        self.span.start == i64::MIN
    }
}

/// Returns the incidents of each site of the main tenant.
///
/// The first `slos` services have an SLO. Most faults also get two incidents. The first incident
/// ends during the fault. The second begins during the fault, and ends during a later fault if there
/// is enough time.
pub(super) fn generate(schedule: &Schedule, slos: usize, random: &mut StdRng) -> Vec<Incident> {
    let detected = |kind: Kind, time_ms| time_ms + schedule.scale.minutes(kind.detection_minutes());
    let fits = |kind, time_ms| detected(kind, time_ms) <= schedule.length_ms;
    let mut incidents = Vec::new();
    for site in SITES.into_iter().filter(|site| site.tenant == MAIN_TENANT) {
        incidents.extend((0..slos).map(|slo| budget_burn(schedule, site, slo, random)));
        let faults = schedule.faults.iter().filter(|fault| silent_sender(fault).is_none());
        let times: Vec<i64> = faults.map(|(_, span)| random.random_range(span.clone())).collect();
        let mut repeatable = [Kind::Errors, Kind::Latency, Kind::UnavailableReplicas];
        repeatable.shuffle(random);
        let mut kinds: Vec<Kind> = repeatable.into_iter().cycle().take(times.len()).collect();
        kinds[random.random_range(0..times.len() / 2)] = Kind::DatabaseDown;
        for (&time, kind) in times.iter().zip(kinds) {
            incidents.push(Incident { site, kind: Kind::FailedJob, span: i64::MIN..time });
            let kind = if fits(kind, time) { kind } else { Kind::FailedJob };
            let reported = schedule.deadline(detected(kind, time), Some(site));
            let end = times.iter().copied().find(|end| *end >= reported && fits(kind, *end));
            incidents.push(Incident { site, kind, span: time..end.unwrap_or(i64::MAX) });
        }
    }
    // The silent sender has no series of these incidents, so it must not delay their pages.
    for (site, silent_ms) in schedule.faults.iter().filter_map(silent_sender) {
        let start = silent_ms + schedule.scale.minutes(SILENCE_MINUTES);
        incidents.push(Incident { site, kind: Kind::FailedJob, span: start..i64::MAX });
    }
    incidents
}

/// Returns the errors of a service with an SLO. Three of four SLOs start to burn at a random time,
/// and burn until the end.
fn budget_burn(
    schedule: &Schedule,
    site: &'static Site,
    slo: usize,
    random: &mut StdRng,
) -> Incident {
    let kind = Kind::Errors;
    let latest = schedule.length_ms - schedule.scale.minutes(kind.detection_minutes());
    let start = if slo % 4 == 3 { i64::MAX } else { random.random_range(0..latest) };
    Incident { site, kind, span: start..i64::MAX }
}

/// Returns the site and the time at which a shard or a short-lived job stops writing, if the fault
/// has that effect.
fn silent_sender((fault, span): &(Fault, Range<i64>)) -> Option<(&'static Site, i64)> {
    match fault {
        Fault::ShardCutOff => Some((SHARDED, span.start)),
        Fault::ShortLivedJob(site) => Some((site, span.end)),
        _ => None,
    }
}
