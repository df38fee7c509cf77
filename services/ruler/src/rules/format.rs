//! The Prometheus rule file format, with the extensions of Thanos and Mimir.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use varve_runtime::config::{HumanDuration, parse_first_document};

use super::source_tenants::SourceTenants;

/// The contents of a rule file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RuleFile {
    /// The namespace in a file that `mimirtool` has exported. The path of the file replaces it.
    #[serde(rename = "namespace", skip_serializing)]
    pub(super) _namespace: String,
    pub(crate) groups: Vec<GroupConfig>,
}

/// The definition of a group of rules that are evaluated in order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct GroupConfig {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) interval: Option<HumanDuration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) query_offset: Option<HumanDuration>,
    /// Mimir's earlier name for `query_offset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) evaluation_delay: Option<HumanDuration>,
    /// Whether the group is evaluated at multiples of its interval, as in Mimir.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) align_evaluation_time_on_interval: bool,
    /// The tenants that the group reads instead of its own tenant, as in Mimir.
    #[serde(skip_serializing_if = "SourceTenants::is_empty")]
    pub(crate) source_tenants: SourceTenants,
    /// Maximum number of series or alerts that each rule may produce. 0 or less means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<i64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Strategy::is_default")]
    pub(crate) partial_response_strategy: Strategy,
    pub(crate) rules: Vec<RuleConfig>,
}

impl GroupConfig {
    /// Returns the group's own query offset, from `query_offset` or `evaluation_delay`.
    ///
    /// # Errors
    /// Fails if the two fields have different values other than 0.
    pub(crate) fn offset(&self) -> Result<Option<HumanDuration>, String> {
        match (self.query_offset, self.evaluation_delay) {
            (Some(offset), Some(delay)) if offset != delay && offset.min(delay).as_ms() > 0 => {
                Err(format!(
                    "group {:?}: query_offset ({offset}) and evaluation_delay ({delay}) differ; \
                     remove evaluation_delay",
                    self.name
                ))
            }
            (offset, delay) => Ok(offset.max(delay)),
        }
    }
}

/// The behavior when a query result is incomplete, such as when a federated cluster is unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Strategy {
    /// The evaluation fails.
    #[default]
    #[serde(alias = "ABORT", alias = "Abort")]
    Abort,
    /// The evaluation continues with the partial result.
    #[serde(alias = "WARN", alias = "Warn")]
    Warn,
}

impl Strategy {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The definition of a rule. Exactly one of `record` and `alert` must be set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RuleConfig {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) record: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) alert: String,
    pub(crate) expr: String,
    #[serde(rename = "for", skip_serializing_if = "Option::is_none")]
    pub(crate) for_duration: Option<HumanDuration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) keep_firing_for: Option<HumanDuration>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<MetadataConfig>,
}

/// The metadata of a recorded metric. Empty fields are unset.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct MetadataConfig {
    #[serde(rename = "type", skip_serializing_if = "String::is_empty")]
    pub(crate) kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) unit: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) help: String,
}

impl RuleFile {
    /// Parses a rule file, without validating its expressions and templates.
    ///
    /// # Errors
    /// Fails if the YAML is invalid or has several documents, or if a group name is repeated.
    pub(crate) fn parse(yaml: &[u8]) -> Result<Vec<GroupConfig>, String> {
        let (groups, error) = Self::parse_first_document(yaml)?;
        error.map_or(Ok(groups), Err)
    }

    /// Returns the groups of the first YAML document, which are the groups that Prometheus loads.
    /// Also returns an error message if further documents follow.
    ///
    /// # Errors
    /// Fails if the first document is invalid or repeats a group name.
    pub(super) fn parse_first_document(
        yaml: &[u8],
    ) -> Result<(Vec<GroupConfig>, Option<String>), String> {
        let (file, has_more) = parse_first_document::<Self>(yaml).map_err(|e| e.to_string())?;
        let error = "found several YAML documents; move the groups after `---` to the first \
                     document or to another file";
        Ok((file.into_groups("file")?, has_more.then(|| error.to_owned())))
    }

    /// Returns the groups. Fails if a name is repeated, and then refers to the groups' `source`.
    pub(crate) fn into_groups(self, source: &str) -> Result<Vec<GroupConfig>, String> {
        let mut seen = BTreeSet::new();
        match self.groups.iter().map(|group| &group.name).find(|name| !seen.insert(*name)) {
            Some(name) => Err(format!("group {name:?} is repeated in the same {source}")),
            None => Ok(self.groups),
        }
    }
}
