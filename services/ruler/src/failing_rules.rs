//! The cluster problems for the failing rules of all tenants.

use std::collections::BTreeMap;

use varve_wire::v1::ClusterProblem;

use crate::Ruler;
use crate::rules::GroupKey;

/// Maximum number of characters of an error or a label set in a problem.
const MAX_QUOTED_CHARS: usize = 300;

impl Ruler {
    /// Returns one problem for each failing rule of this node. The problems alternate between the
    /// tenants, because the cluster status lists only the first ones.
    pub(crate) fn failing_rule_problems(&self) -> Vec<ClusterProblem> {
        let (mut counts, mut ranked) = (BTreeMap::new(), Vec::new());
        for runner in self.supervisor.runners() {
            let group = runner.group();
            for (rule, error) in runner.failing_rules() {
                let count = counts.entry(group.key.tenant.clone()).or_insert(0_usize);
                ranked.push((*count, problem(&group.key, &rule, &error)));
                *count += 1;
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, problem)| problem).collect()
    }
}

/// Shortens text that can contain input, and makes it safe to print to a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(MAX_QUOTED_CHARS).collect()
}

fn problem(key: &GroupKey, rule: &str, error: &str) -> ClusterProblem {
    let GroupKey { tenant, name, each, .. } = key;
    let each = each.as_ref().map(|each| format!(" for {}={:?}", each.label, each.value));
    let error = printable(error);
    ClusterProblem {
        summary: format!(
            "rule {rule:?} in group {name:?}{} of tenant {tenant} is failing: {error}",
            each.unwrap_or_default()
        ),
        impact: "the series and alerts of the rule are missing or outdated".to_owned(),
        remedy: "resolve the evaluation error; see the runbook for VarveRulesFailing".to_owned(),
        group: "rules are failing".to_owned(),
        ..Default::default()
    }
}
