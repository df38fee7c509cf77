//! The generated rules, with both their PromQL text and their meaning for the oracle.

use std::fmt::{self, Write};

use super::scenario::{Metric, NEVER, Scenario};

pub(super) const GLOBAL_FILE: &str = "global.yml";
pub(super) const FOR_EACH_FILE: &str = "for-each.yml";

#[derive(Clone)]
pub(super) struct Rule {
    pub(super) group: String,
    pub(super) interval: i64,
    pub(super) for_each: bool,
    pub(super) name: String,
    /// The value of the `id` label, which distinguishes rules with the same name. It is a fixed
    /// label, unless the expression sets it with `label_replace`.
    pub(super) id: String,
    pub(super) expr: String,
    /// The `for` duration of an alerting rule, or `None` for a recording rule.
    pub(super) pending: Option<i64>,
    pub(super) deleted_at: i64,
    /// The meaning of the rule, or `None` if the oracle does not check its output.
    pub(super) model: Option<Model>,
}

/// The meaning of a rule in terms of the senders' series, including the rules that it reads.
#[derive(Clone, Copy)]
pub(super) struct Model {
    pub(super) condition: Condition,
    /// The range of the selectors, or `None` for instant selectors.
    pub(super) window: Option<i64>,
    /// The only cluster that the selectors match.
    pub(super) cluster: Option<usize>,
    /// Whether there is one result per cluster. Otherwise the result has no `cluster` label.
    pub(super) by_cluster: bool,
    /// The number of other groups through which the rule reads.
    pub(super) chain: i64,
    /// The time for which the condition must hold, including the `for` of an alert that is read.
    pub(super) pending: i64,
    pub(super) reads_alerts: bool,
    /// Whether the rule reads a slow rule.
    pub(super) is_slow: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// An `up` series is 0.
    TargetDown,
    /// The error ratio of an SLO is 1.
    Errors(usize),
    /// There is no heartbeat.
    Absent,
    /// There is an `up` series, but no heartbeat.
    Unless,
    /// The rule records the sum of the ticks.
    TickSum,
}

impl Condition {
    pub(super) fn selects(self, metric: Metric) -> bool {
        match self {
            Self::TargetDown => metric == Metric::Up,
            Self::Errors(slo) => metric == Metric::Errors(slo),
            Self::Absent => metric == Metric::Heartbeat,
            Self::Unless => matches!(metric, Metric::Up | Metric::Heartbeat),
            Self::TickSum => metric == Metric::Ticks,
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, interval, name, id, expr, .. } = self;
        let for_each = if self.for_each { ", for_each" } else { "" };
        write!(f, "[{group}, {interval} s{for_each}] {name}/{id} = {expr}")?;
        if let Some(pending) = self.pending {
            write!(f, " for {pending} s")?;
        }
        if self.deleted_at != NEVER {
            write!(f, ", deleted at {}", self.deleted_at)?;
        }
        Ok(())
    }
}

/// Writes the rule files as of `now`. Each edit changes all expressions to equivalent ones, and
/// every second edit also renames the groups.
pub(super) fn write(scenario: &Scenario, now: i64) {
    let edits = scenario.edits.iter().filter(|at| **at <= now).count();
    for (path, for_each) in [(GLOBAL_FILE, false), (FOR_EACH_FILE, true)] {
        let is_listed = |rule: &&Rule| rule.for_each == for_each && now < rule.deleted_at;
        let rules: Vec<_> = scenario.rules.iter().filter(is_listed).collect();
        let mut yaml = String::from("groups:\n");
        for group in rules.chunk_by(|a, b| a.group == b.group) {
            let Rule { group: name, interval, .. } = group[0];
            writeln!(yaml, "- name: {name}-{}\n  interval: {interval}s\n  rules:", edits / 2)
                .unwrap();
            for Rule { name, id, expr, pending, .. } in group {
                let kind = match pending {
                    Some(pending) => format!("alert: {name}, for: {pending}s"),
                    None => format!("record: '{name}'"),
                };
                let expr = if edits % 2 == 1 { format!("({expr}) * 1") } else { expr.clone() };
                let label = if expr.contains("label_replace") {
                    String::new()
                } else {
                    format!("id: {id}")
                };
                writeln!(yaml, "  - {{{kind}, expr: '{expr}', labels: {{{label}}}}}").unwrap();
            }
        }
        std::fs::write(path, yaml).unwrap();
    }
}
