//! The labels that all series of a rule's output have, as far as its definition determines them.

use varve_model::{Labels, METRIC_NAME, Matcher, is_metadata_label};
use varve_promql::label_match::allows_label;

use super::{Group, Kind, Rule};

/// The metric that stores when each active alert became pending.
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";

impl Rule {
    /// Returns the names of the metrics that the rule writes.
    pub(crate) fn metrics(&self) -> impl Iterator<Item = &str> {
        let names = match self.kind {
            Kind::Record(_) => [Some(self.name.as_str()), None],
            Kind::Alert { .. } => [Some("ALERTS"), Some(ALERTS_FOR_STATE)],
        };
        names.into_iter().flatten()
    }

    /// Returns the other labels that all series have. An empty value means that the label is absent.
    fn fixed_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let alert = (!self.is_recording()).then_some(("alertname", self.name.as_str()));
        let is_fixed = move |(name, text): &(&str, &str)| {
            let may_vary = ["alertname", "alertstate"].contains(name) || text.contains("{{");
            !is_metadata_label(name) && (alert.is_none() || !may_vary)
        };
        let labels = self.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        labels.filter(is_fixed).chain(alert)
    }

    /// Returns a selector that matches every series of the rule that has the name `metric`.
    pub(crate) fn selector(&self, metric: &str) -> Vec<Matcher> {
        let labels = self.fixed_labels().map(|(name, value)| Matcher::equal(name, value));
        [Matcher::equal(METRIC_NAME, metric)].into_iter().chain(labels).collect()
    }

    /// Returns whether `selector` may match a series of the rule that has the name `metric`.
    pub(crate) fn may_match(&self, metric: &str, selector: &[Matcher]) -> bool {
        allows_label(selector, METRIC_NAME, metric)
            && self.fixed_labels().all(|(name, value)| allows_label(selector, name, value))
    }
}

impl Group {
    /// Returns whether the rule with this index can have written a series, judging by its labels.
    pub(crate) fn may_write(&self, index: usize, series: &Labels) -> bool {
        let rule = &self.rules[index];
        let each = self.key.each.as_ref().filter(|each| !rule.labels.contains_key(&each.label));
        each.is_none_or(|each| series.get(&each.label) == each.value)
            && rule.metrics().any(|metric| metric == series.metric_name())
            && rule.fixed_labels().all(|(name, value)| series.get(name) == value)
    }
}
