//! Retention rules, which set the retention of specific series.

use serde::{Deserialize, Serialize};
use varve_model::Matcher;
use varve_promql::parse::{Options, ParseError, parse_metric_selector};
use varve_runtime::config::HumanDuration;

/// A retention period for the series that match a selector.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RetentionRule {
    /// PromQL selector of the series, such as `{namespace="dev"}`.
    pub series: Selector,
    /// How long the samples of matching series are kept. 0 keeps them forever.
    pub keep: HumanDuration,
}

/// A parsed PromQL selector that retains its source text.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct Selector {
    text: String,
    matchers: Vec<Matcher>,
}

impl Selector {
    /// Returns the selector's matchers.
    pub fn matchers(&self) -> &[Matcher] {
        &self.matchers
    }
}

impl TryFrom<String> for Selector {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        let matchers = parse_metric_selector(&text, &Options::default())?;
        Ok(Self { text, matchers })
    }
}

impl From<Selector> for String {
    fn from(selector: Selector) -> Self {
        selector.text
    }
}

impl PartialEq for Selector {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}
