//! The labels that all series of a rule's output have, as far as its definition determines them.

use varve_model::{Labels, METRIC_NAME, Matcher, is_metadata_label};

use super::{Group, Kind, Rule};

/// The metric that stores when each active alert became pending.
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";

/// One metric that a rule writes.
pub(crate) struct Output<'a> {
    pub(crate) metric: &'a str,
    rule: &'a Rule,
}

impl<'a> Output<'a> {
    /// Returns the outputs of a rule: its recorded metric, or the two metrics of alerts.
    pub(crate) fn of(rule: &'a Rule) -> impl Iterator<Item = Self> {
        rule.metrics().map(move |metric| Self { metric, rule })
    }

    /// Returns the other labels that all series have. An empty value means that the label is absent.
    fn labels(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let alert = (!self.rule.is_recording()).then_some(("alertname", self.rule.name.as_str()));
        let is_fixed = move |(name, text): &(&str, &str)| {
            let may_vary = ["alertname", "alertstate"].contains(name) || text.contains("{{");
            !is_metadata_label(name) && (alert.is_none() || !may_vary)
        };
        let labels = self.rule.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        labels.filter(is_fixed).chain(alert)
    }

    /// Returns a selector that matches every series of the output.
    pub(crate) fn selector(&self) -> Vec<Matcher> {
        let labels = self.labels().map(|(name, value)| Matcher::equal(name, value));
        [Matcher::equal(METRIC_NAME, self.metric)].into_iter().chain(labels).collect()
    }

    /// Returns whether `selector` may match a series of the output that has the name `metric`.
    pub(crate) fn may_match(&self, metric: &str, selector: &[Matcher]) -> bool {
        let allows = |(name, value): (&str, &str)| {
            selector.iter().all(|matcher| matcher.name() != name || matcher.matches(value))
        };
        allows((METRIC_NAME, metric)) && self.labels().all(allows)
    }
}

impl Rule {
    /// Returns the names of the metrics that the rule writes.
    pub(crate) fn metrics(&self) -> impl Iterator<Item = &str> {
        let names = match self.kind {
            Kind::Record(_) => [Some(self.name.as_str()), None],
            Kind::Alert { .. } => [Some("ALERTS"), Some(ALERTS_FOR_STATE)],
        };
        names.into_iter().flatten()
    }
}

impl Group {
    /// Returns whether the rule with this index can have written a series, judging by its labels.
    pub(crate) fn may_write(&self, index: usize, series: &Labels) -> bool {
        let rule = &self.rules[index];
        let each = self.key.each.as_ref().filter(|each| !rule.labels.contains_key(&each.label));
        let has_labels = |output: Output<'_>| {
            output.metric == series.metric_name()
                && output.labels().all(|(name, value)| series.get(name) == value)
        };
        each.is_none_or(|each| series.get(&each.label) == each.value)
            && Output::of(rule).any(has_labels)
    }
}
