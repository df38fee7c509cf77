//! The metrics that rules write, and the groups whose output a group reads.

use std::collections::BTreeSet;

use varve_model::{Labels, METRIC_NAME, MatchOp, Matcher};
use varve_promql::ast::Expr;

use super::{Group, Kind, Rule};

const ALERT_METRICS: [&str; 2] = ["ALERTS", "ALERTS_FOR_STATE"];
/// A name that no metric has. A selector that matches it does not aim at particular metrics.
const ARBITRARY_NAME: &str = "\0";

/// The metric name matchers of each selector of an expression that aims at particular metrics.
#[derive(Clone, Debug)]
pub(crate) struct Inputs(Vec<Vec<Matcher>>);

impl Inputs {
    pub(super) fn of(expr: &Expr) -> Self {
        let selectors = expr.selectors().into_iter().map(|selector| {
            selector.matchers.iter().filter(|m| m.name() == METRIC_NAME).cloned().collect()
        });
        let is_specific = |all: &Vec<Matcher>| !all.iter().all(|m| m.matches(ARBITRARY_NAME));
        Self(selectors.filter(is_specific).collect())
    }

    /// Returns the estimated memory of the regex matchers in bytes.
    pub(super) fn regex_memory(&self) -> usize {
        let is_regex = |m: &&Matcher| matches!(m.op(), MatchOp::Regex | MatchOp::NotRegex);
        self.0.iter().flatten().filter(is_regex).map(Matcher::memory).sum()
    }

    pub(crate) fn contains(&self, metric: &str) -> bool {
        self.0.iter().any(|matchers| matchers.iter().all(|matcher| matcher.matches(metric)))
    }

    /// Returns the positions of the selected names in the sorted `metrics`, once for each selector.
    pub(super) fn positions<'a>(&'a self, metrics: &'a [&'a str]) -> impl Iterator<Item = usize> {
        self.0.iter().flat_map(move |matchers| {
            let candidates = match &matchers[..] {
                [only] if only.op() == MatchOp::Equal => {
                    metrics.binary_search(&only.value()).map_or(0..0, |at| at..at + 1)
                }
                _ => 0..metrics.len(),
            };
            candidates.filter(move |at| matchers.iter().all(|m| m.matches(metrics[*at])))
        })
    }

    fn contains_any(&self, metrics: &BTreeSet<String>) -> bool {
        self.0.iter().any(|matchers| match &matchers[..] {
            [only] if only.op() == MatchOp::Equal => metrics.contains(only.value()),
            _ => metrics.iter().any(|metric| matchers.iter().all(|m| m.matches(metric))),
        })
    }
}

impl Rule {
    /// Returns the names of the metrics that the rule writes.
    pub(super) fn outputs(&self) -> Vec<String> {
        match self.kind {
            Kind::Record(_) => vec![self.name.clone()],
            Kind::Alert { .. } => ALERT_METRICS.map(str::to_owned).to_vec(),
        }
    }

    /// Returns whether the rule can have written a series, judging by its name and labels.
    pub(crate) fn may_write(&self, series: &Labels) -> bool {
        let metric = series.get(METRIC_NAME);
        match self.kind {
            Kind::Record(_) => {
                metric == self.name
                    && self.labels.iter().all(|(name, value)| series.get(name) == value)
            }
            Kind::Alert { .. } => {
                let is_set = |(name, value): (&String, &String)| {
                    value.contains("{{") || series.get(name) == value
                };
                ALERT_METRICS.contains(&metric)
                    && series.get("alertname") == self.name
                    && self.labels.iter().all(is_set)
            }
        }
    }
}

impl Group {
    /// Returns whether the rules read the tenant to which they write.
    pub(crate) fn reads_own_tenant(&self) -> bool {
        self.sources.contains(&self.key.tenant)
    }

    /// Returns whether a rule of this group reads the output of `other`, which may be this group.
    pub(crate) fn reads_from(&self, other: &Self) -> bool {
        let are_disjoint = matches!((&self.key.each, &other.key.each),
            (Some(own), Some(other)) if own.label == other.label && own.value != other.value);
        self.sources.binary_search(&other.key.tenant).is_ok()
            && !are_disjoint
            && self.rules.iter().any(|rule| rule.inputs.contains_any(&other.outputs))
    }
}
