//! Checks the built-in alerts `SenderDown` and `SenderBehind`.

use super::alerts::may_have_expired;
use super::notifications::{State, Timeline};
use super::{DETECTION_DELAY, MAX_SENDER_WAIT, QUERY_OFFSET, Report, SENDER_DOWN_AFTER, delays};
use crate::rules::rule_files::{Condition, Model};
use crate::rules::scenario::{Cause, FaultKind, NEVER, Part, STEP, Scenario, Span, overlap};
use crate::rules::schedule::History;

/// Maximum time from the end of its cause until a sender alert has resolved.
const RESOLVE_DELAY: i64 = 90;

/// The periods in which an alert must fire, and in which it may fire.
#[derive(Debug, Default)]
struct Expectation {
    must: Vec<Span>,
    may: Vec<Span>,
}

pub(super) fn check(scenario: &Scenario, history: &History, report: &mut Report) {
    // The last value of the `cluster` label has at most a short-lived job.
    for cluster in 0..=scenario.clusters.len() {
        let label = format!("c{cluster}");
        let alerts = [
            ("SenderDown", "sender_down_fires", "sender_down_is_silent"),
            ("SenderBehind", "sender_behind_fires", "sender_behind_is_silent"),
        ];
        let expectations = match cluster < scenario.clusters.len() {
            true => [down(scenario, history, cluster), behind(scenario, history, cluster)],
            false if scenario.jobs.iter().any(|job| job.cluster == cluster) => Default::default(),
            false => continue,
        };
        for ((name, fires, is_silent), expected) in alerts.into_iter().zip(expectations) {
            let timeline = Timeline::new(scenario, history, |labels| {
                (labels.get("alertname"), labels.get("cluster")) == (name, &label)
            });
            for now in (0..scenario.duration).step_by(STEP as usize) {
                let (state, contains) = (timeline.state(now), |span: &Span| span.contains(&now));
                let why = || {
                    let notifications = timeline.describe();
                    format!("{state:?} at {now}; notifications: {notifications}; {expected:?}")
                };
                if expected.must.iter().any(contains) && !may_have_expired(scenario, now) {
                    report.check(fires, &label, state == State::Firing, why);
                } else if !expected.may.iter().any(contains) {
                    report.check(is_silent, &label, state != State::Firing, why);
                }
            }
        }
    }
}

/// Returns the periods in which the sender monitor may not make progress.
fn interruptions(scenario: &Scenario, history: &History) -> Vec<Span> {
    let mut periods = delays::outages(scenario, history);
    periods.extend(scenario.faults.iter().filter_map(|fault| match fault.kind {
        FaultKind::RulerDown { .. } => Some(fault.span.start..fault.span.end + DETECTION_DELAY),
        _ => None,
    }));
    periods
}

/// Returns the time by which `duration` has certainly passed since `start` without an interruption.
fn after(interruptions: &[Span], mut start: i64, duration: i64) -> i64 {
    while let Some(one) = interruptions.iter().find(|one| overlap(one, &(start..start + duration)))
    {
        start = one.end;
    }
    start + duration
}

fn down(scenario: &Scenario, history: &History, own: usize) -> Expectation {
    let (servers, interruptions) = (&scenario.clusters[own], interruptions(scenario, history));
    let mut expected = Expectation::default();
    if servers.interval >= SENDER_DOWN_AFTER {
        // The interval is unknown until the second scrape.
        expected.may.push(0..servers.known_from());
    }
    for (fault, caught_up_at) in scenario.faults.iter().zip(&history.caught_up_at) {
        let Span { start, end } = fault.span;
        let earliest =
            start + (SENDER_DOWN_AFTER - servers.interval).max(0) - servers.lag.max(0) - STEP;
        match fault.kind {
            FaultKind::Cut { cluster, part: Part::Cluster | Part::Shard(_), removed_at }
                if cluster == own =>
            {
                let silence = SENDER_DOWN_AFTER.max(servers.interval + QUERY_OFFSET);
                let delay = silence + (-servers.lag).max(0) + DETECTION_DELAY + STEP;
                expected.must.push(after(&interruptions, start, delay)..end.min(removed_at));
                // A server that has not reconnected since an outage has been silent for longer.
                let silent_since = scenario.faults.iter().filter_map(|other| match other.kind {
                    FaultKind::Outage { max_backoff, .. } => Some(other.span.end)
                        .filter(|end| (other.span.start..=end + max_backoff).contains(&start)),
                    _ => None,
                });
                let earliest = silent_since.fold(earliest, i64::min);
                let recovered_at = (caught_up_at + servers.interval).min(removed_at);
                expected.may.push(earliest..after(&interruptions, recovered_at, RESOLVE_DELAY));
            }
            // Varve cannot distinguish a failed network from the failure of all senders.
            FaultKind::Outage { cause: Cause::Network, .. } => {
                expected.may.push(earliest..caught_up_at + servers.interval + RESOLVE_DELAY);
            }
            _ => {}
        }
    }
    expected
}

fn behind(scenario: &Scenario, history: &History, own: usize) -> Expectation {
    let (servers, mut expected) = (&scenario.clusters[own], Expectation::default());
    if servers.lags() {
        expected.may.push(0..NEVER);
    }
    let has_rules = scenario.rules.iter().any(|rule| {
        let is_own = |model: Model| rule.for_each || model.cluster == Some(own);
        rule.deleted_at == NEVER
            && rule.model.is_some_and(|model| is_own(model) && model.condition != Condition::Absent)
    });
    if servers.lag > SENDER_DOWN_AFTER + QUERY_OFFSET && servers.interval <= 60 && has_rules {
        let faults = scenario.faults.iter().filter(|fault| match fault.kind {
            FaultKind::Cut { cluster, .. }
            | FaultKind::Churn { cluster, .. }
            | FaultKind::ScaleDown { cluster } => cluster == own,
            FaultKind::Outage { .. } | FaultKind::RulerDown { .. } => true,
        });
        let ends = faults.map(|fault| fault.span.start);
        let start = servers.known_from() + SENDER_DOWN_AFTER + QUERY_OFFSET + DETECTION_DELAY;
        expected.must.push(start..ends.min().unwrap_or(NEVER));
    }
    for (fault, caught_up_at) in scenario.faults.iter().zip(&history.caught_up_at) {
        let is_affected = match fault.kind {
            FaultKind::Cut { cluster, .. } | FaultKind::Churn { cluster, .. } => cluster == own,
            FaultKind::Outage { .. } => true,
            FaultKind::ScaleDown { .. } | FaultKind::RulerDown { .. } => false,
        };
        if is_affected {
            expected.may.push(fault.span.start..caught_up_at + MAX_SENDER_WAIT);
        }
    }
    expected
}
