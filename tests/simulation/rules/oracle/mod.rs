//! Checks the history of a schedule against the specified behavior for late data.
//!
//! The oracle evaluates the rules over the senders' complete data, and never uses Varve's results
//! to do so. It does not know the evaluation times of a group, so it works with bounds:
//!
//! - [`delays`] bounds how old the state of a rule may be. A ruler that waits too long fails it.
//! - [`guarantees`] bounds which samples an evaluation must include. A ruler that does not wait
//!   fails it.
//! - [`conditions`] evaluates a rule over all data between these bounds. If the result is the same
//!   in all cases, Varve must have that result.

mod alerts;
mod conditions;
mod delays;
mod guarantees;
mod notifications;
mod records;
mod sender_alerts;

use std::collections::{BTreeMap, BTreeSet};

use super::rule_files::{Model, Rule};
use super::scenario::{Cluster, Fault, FaultKind, NEVER, Part, Scenario};
use super::schedule::History;
use super::series::Series;

/// The default of `ruler.query_offset`.
const QUERY_OFFSET: i64 = 60;
/// The default of `ruler.sender_down_after`.
const SENDER_DOWN_AFTER: i64 = 300;
/// The default of `ruler.max_sender_wait`.
const MAX_SENDER_WAIT: i64 = 900;
/// Maximum time until the rulers notice a change in the state of a sender.
const DETECTION_DELAY: i64 = 35;

/// The kinds of checks. A run of many schedules must apply all of them.
pub(super) const CHECKS: [&str; 18] = [
    "pages_on_time",
    "pages_despite_fault",
    "pages_after_lag",
    "pages_after_wait",
    "keeps_firing",
    "keeps_firing_while_behind",
    "does_not_fire",
    "does_not_fire_while_waiting",
    "resolves",
    "records_exactly",
    "records_exactly_after_wait",
    "records_every_slot",
    "recorded_series_end",
    "deleted_series_end",
    "sender_down_fires",
    "sender_down_is_silent",
    "sender_behind_fires",
    "sender_behind_is_silent",
];

#[derive(Default)]
pub(super) struct Report {
    /// The applied checks, as pairs of a kind and a subject such as an alert.
    pub(super) checks: BTreeSet<(&'static str, String)>,
    /// The explanation of the first violation for each kind of check and subject.
    pub(super) violations: BTreeMap<(&'static str, String), String>,
}

impl Report {
    pub(super) fn check(
        &mut self,
        kind: &'static str,
        subject: &str,
        holds: bool,
        why: impl Fn() -> String,
    ) {
        let key = (kind, subject.to_owned());
        if !holds {
            self.violations.entry(key.clone()).or_insert_with(why);
        }
        self.checks.insert(key);
    }
}

/// One result of a rule: an alert or a recorded series.
struct Output<'a> {
    scenario: &'a Scenario,
    history: &'a History,
    rule: &'a Rule,
    model: Model,
    /// The `cluster` label of the result.
    cluster: Option<usize>,
    /// The series that the rule selects. They include the input of its other results.
    selected: Vec<&'a Series>,
}

impl<'a> Output<'a> {
    fn all(scenario: &'a Scenario, history: &'a History, rule: &'a Rule) -> Vec<Self> {
        let Some(model) = rule.model else { return Vec::new() };
        let clusters: Vec<_> = match model.cluster {
            None if model.by_cluster => (0..scenario.clusters.len()).map(Some).collect(),
            cluster => vec![cluster],
        };
        let output = |cluster: Option<usize>| {
            let scope = if rule.for_each { cluster } else { model.cluster };
            let is_selected = |series: &&Series| {
                model.condition.selects(series.metric) && scope.is_none_or(|c| c == series.cluster)
            };
            let selected = history.series.iter().filter(is_selected).collect();
            Self { scenario, history, rule, model, cluster, selected }
        };
        clusters.into_iter().map(output).collect()
    }

    fn name(&self) -> String {
        format!("{}/{}/{}", self.rule.name, self.rule.id, self.cluster_label())
    }

    fn cluster_label(&self) -> String {
        self.cluster.map_or_else(String::new, |cluster| format!("c{cluster}"))
    }

    fn servers_of(&self, series: &Series) -> &'a Cluster {
        &self.scenario.clusters[series.cluster]
    }

    /// Returns each fault with the time at which its senders had caught up.
    fn faults(&self) -> impl Iterator<Item = (&'a Fault, i64)> + use<'a> {
        self.scenario.faults.iter().zip(self.history.caught_up_at.iter().copied())
    }

    /// Returns the time at which an operator removes the cluster of a `for_each` group.
    fn removed_at(&self) -> i64 {
        let removal = self.faults().find_map(|(fault, _)| match fault.kind {
            FaultKind::Cut { cluster, part: Part::Cluster, removed_at }
                if self.rule.for_each && self.cluster == Some(cluster) =>
            {
                Some(removed_at)
            }
            _ => None,
        });
        removal.unwrap_or(NEVER)
    }
}

pub(super) fn check(scenario: &Scenario, history: &History) -> Report {
    let mut report = Report::default();
    for output in scenario.rules.iter().flat_map(|rule| Output::all(scenario, history, rule)) {
        match output.rule.pending {
            Some(_) => alerts::check(&output, &mut report),
            None => records::check(&output, &mut report),
        }
    }
    records::check_stale_markers(history, &mut report);
    records::check_deletions(scenario, history, &mut report);
    sender_alerts::check(scenario, history, &mut report);
    report
}
