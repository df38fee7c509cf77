//! The `series_groups` limit: series counts and limits by the values of labels.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde::{Deserialize, Serialize};
use varve_model::Labels;
use varve_wire::v1;

/// Maximum number of entries in `series_groups`.
const MAX_GROUPINGS: usize = 8;
/// Maximum number of labels in `by`. Ingesters support no more.
const MAX_LABELS: usize = 4;

/// A division of a tenant's series into groups that have the same values of some labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SeriesGrouping {
    /// One to four label names. Series without a label belong to the group with the empty value.
    pub by: Vec<String>,
    /// Maximum number of active series in each group. Samples of additional series of that group are
    /// refused, except for `up` and rule results. 0 only exports the usage.
    #[serde(default)]
    pub max_series: u64,
    /// Values that replace `max_series` for individual groups.
    #[serde(default)]
    pub overrides: Vec<GroupOverride>,
}

/// The series limit of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GroupOverride {
    /// The exact value of each label in `by`.
    pub labels: BTreeMap<String, String>,
    /// Maximum number of active series in the group. 0 exempts the group.
    pub max_series: u64,
}

impl SeriesGrouping {
    /// Returns whether any group has a limit.
    pub(crate) fn has_limit(&self) -> bool {
        self.max_series > 0 || self.overrides.iter().any(|group| group.max_series > 0)
    }

    /// Returns the limits for an append, with the overrides for the groups of `series` only.
    pub(crate) fn limits_for<'a>(
        &self,
        series: impl Iterator<Item = &'a Labels>,
    ) -> v1::SeriesGroupLimits {
        let mut groups = HashSet::<Vec<&str>>::new();
        if !self.overrides.is_empty() {
            groups.extend(series.map(|labels| self.by.iter().map(|n| labels.get(n)).collect()));
        }
        // Most appends have no new series, and must not visit each override.
        let candidates = if groups.is_empty() { &[][..] } else { &self.overrides[..] };
        let overrides = candidates.iter().filter_map(|GroupOverride { labels, max_series }| {
            let values = self.by.iter().map(|name| labels.get(name).map(String::as_str));
            let values = values.collect::<Option<Vec<_>>>().filter(|v| groups.contains(v))?;
            let values = values.into_iter().map(str::to_owned).collect();
            Some(v1::SeriesGroupOverride { values, max_series: *max_series })
        });
        let (by, max_series) = (self.by.clone(), self.max_series);
        v1::SeriesGroupLimits { by, max_series, overrides: overrides.collect() }
    }
}

/// Validates `series_groups`. `replica_labels` is the tenant's `ha_replica_labels`.
pub(crate) fn check(groupings: &[SeriesGrouping], replica_labels: &[String]) -> Result<(), String> {
    if groupings.len() > MAX_GROUPINGS {
        return Err(format!("got {} entries, the maximum is {MAX_GROUPINGS}", groupings.len()));
    }
    let mut seen = BTreeSet::new();
    for SeriesGrouping { by, overrides, .. } in groupings {
        let names: BTreeSet<&String> = by.iter().filter(|name| !name.is_empty()).collect();
        if names.len() != by.len() || !(1..=MAX_LABELS).contains(&by.len()) {
            return Err(format!("`by` takes 1 to {MAX_LABELS} different label names, got {by:?}"));
        }
        if let Some(name) = by.iter().find(|name| name.contains(',')) {
            return Err(format!("{name:?} in `by` is not one label name; specify each separately"));
        }
        if let Some(name) = by.iter().find(|name| replica_labels.contains(name)) {
            return Err(format!(
                "label {name:?} is not stored, because it is in ha_replica_labels"
            ));
        }
        let mut groups = BTreeSet::new();
        for GroupOverride { labels, .. } in overrides {
            if !labels.keys().eq(names.iter().copied()) {
                return Err(format!("the override {labels:?} must have exactly the labels {by:?}"));
            }
            if !groups.insert(labels) {
                return Err(format!("the group {labels:?} has more than one override"));
            }
        }
        if !seen.insert(names) {
            return Err(format!("more than one entry has the labels {by:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::{Overrides, OverridesConfig};

    #[test]
    fn invalid_series_groups_are_rejected() {
        let group = "{labels: {a: x}, max_series: 1}";
        for (entries, expected) in [
            ("{by: []}".to_owned(), "1 to 4 different label names"),
            ("{by: [a, a]}".to_owned(), "1 to 4 different label names"),
            ("{by: [a, b, c, d, e]}".to_owned(), "1 to 4 different label names"),
            ("{by: ['a,b']}".to_owned(), "not one label name"),
            ("{by: [prometheus_replica]}".to_owned(), "ha_replica_labels"),
            ("{by: [a, b]}, {by: [b, a]}".to_owned(), "more than one entry"),
            (format!("{{by: [a, b], overrides: [{group}]}}"), "must have exactly the labels"),
            (format!("{{by: [a], overrides: [{group}, {group}]}}"), "more than one override"),
            (["{by: [a]}"; 9].join(", "), "the maximum is 8"),
        ] {
            let yaml = format!("tenants: {{a: {{series_groups: [{entries}]}}}}");
            let config: OverridesConfig = varve_runtime::config::parse(&yaml).unwrap();
            let error = Overrides::new(&config).unwrap_err().to_string();
            assert!(error.contains("series_groups") && error.contains(expected), "{error}");
        }
    }
}
