//! The Prometheus rule file format, extended with Thanos' `partial_response_strategy`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use varve_runtime::config::HumanDuration;

/// The contents of a rule file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RuleFile {
    pub(crate) groups: Vec<GroupConfig>,
}

/// The definition of a group of rules that are evaluated in order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct GroupConfig {
    #[serde(deserialize_with = "text")]
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) interval: Option<HumanDuration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) query_offset: Option<HumanDuration>,
    /// Maximum number of series or alerts that each rule may produce. 0 or less means no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) limit: i64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, Text>,
    #[serde(skip_serializing_if = "Strategy::is_default")]
    pub(crate) partial_response_strategy: Strategy,
    pub(crate) rules: Vec<RuleConfig>,
}

/// The behavior when a query result is incomplete, such as when a federated cluster is unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Strategy {
    /// The evaluation fails.
    #[default]
    #[serde(alias = "ABORT")]
    Abort,
    /// The evaluation continues with the partial result.
    #[serde(alias = "WARN")]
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
    #[serde(deserialize_with = "text", skip_serializing_if = "String::is_empty")]
    pub(crate) record: String,
    #[serde(deserialize_with = "text", skip_serializing_if = "String::is_empty")]
    pub(crate) alert: String,
    #[serde(deserialize_with = "text")]
    pub(crate) expr: String,
    #[serde(rename = "for", skip_serializing_if = "Option::is_none")]
    pub(crate) for_duration: Option<HumanDuration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) keep_firing_for: Option<HumanDuration>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, Text>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, Text>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
fn is_zero(number: &i64) -> bool {
    *number == 0
}

/// A string that also accepts YAML numbers and booleans, as in `severity: 1`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Text(pub(crate) String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        text(from).map(Self)
    }
}

fn text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    struct ScalarVisitor;
    impl Visitor<'_> for ScalarVisitor {
        type Value = String;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
            Ok(text.to_owned())
        }

        fn visit_bool<E: Error>(self, on: bool) -> Result<String, E> {
            Ok(on.to_string())
        }

        fn visit_i64<E: Error>(self, number: i64) -> Result<String, E> {
            Ok(number.to_string())
        }

        fn visit_u64<E: Error>(self, number: u64) -> Result<String, E> {
            Ok(number.to_string())
        }

        fn visit_f64<E: Error>(self, number: f64) -> Result<String, E> {
            Ok(number.to_string())
        }

        fn visit_unit<E: Error>(self) -> Result<String, E> {
            Ok(String::new())
        }
    }
    from.deserialize_any(ScalarVisitor)
}

impl RuleFile {
    /// Parses a rule file, without validating its expressions and templates.
    ///
    /// # Errors
    /// Fails if the YAML is invalid or a group name is repeated.
    pub(crate) fn parse(yaml: &str) -> Result<Self, String> {
        let file: Self = varve_runtime::config::parse(yaml).map_err(|e| e.to_string())?;
        let mut seen = BTreeSet::new();
        match file.groups.iter().find(|group| !seen.insert(&group.name)) {
            Some(duplicate) => {
                Err(format!("group {:?} is repeated in the same file", duplicate.name))
            }
            None => Ok(file),
        }
    }
}
