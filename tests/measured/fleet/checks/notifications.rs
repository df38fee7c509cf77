//! Compares the sequence and the timing of each alert's notifications.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use serde_json::{Value, json};
use varve_tests::alertmanager::Receiver;

use super::matrix::format_labels;
use crate::fleet::environment::Environment;
use crate::fleet::report::Report;
use crate::fleet::schedule::{Fault, Schedule};
use crate::fleet::sites::{SITES, Site};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Firing,
    Resolved,
}

/// A notification and its scenario time.
type Notification = (Status, i64);
/// A notification and the scenario times at which it may arrive.
type Expectation = (Status, RangeInclusive<i64>);

pub(super) fn compare(fleet: &Environment, schedule: &Schedule, report: &mut Report) {
    let delay_ms = schedule.scale.max_delay_ms();
    let mut expected: BTreeMap<String, Vec<Expectation>> = sender_alerts(schedule);
    for (labels, status, time) in received(&fleet.expected, fleet.origin_ms) {
        let window = time - delay_ms..=schedule.deadline(time, site_of(&labels));
        expected.entry(identity(&labels)).or_default().push((status, window));
    }
    let mut actual: BTreeMap<String, Vec<Notification>> = BTreeMap::new();
    for (labels, status, time) in received(&fleet.actual, fleet.origin_ms) {
        actual.entry(identity(&labels)).or_default().push((status, time));
    }

    let time = |time_ms: &i64| schedule.scale.format(*time_ms);
    for alert in expected.keys().chain(actual.keys()).collect::<BTreeSet<_>>() {
        let expected = expected.get(alert).map_or(&[][..], Vec::as_slice);
        let actual = actual.get(alert).map_or(&[][..], Vec::as_slice);
        let name = alert.split('{').next().unwrap_or_default();
        let section = report.section(&format!("notifications of {name}"));
        section.compared += expected.len();
        if !agrees(actual, expected, schedule) {
            let actual = actual.iter().map(|(status, at)| format!("{status:?} at {}", time(at)));
            let expected = expected.iter().map(|(status, window)| {
                format!("{status:?} from {} to {}", time(window.start()), time(window.end()))
            });
            let [actual, expected] =
                [actual.collect(), expected.collect()].map(|list: Vec<String>| list.join(", "));
            section.differences.push(format!("{alert}: got [{actual}], expected [{expected}]"));
        }
    }
}

/// Returns the labels, status and time of each notification. The warm-up counts as time 0.
fn received(receiver: &Receiver, origin_ms: i64) -> impl Iterator<Item = (Value, Status, i64)> {
    receiver.timed_alerts().into_iter().map(move |(time_ms, mut alert)| {
        let status = if alert["status"] == "firing" { Status::Firing } else { Status::Resolved };
        (alert["labels"].take(), status, (time_ms - origin_ms).max(0))
    })
}

pub(super) fn site_of(labels: &Value) -> Option<&'static Site> {
    SITES.into_iter().find(|site| labels["cluster"] == site.name)
}

/// Formats an alert without the labels that only Prometheus or only Varve adds.
pub(super) fn identity(labels: &Value) -> String {
    let mut ignored = vec!["alertname", "prometheus", "prometheus_replica"];
    if site_of(labels).is_some_and(|site| labels["varve_tenant"] == site.tenant) {
        ignored.push("varve_tenant");
    }
    let name = labels["alertname"].as_str().unwrap_or_default();
    format!("{name}{}", format_labels(labels, &ignored))
}

/// Returns the `SenderDown` notifications that docs/operations/senders.md specifies. Time during
/// which Varve was down may or may not count as silence.
fn sender_alerts(schedule: &Schedule) -> BTreeMap<String, Vec<Expectation>> {
    let minutes = |minutes| schedule.scale.minutes(minutes);
    let mut expected: BTreeMap<String, Vec<Expectation>> = BTreeMap::new();
    for site in SITES {
        let labels =
            json!({"alertname": "SenderDown", "cluster": site.name, "severity": "critical"});
        for cut in schedule.cuts(site) {
            let outage = schedule.outage_before(cut);
            // The last request precedes the silence by less than a minute.
            let earliest = outage.unwrap_or(cut).start + minutes(4.0);
            let due = outage.map_or(cut.start, |outage| outage.end.max(cut.start)) + minutes(5.0);
            expected.entry(identity(&labels)).or_default().extend([
                (Status::Firing, earliest..=schedule.deadline(due, None)),
                (Status::Resolved, cut.end..=schedule.deadline(cut.end, None)),
            ]);
        }
    }
    expected
}

