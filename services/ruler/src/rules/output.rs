//! The labels that all series of a rule's output have, as far as its definition determines them.

use std::collections::BTreeMap;

use varve_model::{Labels, METRIC_NAME, Matcher, is_metadata_label};

use super::{Group, Kind, Rule};

/// The metric that stores when each active alert became pending.
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";

/// The fixed labels of one metric that a rule writes.
pub(crate) struct Output<'a> {
    pub(crate) metric: &'a str,
    /// The other fixed labels. An empty value means that the label is absent.
    labels: BTreeMap<&'a str, &'a str>,
}

impl<'a> Output<'a> {
    /// Returns the outputs of a rule: its recorded metric, or the two metrics of alerts.
    pub(crate) fn of(rule: &'a Rule) -> Vec<Self> {
        let labels = rule.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = labels.filter(|(name, _)| !is_metadata_label(name));
        match rule.kind {
            Kind::Record(_) => vec![Self { metric: &rule.name, labels: labels.collect() }],
            Kind::Alert { .. } => {
                let plain =
                    labels.filter(|(name, text)| *name != "alertstate" && !text.contains("{{"));
                let labels: BTreeMap<_, _> = plain.chain([("alertname", &*rule.name)]).collect();
                rule.metrics().map(|metric| Self { metric, labels: labels.clone() }).collect()
            }
        }
    }

    /// Returns a selector that matches every series of the output.
    pub(crate) fn selector(&self) -> Vec<Matcher> {
        let labels = self.labels.iter().map(|(name, value)| Matcher::equal(name, value));
        [Matcher::equal(METRIC_NAME, self.metric)].into_iter().chain(labels).collect()
    }

    /// Returns whether `selector` may match a series of the output that has the name `metric`.
    pub(crate) fn may_match(&self, metric: &str, selector: &[Matcher]) -> bool {
        selector.iter().all(|matcher| match matcher.name() {
            METRIC_NAME => matcher.matches(metric),
            name => self.labels.get(name).is_none_or(|value| matcher.matches(value)),
        })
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
        let has_labels = |output: &Output<'_>| {
            output.metric == series.metric_name()
                && output.labels.iter().all(|(name, value)| series.get(name) == *value)
        };
        rule.metrics().any(|metric| metric == series.metric_name())
            && each.is_none_or(|each| series.get(&each.label) == each.value)
            && Output::of(rule).iter().any(has_labels)
    }
}
