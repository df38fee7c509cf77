//! Reduces a selector to the matchers that determine which stored metrics it reads.

use varve_model::{METRIC_NAME, MatchOp, Matcher, TENANT_LABEL};
use varve_promql::ast::Expr;
use varve_promql::classic::Conversion;
use varve_promql::engine::EngineOptions;
use varve_promql::source::SourceLabel;

/// The label name, operator and value of a matcher.
pub(crate) type Term<'a> = (&'a str, &'static str, &'a str);

/// The operator of a term that names the label whose values a request has listed. Release 0.2.0
/// ignores this term, and counts the other terms as a read.
pub(super) const LISTED_LABEL_OP: &str = "values";

/// Calls `visit` with the matchers of each read of a query, including its implicit reads.
pub(crate) fn for_each_read(
    query: &Expr,
    options: &EngineOptions,
    mut visit: impl FnMut(&[Matcher]),
) {
    for selector in query.selectors() {
        visit(&selector.matchers);
        if let Some(conversion) = Conversion::of(options, &selector.matchers) {
            visit(conversion.native_matchers());
        }
    }
    if query.calls("info") {
        visit(&[Matcher::equal(METRIC_NAME, "target_info")]);
    }
}

/// Returns the terms that select at least the stored metrics that `matchers` read, or `None` if the
/// selector matches every metric. `added` are the labels that the request adds to stored series.
pub(crate) fn terms<'a>(
    matchers: &'a [Matcher],
    added: &'a [SourceLabel],
) -> Option<Vec<Term<'a>>> {
    // Keeping only the name gives all selectors of a metric one record.
    let has_name = matchers.iter().any(selects_names);
    let kept = matchers.iter().filter(|m| !has_name || m.name() == METRIC_NAME);
    Some(stored_terms(kept, added)).filter(|terms| !terms.is_empty())
}

/// Returns the terms of a request that needs only the metrics that provide the values of `label`.
/// Returns `None` for a list of all label names, whose `label` is empty.
pub(super) fn label_value_terms<'a>(
    label: &'a str,
    matchers: &'a [Matcher],
    added: &'a [SourceLabel],
) -> Option<Vec<Term<'a>>> {
    let mut terms = stored_terms(matchers.iter(), added);
    if terms.is_empty() && label.is_empty() {
        return None;
    }
    let stored = added.iter().find(|one| one.sets(label)).map_or(label, SourceLabel::name);
    terms.push((stored, LISTED_LABEL_OP, ""));
    Some(terms)
}

/// Returns the terms of the `matchers` that can exclude a stored series.
fn stored_terms<'a>(
    matchers: impl Iterator<Item = &'a Matcher>,
    added: &'a [SourceLabel],
) -> Vec<Term<'a>> {
    let stored = |m: &'a Matcher| {
        let name = match added.iter().find(|label| label.sets(m.name())) {
            Some(label) if label.name() == m.name() => return None,
            Some(label) => label.name(),
            None => m.name(),
        };
        (name != TENANT_LABEL).then_some((name, m.op().as_str(), m.value()))
    };
    matchers.filter(|m| !matches_every_metric(m)).filter_map(stored).collect()
}

/// Returns whether `matcher` selects particular metrics by their name.
pub(super) fn selects_names(matcher: &Matcher) -> bool {
    matcher.name() == METRIC_NAME
        && matches!(matcher.op(), MatchOp::Equal | MatchOp::Regex)
        && !matches_every_metric(matcher)
}

fn matches_every_metric(matcher: &Matcher) -> bool {
    match (matcher.op(), matcher.value()) {
        (MatchOp::Regex, ".*") => true,
        (MatchOp::Regex, ".+") | (MatchOp::NotEqual | MatchOp::NotRegex, "") => {
            matcher.name() == METRIC_NAME
        }
        _ => false,
    }
}
