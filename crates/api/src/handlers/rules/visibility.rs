//! Removes hidden label values from the rule groups that a user with label matchers receives.
//!
//! Rules read all series of their tenant, so hidden values can appear in `for_each` groups, alerts,
//! annotations, error messages and the rule definitions themselves.

use std::collections::BTreeMap;

use varve_model::{AccessMatchers, Error, MatchOp, Matcher, TENANT_LABEL, TenantId};
use varve_promql::parse::{Options, parse_expr};
use varve_wire::v1;

use crate::readable_values::{ReadableSenders, SENDER_LABELS, readable_values};
use crate::state::ProcessState;

/// The replacement for text that may contain hidden label values.
pub(crate) const HIDDEN: &str = "hidden because it may contain series that the user may not read";

/// Returns the parts of `groups` that the user may read.
///
/// # Errors
/// Fails if the readable values of a label cannot be determined.
pub(super) async fn visible_groups(
    state: &ProcessState,
    tenant: &TenantId,
    access: &AccessMatchers,
    groups: Vec<v1::RuleGroup>,
) -> Result<Vec<v1::RuleGroup>, Error> {
    if access.is_unrestricted() {
        return Ok(groups);
    }
    if access.rejects(TENANT_LABEL, tenant.as_str()) {
        return Ok(Vec::new());
    }
    let (mut visible, mut values_by_label) = (Vec::new(), BTreeMap::new());
    for mut group in groups {
        let (label, value) = (&group.for_each_label, &group.for_each_value);
        if access.rejects(label, value) {
            continue;
        }
        // The missing input can be a hidden sender, or the `for_each` group of a hidden value.
        let inputs = group.rules.iter_mut().map(|rule| &mut rule.waiting_for);
        for input in inputs.chain([&mut group.waiting_for]).filter(|input| !input.is_empty()) {
            *input = format!("input {HIDDEN}");
        }
        if let Some(name) = state.hidden_local_label(access) {
            for rule in &mut group.rules {
                rule.alerts.retain(|alert| alert.labels.contains_key(name));
            }
        }
        group.rules.retain_mut(|rule| restrict_rule(rule, access));
        if group.is_builtin && !group.rules.is_empty() {
            let readable = ReadableSenders::load(state, tenant, access).await?;
            group.rules.retain_mut(|rule| restrict_builtin_rule(rule, access, &readable));
        }
        let has_alerts = group.rules.iter().any(|rule| !rule.alerts.is_empty());
        if !label.is_empty() && !has_alerts && !access.depends_only_on(&[label]) {
            if !values_by_label.contains_key(label) {
                let values = readable_values(state, tenant, access, label).await?;
                values_by_label.insert(label.clone(), values);
            }
            if !values_by_label[label].contains(value) {
                continue;
            }
        }
        visible.push(group);
    }
    Ok(visible)
}

/// Removes hidden label values from a rule. Returns false if the whole rule must be hidden, because
/// it is written for hidden series and has no alert that the user may read.
fn restrict_rule(rule: &mut v1::Rule, access: &AccessMatchers) -> bool {
    rule.alerts.retain(|alert| access.allows(|name| alert.labels.get(name)));
    // A template can query any series, whatever the labels of its alert are.
    let has_query = |template: &str| template.contains("{{") && template.contains("query");
    for (name, _) in rule.annotations.iter().filter(|(_, template)| has_query(template)) {
        let expanded = rule.alerts.iter_mut().filter_map(|alert| alert.annotations.get_mut(name));
        expanded.for_each(|text| HIDDEN.clone_into(text));
    }
    for (name, _) in rule.labels.iter().filter(|(_, template)| has_query(template)) {
        let expanded = rule.alerts.iter_mut().filter_map(|alert| alert.labels.get_mut(name));
        expanded.for_each(|text| HIDDEN.clone_into(text));
    }
    if !rule.last_error.is_empty() {
        rule.last_error = format!("error {HIDDEN}");
    }
    let Ok(expr) = parse_expr(&rule.query, &Options::all()) else { return false };
    let selectors = expr.selectors();
    let matchers = selectors.iter().flat_map(|selector| &selector.matchers);
    let hidden: Vec<_> = matchers.filter(|m| names_hidden_value(m, access)).collect();
    if !hidden.is_empty() {
        rule.query = format!("# {HIDDEN}");
    }
    let sets_hidden_value = rule
        .labels
        .iter()
        .any(|(name, value)| !value.contains("{{") && access.rejects(name, value));
    let selects_hidden_value = hidden.iter().any(|m| m.op() == MatchOp::Equal);
    !rule.alerts.is_empty() || !(sets_hidden_value || selects_hidden_value)
}

/// Removes the built-in alerts of hidden senders. Returns whether the rule still has alerts.
fn restrict_builtin_rule(
    rule: &mut v1::Rule,
    access: &AccessMatchers,
    readable: &ReadableSenders,
) -> bool {
    rule.alerts.retain(|alert| readable.contains(|name| alert.labels.get(name)));
    if !access.depends_only_on(&SENDER_LABELS) {
        // A summary can name the job or instance of any series of the sender.
        let summaries = rule.alerts.iter_mut().flat_map(|alert| alert.annotations.values_mut());
        summaries.for_each(|text| HIDDEN.clone_into(text));
    }
    !rule.alerts.is_empty()
}

/// Returns whether the text of a matcher contains a label value that the user's matchers reject.
/// Each alternative of a regular expression counts as a value, unless it consists of wildcards.
fn names_hidden_value(matcher: &Matcher, access: &AccessMatchers) -> bool {
    let (name, text) = (matcher.name(), matcher.value());
    match matcher.op() {
        MatchOp::Equal | MatchOp::NotEqual => !text.is_empty() && access.rejects(name, text),
        MatchOp::Regex | MatchOp::NotRegex => text
            .split(['|', '(', ')', '^', '$'])
            .map(|part| part.trim_start_matches("?:").replace('\\', ""))
            .any(|part| part.contains(char::is_alphanumeric) && access.rejects(name, &part)),
    }
}
