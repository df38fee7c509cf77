//! Compares the time of each page with Prometheus. A page is the first notification of an alert.
//!
//! The limit for a page depends on two optional annotations of its rule:
//!
//! | Annotation | Content |
//! |---|---|
//! | `reads_groups` | The other groups that the rule reads through, separated by spaces |
//! | `reads_job` | The only scrape job that the rule reads |

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;

use serde_json::Value;
use varve_tests::alertmanager::Receiver;
use varve_tests::report::report;

use super::notifications::{identity, site_of};
use crate::fleet::environment::Environment;
use crate::fleet::report::Report;
use crate::fleet::scale::{FAILOVER_MS, Scale};
use crate::fleet::schedule::{Fault, Schedule};
use crate::fleet::sites::{CUT_SHARD, SHARDED, Site, shard_of};

/// Maximum delay of a page whose rule reads no other group: 150 s with default settings.
const MAX_DELAY_MINUTES: f64 = 2.5;
/// Additional delay that a scaled run accepts, because evaluations and requests do not scale.
const PROCESSING_MS: i64 = 2_000;
/// Time in which a sender delivers its backlog after it can reach Varve again.
const BACKLOG_MINUTES: f64 = 1.0;

/// A page of Prometheus.
struct Page {
    site: &'static Site,
    /// The scenario time of the notification.
    time_ms: i64,
    /// Number of other groups that the rule reads through.
    recording_groups: usize,
    /// Whether the rule may read series of [`CUT_SHARD`], if its site is sharded.
    may_read_cut_shard: bool,
}

/// Checks the delay of each page whose input was on time, and prints the distribution of all delays.
pub(in crate::fleet) fn compare(fleet: &Environment, schedule: &Schedule, outcome: &mut Report) {
    let (scale, now_ms) = (schedule.scale, fleet.elapsed_ms());
    let actual = first_notifications(&fleet.actual, fleet.origin_ms);
    let mut delays: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    let section = outcome.section("pages with input on time");
    for (name, (time_ms, alert)) in first_notifications(&fleet.expected, fleet.origin_ms) {
        // The pages of the warm-up depend on the order in which the programs start.
        if time_ms < 0 {
            continue;
        }
        let page = Page::new(time_ms, &alert);
        let delay_ms = actual.get(&name).map(|(actual_ms, _)| actual_ms - time_ms);
        let Some(limit_ms) = page.max_delay_ms(schedule) else {
            delays.entry("Late, no limit".to_owned()).or_default().extend(delay_ms);
            continue;
        };
        let kind = format!("On time, through {} other groups", page.recording_groups);
        delays.entry(kind).or_default().extend(delay_ms);
        section.compared += 1;
        if delay_ms.unwrap_or(now_ms - time_ms) > limit_ms {
            let seconds = |ms| format!("{:.0} s", scale.seconds(ms));
            section.differences.push(format!(
                "{name}: Prometheus paged at {}, got a delay of {}, expected at most {}",
                scale.format(time_ms),
                delay_ms.map_or_else(|| format!("over {}", seconds(now_ms - time_ms)), seconds),
                seconds(limit_ms),
            ));
        }
    }
    if section.compared == 0 {
        section.differences.push("no page had its input on time".to_owned());
    }
    report(format!("delay of pages, in scaled seconds\n{}", distribution(delays, scale)));
}

/// Returns the scenario time and the content of each alert's first notification.
fn first_notifications(receiver: &Receiver, origin_ms: i64) -> BTreeMap<String, (i64, Value)> {
    let mut first = BTreeMap::new();
    for (time_ms, alert) in receiver.timed_alerts() {
        if alert["status"] == "firing" {
            first.entry(identity(&alert["labels"])).or_insert((time_ms - origin_ms, alert));
        }
    }
    first
}

impl Page {
    fn new(time_ms: i64, alert: &Value) -> Self {
        let annotation = |name: &str| alert["annotations"][name].as_str();
        Self {
            site: site_of(&alert["labels"]).expect("Prometheus adds the cluster label"),
            time_ms,
            recording_groups: annotation("reads_groups").map_or(0, |all| all.split(' ').count()),
            may_read_cut_shard: annotation("reads_job").is_none_or(|j| shard_of(j) == CUT_SHARD),
        }
    }

