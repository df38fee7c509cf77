//! Builds selectors.

use varve_model::{METRIC_NAME, MatchOp, Matcher};

/// Returns a matcher for the series that have the label `name`.
pub(crate) fn has_label(name: &str) -> Matcher {
    Matcher::new(MatchOp::NotEqual, name, "").expect("only regular expressions can be invalid")
}

/// Returns an equivalent selector that Prometheus accepts. Prometheus requires at least one matcher
/// that does not match the empty string.
pub(crate) fn non_empty(mut matchers: Vec<Matcher>) -> Vec<Matcher> {
    if matchers.iter().all(Matcher::matches_empty) {
        matchers.push(has_label(METRIC_NAME));
    }
    matchers
}

/// Adds `matchers` to each selector. An empty list of selectors represents all series.
pub(crate) fn narrow(selectors: &[Vec<Matcher>], matchers: &[Matcher]) -> Vec<Vec<Matcher>> {
    match selectors {
        [] => vec![matchers.to_vec()],
        _ => selectors.iter().map(|selector| [selector.as_slice(), matchers].concat()).collect(),
    }
}
