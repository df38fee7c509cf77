//! The limits of a destination tenant that affect an import.

use std::fmt;
use std::sync::Arc;

use serde::Deserialize;
use varve_model::Labels;
use varve_relabel::Rule;

/// The limits of a tenant that determine the labels and the lifetime of imported series. The
/// compactors publish the label rules in the form of this type.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct TenantLimits {
    /// The replica labels, which remote write drops.
    pub ha_replica_labels: Vec<String>,
    /// The rules that remote write applies afterward.
    pub write_relabel_configs: Vec<Rule>,
    /// The retention settings that may apply.
    #[serde(skip)]
    pub retentions: Vec<Retention>,
}

impl TenantLimits {
    /// Adds the limits that the cluster has `published`. The relabeling rules of `self` take
    /// precedence, because applying a rule twice can change its result.
    pub fn add(&mut self, mut published: Self) {
        published.ha_replica_labels.retain(|name| !self.ha_replica_labels.contains(name));
        self.ha_replica_labels.extend(published.ha_replica_labels);
        if self.write_relabel_configs.is_empty() {
            self.write_relabel_configs = published.write_relabel_configs;
        }
        self.retentions.extend(published.retentions);
    }
}

/// A function that returns the name of the limit that removes a series at an age in milliseconds.
/// Its last argument is whether the samples are raw.
pub type ExceededLimit = Arc<dyn Fn(&Labels, i64, bool) -> Option<&'static str> + Send + Sync>;

/// One set of retention settings.
#[derive(Clone)]
pub struct Retention {
    /// All ages at which `exceeded_limit` can change its result, in milliseconds. 0 is ignored.
    pub periods: Vec<i64>,
    /// The age at which rollups replace raw samples, in milliseconds, or 0.
    pub raw: i64,
    /// The function that decides whether a series is removed.
    pub exceeded_limit: ExceededLimit,
}

impl Retention {
    /// Returns the periods that samples have exceeded at `age`.
    pub(super) fn periods_within(&self, age: i64) -> impl Iterator<Item = i64> {
        self.periods.iter().copied().filter(move |period| (1..=age).contains(period))
    }

    /// Returns the period and the name of the limit that removes a series by `age`.
    pub(super) fn expiry(
        &self,
        labels: &Labels,
        age: i64,
        is_raw: bool,
    ) -> Option<(i64, &'static str)> {
        let limit = |period| Some((period, (self.exceeded_limit)(labels, period, is_raw)?));
        self.periods_within(age).filter_map(limit).min()
    }
}

impl fmt::Debug for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Retention").field(&self.periods).finish()
    }
}
