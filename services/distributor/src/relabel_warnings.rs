//! Finds the `write_relabel_configs` that can give different series the same labels.

use varve_relabel::{Action, RelabelConfig};

use crate::LimitsPatch;

/// Labels that usually distinguish series. Setting any other label is assumed to add that label.
const IDENTIFYING_LABELS: [&str; 4] = ["container", "instance", "node", "pod"];

/// Returns a warning for each rule in the limits of `owner` that can merge series.
pub(crate) fn merge_warnings(owner: &str, limits: &LimitsPatch) -> Vec<String> {
    let rules = limits.write_relabel_configs.iter().flatten().enumerate();
    let warnings = rules.filter_map(|(i, rule)| {
        let effect = merging_effect(&rule.clone().into())?;
        Some(format!(
            "limits of {owner}: write_relabel_configs[{i}] {effect}. Series that become identical \
             are merged, not summed, so rate and sum return wrong results; unless the remaining \
             labels are unique, drop the series or aggregate them with a recording rule"
        ))
    });
    warnings.collect()
}

/// Describes how a rule discards label values, or returns `None` if it keeps them.
fn merging_effect(rule: &RelabelConfig) -> Option<String> {
    let RelabelConfig { source_labels, regex, target_label, replacement, .. } = rule;
    let is_empty = replacement.is_empty() || (source_labels.is_empty() && replacement == "$1");
    let overwrites =
        source_labels.contains(target_label) || IDENTIFYING_LABELS.contains(&target_label.as_str());
    match rule.action {
        Action::LabelDrop if regex.starts_with("__tmp") && !regex.contains('|') => None,
        Action::LabelDrop => Some(format!("removes the labels that match {regex:?}")),
        Action::LabelKeep => Some(format!("removes the labels that do not match {regex:?}")),
        // These rules rename a metric, or set its metadata or a temporary label.
        _ if target_label.starts_with("__") => None,
        Action::Replace if is_empty => Some(format!("removes the label {target_label:?}")),
        Action::Replace | Action::HashMod if overwrites => {
            Some(format!("overwrites the label {target_label:?}"))
        }
        _ => None,
    }
}