    /// Returns the maximum delay of Varve's page, or `None` if the rule's input is late.
    fn max_delay_ms(&self, schedule: &Schedule) -> Option<i64> {
        let scale = schedule.scale;
        let mut limit_ms = scale.minutes(MAX_DELAY_MINUTES + self.recording_groups as f64);
        // Returns whether the page is due during `span`, or while Varve recovers from that span.
        let overlaps = |span: &Range<i64>, limit_ms: i64| {
            let recovered_ms = span.end + FAILOVER_MS + scale.minutes(BACKLOG_MINUTES);
            span.start <= self.time_ms + limit_ms && self.time_ms < recovered_ms
        };
        // The limit of a real-time run includes the time for failovers.
        if scale != Scale::REAL_TIME {
            limit_ms += PROCESSING_MS;
            let mut failovers = schedule.faults.iter().filter(|(fault, _)| fault.causes_failover());
            if failovers.any(|(_, span)| overlaps(span, limit_ms)) {
                limit_ms += FAILOVER_MS;
            }
        }
        let mut delays = schedule.faults.iter().filter(|(fault, _)| self.is_delayed_by(*fault));
        (!delays.any(|(_, span)| overlaps(span, limit_ms))).then_some(limit_ms)
    }

    fn is_delayed_by(&self, fault: Fault) -> bool {
        match fault {
            Fault::ShardCutOff => self.site == SHARDED && self.may_read_cut_shard,
            _ => fault == Fault::Outage || fault.cuts_off(self.site),
        }
    }
}

/// Returns a Markdown table with the quantiles of each list of delays.
fn distribution(delays: BTreeMap<String, Vec<i64>>, scale: Scale) -> String {
    let mut table = "| Input | Pages | Minimum | p50 | p90 | p99 | Maximum |\n".to_owned();
    table += "|---|---|---|---|---|---|---|";
    for (kind, mut delays) in delays.into_iter().filter(|(_, delays)| !delays.is_empty()) {
        delays.sort_unstable();
        let _ = write!(table, "\n| {kind} | {} |", delays.len());
        for percent in [0, 50, 90, 99, 100] {
            let rank = (delays.len() * percent).div_ceil(100).max(1);
            let _ = write!(table, " {:.0} |", scale.seconds(delays[rank - 1]));
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fleet::sites::HA_PAIR;

    /// Returns the limit in real milliseconds for a page of Prometheus at a scaled minute.
    fn limit(scale: Scale, minute: f64, site: &Site, annotations: Value) -> Option<i64> {
        let span = |start, end| scale.minutes(start)..scale.minutes(end);
        let faults = vec![
            (Fault::Outage, span(10.0, 19.0)),
            (Fault::ShardCutOff, span(30.0, 38.0)),
            (Fault::ShortLivedJob(HA_PAIR), span(30.0, 33.0)),
            (Fault::Crash(0), span(50.0, 51.0)),
        ];
        let schedule = Schedule { scale, length_ms: scale.minutes(60.0), faults };
        let alert = json!({"labels": {"cluster": site.name}, "annotations": annotations});
        Page::new(scale.minutes(minute), &alert).max_delay_ms(&schedule)
    }

    #[test]
    fn limit_depends_on_recording_groups_and_scale() {
        let real = Scale::REAL_TIME;
        assert_eq!(limit(real, 50.0, HA_PAIR, json!({})), Some(150_000));
        assert_eq!(limit(real, 1.0, HA_PAIR, json!({"reads_groups": "a b"})), Some(270_000));
        assert_eq!(limit(Scale::TENTH, 1.0, HA_PAIR, json!({})), Some(17_000));
        assert_eq!(limit(Scale::TENTH, 50.0, HA_PAIR, json!({})), Some(37_000));
    }

    #[test]
    fn only_pages_with_late_input_have_no_limit() {
        let has_limit = |minute, site, job: &str| {
            limit(Scale::REAL_TIME, minute, site, json!({"reads_job": job})).is_some()
        };
        let around_outage = [7.0, 8.0, 20.0, 21.0].map(|m| has_limit(m, HA_PAIR, "gateway"));
        assert_eq!(around_outage, [true, false, false, true]);
        assert!(has_limit(35.0, HA_PAIR, "gateway"));
        assert!(has_limit(35.0, SHARDED, "kube-state-metrics"));
        assert!(!has_limit(35.0, SHARDED, "gateway"));
    }
}
