//! Relabeling rules, as configured and as compiled.

use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use varve_model::{MetricType, compile_regex};

/// The action of a relabeling rule. The *source* is the joined value of the rule's `source_labels`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Sets the target label to the replacement if the source matches.
    #[default]
    Replace,
    /// Drops series whose source does not match.
    Keep,
    /// Drops series whose source matches.
    Drop,
    /// Drops series whose source differs from the value of the target label.
    KeepEqual,
    /// Drops series whose source equals the value of the target label.
    DropEqual,
    /// Sets the target label to the hash of the source modulo `modulus`.
    HashMod,
    /// Copies each label whose name matches to the name given by the replacement.
    LabelMap,
    /// Removes labels whose names match.
    LabelDrop,
    /// Removes labels whose names do not match.
    LabelKeep,
    /// Sets the target label to the source in lower case.
    Lowercase,
    /// Sets the target label to the source in upper case.
    Uppercase,
}

/// A relabeling rule in the Prometheus format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RelabelConfig {
    /// Labels whose values are joined with `separator` to form the source value.
    pub source_labels: Vec<String>,
    /// Separator between the values of `source_labels`.
    pub separator: String,
    /// Regular expression that must match the whole source value.
    pub regex: String,
    /// Modulus of the `hashmod` action.
    pub modulus: u64,
    /// Label that receives the result. Required by most actions.
    pub target_label: String,
    /// Value written to `target_label`. `$1` refers to the first capture group of `regex`.
    pub replacement: String,
    /// Action to perform: `replace`, `keep`, `drop`, `keepequal`, `dropequal`, `hashmod`,
    /// `labelmap`, `labeldrop`, `labelkeep`, `lowercase` or `uppercase`.
    pub action: Action,
}

impl Default for RelabelConfig {
    fn default() -> Self {
        Self {
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            regex: "(.*)".to_owned(),
            modulus: 0,
            target_label: String::new(),
            replacement: "$1".to_owned(),
            action: Action::default(),
        }
    }
}

/// A validated relabeling rule with its compiled regular expression.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "RelabelConfig", into = "RelabelConfig")]
pub struct Rule {
    pub(crate) config: RelabelConfig,
    pub(crate) regex: Regex,
}

impl TryFrom<RelabelConfig> for Rule {
    type Error = String;

    fn try_from(config: RelabelConfig) -> Result<Self, String> {
        let needs_target = !matches!(
            config.action,
            Action::Keep | Action::Drop | Action::LabelMap | Action::LabelDrop | Action::LabelKeep
        );
        if needs_target && config.target_label.is_empty() {
            return Err(format!("relabel action {:?} requires target_label", config.action));
        }
        if config.action == Action::HashMod && config.modulus == 0 {
            return Err("relabel action HashMod requires a modulus greater than 0".to_owned());
        }
        let RelabelConfig { action, target_label, replacement, .. } = &config;
        let is_constant = !replacement.is_empty() && !replacement.contains('$');
        let types = MetricType::ALL.map(MetricType::as_str);
        if *action == Action::Replace
            && target_label == "__type__"
            && is_constant
            && !types.contains(&replacement.as_str())
        {
            return Err(format!(
                "{replacement:?} is invalid 'replacement' for replace action on __type__, use one \
                 of {}",
                types.join(", ")
            ));
        }
        let regex =
            compile_regex(&config.regex).map_err(|e| format!("invalid relabel regex: {e}"))?;
        Ok(Self { config, regex })
    }
}

impl From<Rule> for RelabelConfig {
    fn from(rule: Rule) -> Self {
        rule.config
    }
}

impl PartialEq for Rule {
    fn eq(&self, other: &Self) -> bool {
        self.config == other.config
    }
}
