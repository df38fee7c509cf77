//! Schedules in which a whole cluster returns, with or without its backlog.
//!
//! The oracle needs the complete data, which a cluster that was down never delivers. All conditions are
//! constant in these schedules instead, so no alert may resolve, and no `absent` alert may fire.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::generate::{self, pick};
use super::oracle::Report;
use super::rule_files::Rule;
use super::scenario::{Fault, FaultKind, Incident, Loss, Metric, NEVER, Part, Scenario};
use super::schedule::History;

pub(super) const CHECKS: [&str; 2] = ["fires_across_return", "is_silent_across_return"];

/// The earliest start of the cut.
const FIRST_CUT: i64 = 420;
/// The longest cut through which a group without `for_each` keeps the alerts of the cluster.
const MAX_HELD_CUT: i64 = 600;

pub(super) fn scenario(seed: u64) -> Scenario {
    let (mut scenario, random) = (generate::scenario(seed), &mut StdRng::seed_from_u64(!seed));
    for cluster in &mut scenario.clusters {
        (cluster.lag, cluster.filler_skew) = (2, 0);
    }
    let start = random.random_range(FIRST_CUT..FIRST_CUT + 60);
    let end = start + pick(random, &[200, 400, 420, MAX_HELD_CUT, 1300, 4000]);
    let kind = FaultKind::Cut { cluster: 0, part: Part::Cluster, removed_at: NEVER };
    let loss = pick(random, &[Loss::None, Loss::AllReplicas]);
    let mut rule = |for_each, name: &str, expr: &str, pending| Rule {
        group: format!("{name}-{}", random.random_range(0..1000)),
        interval: 60,
        for_each,
        name: name.to_owned(),
        id: "return".to_owned(),
        expr: expr.to_owned(),
        pending,
        deleted_at: NEVER,
        model: None,
    };
    let mut rules = vec![
        rule(true, "TargetDown", "count(up == 0)", Some(60)),
        rule(true, "Absent", "absent(heartbeat)", Some(0)),
    ];
    if scenario.clusters[0].interval <= 30 {
        rules.push(rule(true, "Rate", "count(rate(ticks[5m]) > 0)", Some(0)));
    }
    if end - start <= MAX_HELD_CUT {
        rules.extend([
            rule(false, "Global", "count by (cluster) (up == 0)", Some(60)),
            rule(true, "down", "count(up == 0)", None),
            rule(false, "Reader", "down > 0", Some(60)),
        ]);
    }
    let down = |cluster| Incident { cluster, shard: 0, metric: Metric::Up, span: 0..NEVER };
    Scenario {
        duration: end + 400,
        rules,
        incidents: (0..scenario.clusters.len()).map(down).collect(),
        jobs: Vec::new(),
        faults: vec![Fault { kind, span: start..end, drain_speed: 600, loss }],
        edits: Vec::new(),
        ..scenario
    }
}

pub(super) fn check(scenario: &Scenario, history: &History) -> Report {
    let mut report = Report::default();
    for rule in scenario.rules.iter().filter(|rule| rule.pending.is_some()) {
        let own = history.notifications.iter().filter(|one| {
            (one.labels.get("alertname"), one.labels.get("cluster")) == (&rule.name, "c0")
        });
        let events: Vec<_> = own
            .map(|one| (scenario.to_time(one.received_ms), one.ends_ms > one.received_ms))
            .collect();
        let (kind, holds) = match rule.name.as_str() {
            // All series are absent before the start of the schedule.
            "Absent" => (CHECKS[1], events.iter().all(|(at, fires)| !fires || *at < FIRST_CUT)),
            _ => (CHECKS[0], !events.is_empty() && events.iter().all(|(_, is_firing)| *is_firing)),
        };
        report.check(kind, &rule.name, holds, || format!("times and firing states: {events:?}"));
    }
    report
}
