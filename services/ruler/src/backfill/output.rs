//! The labels that all series of a rule's output have, as far as its definition determines them.

use std::collections::BTreeMap;

use varve_model::{METRIC_NAME, Matcher, is_metadata_label};

use crate::rules::{Kind, Rule};

/// The metric that stores when each active alert became pending.
pub(super) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";

/// The fixed labels of one metric that a rule writes.
pub(super) struct Output<'a> {
    pub(super) metric: &'a str,
    /// The other fixed labels. An empty value means that the label is absent.
    labels: BTreeMap<&'a str, &'a str>,
}

impl<'a> Output<'a> {
    /// Returns the outputs of a rule: its recorded metric, or the two metrics of alerts.
    pub(super) fn of(rule: &'a Rule) -> Vec<Self> {
        let labels = rule.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = labels.filter(|(name, _)| !is_metadata_label(name));
        match rule.kind {
            Kind::Record(_) => vec![Self { metric: &rule.name, labels: labels.collect() }],
            Kind::Alert { .. } => {
                let plain =
                    labels.filter(|(name, text)| *name != "alertstate" && !text.contains("{{"));
                let labels: BTreeMap<_, _> = plain.chain([("alertname", &*rule.name)]).collect();
                let output = |metric| Self { metric, labels: labels.clone() };
                vec![output("ALERTS"), output(ALERTS_FOR_STATE)]
            }
        }
    }

    /// Returns a selector that matches every series of the output.
    pub(super) fn selector(&self) -> Vec<Matcher> {
        let labels = self.labels.iter().map(|(name, value)| Matcher::equal(name, value));
        [Matcher::equal(METRIC_NAME, self.metric)].into_iter().chain(labels).collect()
    }

    /// Returns whether `selector` may match a series of the output that has the name `metric`.
    pub(super) fn may_match(&self, metric: &str, selector: &[Matcher]) -> bool {
        selector.iter().all(|matcher| match matcher.name() {
            METRIC_NAME => matcher.matches(metric),
            name => self.labels.get(name).is_none_or(|value| matcher.matches(value)),
        })
    }
}