fn agrees(actual: &[Notification], expected: &[Expectation], schedule: &Schedule) -> bool {
    let mut actual = actual.to_vec();
    for outage in schedule.spans(Fault::Outage) {
        discount_expiry(&mut actual, outage, schedule.scale.max_delay_ms());
    }
    let fits = |((status, time), (wanted, window)): (&Notification, &Expectation)| {
        status == wanted && window.contains(time)
    };
    actual.len() == expected.len() && actual.iter().zip(expected).all(fits)
}

/// Undoes the expiry of an alert in Alertmanager while all of Varve was down.
///
/// If the alert fires again within `delay_ms` after the outage, both notifications are removed.
/// Otherwise, the alert counts as resolved at the end of the outage.
fn discount_expiry(actual: &mut Vec<Notification>, outage: &Range<i64>, delay_ms: i64) {
    let is_expiry =
        |(status, time): &Notification| *status == Status::Resolved && outage.contains(time);
    let Some(expiry) = actual.iter().position(is_expiry) else { return };
    match actual.get(expiry + 1) {
        Some((Status::Firing, time)) if (outage.end..=outage.end + delay_ms).contains(time) => {
            actual.drain(expiry..=expiry + 1);
        }
        _ => actual[expiry].1 = outage.end,
    }
}

#[cfg(test)]
mod tests {
    use super::Status::{Firing, Resolved};
    use super::*;
    use crate::fleet::scale::Scale;

    /// Checks notifications around an outage from minute 10 to 19. All times are in minutes.
    fn accepts(actual: &[(Status, i64)], prometheus: &[(Status, i64)]) -> bool {
        let (scale, ms) = (Scale::REAL_TIME, |minutes: i64| minutes * 60_000);
        let faults = vec![(Fault::Outage, ms(10)..ms(19)), (Fault::HangingBucket, ms(30)..ms(40))];
        let schedule = Schedule { scale, length_ms: ms(60), faults };
        let window = |time| time - scale.max_delay_ms()..=schedule.deadline(time, None);
        let expected: Vec<_> = prometheus.iter().map(|(s, at)| (*s, window(ms(*at)))).collect();
        let actual: Vec<_> = actual.iter().map(|(status, at)| (*status, ms(*at))).collect();
        agrees(&actual, &expected, &schedule)
    }

    #[test]
    fn expiry_during_an_outage_is_accepted() {
        assert!(accepts(&[(Firing, 1), (Resolved, 14), (Firing, 20)], &[(Firing, 0)]));
        let ended = [(Firing, 0), (Resolved, 17)];
        assert!(accepts(&[(Firing, 1), (Resolved, 14)], &ended));
        assert!(accepts(&[(Firing, 1), (Resolved, 14), (Firing, 19), (Resolved, 21)], &ended));
        assert!(accepts(&[(Firing, 21)], &[(Firing, 12)]));
    }

    #[test]
    fn false_missing_repeated_and_late_notifications_are_rejected() {
        let steady = [(Firing, 0)];
        assert!(!accepts(&[(Firing, 20), (Resolved, 22)], &[]));
        assert!(!accepts(&[], &steady));
        assert!(!accepts(&[(Firing, 1), (Resolved, 14)], &steady));
        assert!(!accepts(&[(Firing, 1), (Resolved, 14), (Firing, 25)], &steady));
        assert!(!accepts(&[(Firing, 1), (Resolved, 20), (Firing, 21)], &steady));
        assert!(!accepts(&[(Firing, 1), (Resolved, 34), (Firing, 40)], &steady));
        assert!(!accepts(&[(Firing, 1), (Resolved, 14)], &[(Firing, 0), (Resolved, 28)]));
        assert!(!accepts(&[(Firing, 40)], &[(Firing, 31)]));
    }
}
