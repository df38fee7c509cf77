//! The entries of the limit `blocked_queries`, and how they match requests.

use serde::{Deserialize, Serialize};
use varve_model::{MatchOp, Matcher};
use varve_promql::parse::{Options, parse_expr, parse_metric_selector};
use varve_promql::print::{normalize, normalize_selector};

use crate::Caller;

/// A blocked query as written in a limits file. A request must match all keys that are set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct BlockedQueryConfig {
    /// The PromQL query or series selector to block. Formatting, such as whitespace, quotes and the
    /// order of labels, is ignored.
    pub pattern: String,
    /// Whether `pattern` is a regular expression, which must match the whole query, either as it
    /// was sent or in its normalized form.
    pub regex: bool,
    /// UID of the Grafana dashboard whose queries are blocked.
    pub dashboard: String,
    /// ID of a panel. If set, only this panel of `dashboard` is blocked.
    pub panel: String,
    /// Explanation that is added to the error, such as a contact or a ticket.
    pub reason: String,
}

/// A validated entry of `blocked_queries`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "BlockedQueryConfig", into = "BlockedQueryConfig")]
pub struct BlockedQuery {
    config: BlockedQueryConfig,
    /// The condition on the text of a query, if any.
    text: Option<Matcher>,
}

/// The properties of a request by which it can be blocked.
pub struct QueryIdentity<'a> {
    /// The forms of the request's text: normalized and as sent, and each selector separately.
    pub texts: &'a [String],
    /// The origin of the request.
    pub caller: &'a Caller,
}

impl BlockedQuery {
    /// Returns whether this entry blocks a request.
    pub fn matches(&self, QueryIdentity { texts, caller }: &QueryIdentity<'_>) -> bool {
        let accepts = |expected: &str, actual: &str| expected.is_empty() || expected == actual;
        accepts(&self.config.dashboard, &caller.dashboard)
            && accepts(&self.config.panel, &caller.panel)
            && self.text.as_ref().is_none_or(|text| texts.iter().any(|form| text.matches(form)))
    }

    /// Describes the entry's conditions and its reason, for the error of a blocked request.
    pub fn describe(&self) -> String {
        let BlockedQueryConfig { pattern, regex, dashboard, panel, reason } = &self.config;
        let kind = if *regex { "regular expression" } else { "pattern" };
        let conditions = [(kind, pattern), ("dashboard", dashboard), ("panel", panel)];
        let conditions = conditions.iter().filter(|(_, value)| !value.is_empty());
        let conditions: Vec<_> =
            conditions.map(|(name, value)| format!("{name} `{value}`")).collect();
        match reason.as_str() {
            "" => conditions.join(" and "),
            reason => format!("{}: {reason}", conditions.join(" and ")),
        }
    }
}

impl TryFrom<BlockedQueryConfig> for BlockedQuery {
    type Error = String;

    fn try_from(config: BlockedQueryConfig) -> Result<Self, String> {
        let BlockedQueryConfig { pattern, regex, dashboard, panel, .. } = &config;
        let invalid = |cause: &str| format!("invalid entry in blocked_queries: {cause}");
        if !panel.is_empty() && dashboard.is_empty() {
            return Err(invalid("panel requires dashboard"));
        }
        let text = match (pattern.as_str(), *regex) {
            ("", true) => return Err(invalid("regex requires pattern")),
            ("", false) if dashboard.is_empty() => return Err(invalid("set pattern or dashboard")),
            ("", false) => None,
            (pattern, true) => {
                let matcher = Matcher::new(MatchOp::Regex, "", pattern);
                let matcher = matcher.map_err(|e| invalid(&e.to_string()))?;
                if !matcher.matches(pattern) && normalized(pattern).is_ok() {
                    return Err(invalid(&format!(
                        "remove `regex: true`, because pattern `{pattern}` is a query that the \
                         same regular expression does not match"
                    )));
                }
                Some(matcher)
            }
            (pattern, false) => {
                Some(Matcher::equal("", &normalized(pattern).map_err(|cause| invalid(&cause))?))
            }
        };
        Ok(Self { config, text })
    }
}

impl From<BlockedQuery> for BlockedQueryConfig {
    fn from(query: BlockedQuery) -> Self {
        query.config
    }
}

/// Returns the normalized text of a pattern.
fn normalized(pattern: &str) -> Result<String, String> {
    let options = Options::all();
    parse_expr(pattern, &options).map(|expr| normalize(&expr, &[])).or_else(|error| {
        // Remote read accepts selectors that PromQL rejects, such as `{job=~".*"}`.
        let matchers = parse_metric_selector(pattern, &options).map_err(|_| {
            let has_variable = pattern.trim_end_matches('$').contains('$');
            let hint = match has_variable {
                true => {
                    "Grafana replaces its variables before it sends a query, so block the panel"
                }
                false => "set `regex: true` if it is a regular expression",
            };
            format!("pattern `{pattern}` is not valid PromQL ({error}; {hint})")
        })?;
        Ok(normalize_selector(&matchers, &[]))
    })
}
