//! Local series that keep their stored value of the federation label.
//!
//! Rules read all clusters and write to the local one, so a local rule result can belong to any
//! cluster. Storage does not record which series a rule wrote. A local series that has the
//! federation label counts as a *rule result* if:
//!
//! - the label's value identifies a configured cluster, or
//! - the metric name contains a colon, which Prometheus reserves for recording rules, or is one of
//!   the names that alerting rules write.
//!
//! All other series get the label of their cluster. Rule results are guests of the local member, so
//! the selectors that match them are not pushed down. A read of samples or of a list first checks the
//! local index, and reads the plain union of the clusters if it finds no rule result.

mod lists;
mod source;

use std::sync::Arc;

use varve_model::{METRIC_NAME, MatchOp, Matcher, MatcherError, literal_pattern};
use varve_promql::source::SeriesSource;

pub(crate) use self::lists::FederatedLists;
pub(crate) use self::source::FederatedSource;
use crate::selector::has_label;
use crate::subset::Subset;
use crate::{Config, SourceLabel};

/// A regular expression for the metric names that only rules write.
const RULE_METRIC_NAMES: &str = ".*:.*|ALERTS|ALERTS_FOR_STATE";

/// Selectors that divide the local series into rule results and other series. Every series matches
/// exactly one selector.
#[derive(Clone)]
pub(crate) struct LocalSelectors {
    label: SourceLabel,
    results: Arc<[Vec<Matcher>]>,
    others: Arc<[Vec<Matcher>]>,
}

impl LocalSelectors {
    pub(crate) fn new(config: &Config) -> Result<Self, MatcherError> {
        let name = config.label.as_str();
        let remote = config.clusters.iter().map(|cluster| &cluster.label_value);
        let values = literal_pattern(remote.chain([&config.label_value]).map(String::as_str));
        let is_cluster = |op| Matcher::new(op, name, &values);
        let is_rule_name = |op| Matcher::new(op, METRIC_NAME, RULE_METRIC_NAMES);
        let with_other_value = |op| -> Result<_, MatcherError> {
            Ok(vec![has_label(name), is_cluster(MatchOp::NotRegex)?, is_rule_name(op)?])
        };
        Ok(Self {
            label: SourceLabel::new(name, &config.label_value),
            results: [vec![is_cluster(MatchOp::Regex)?], with_other_value(MatchOp::Regex)?].into(),
            others: [vec![Matcher::equal(name, "")], with_other_value(MatchOp::NotRegex)?].into(),
        })
    }

    /// Divides the local series into the rule results and the other series.
    pub(crate) fn divide(
        &self,
        own: &Arc<dyn SeriesSource>,
    ) -> (Arc<dyn SeriesSource>, Arc<dyn SeriesSource>) {
        (Subset::new(own, &self.results), Subset::new(own, &self.others))
    }

    /// Returns whether federation sets the label `name`.
    fn is_source_label(&self, name: &str) -> bool {
        self.label.sets(name)
    }

    /// Removes the matchers on the labels that federation sets. The plain union is correct for
    /// `matchers` if the remaining matchers select no rule result.
    fn without_source_labels(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        matchers.iter().filter(|matcher| !self.is_source_label(matcher.name())).cloned().collect()
    }
}
