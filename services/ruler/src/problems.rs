//! The problems that the ruler reports in the cluster status.

use std::collections::{BTreeMap, BTreeSet};

use varve_alerting::DeliveryFailure;
use varve_wire::v1::ClusterProblem;

use crate::Ruler;
use crate::late::Cause;
use crate::rules::GroupKey;

/// Maximum number of characters of an error or a label set in a problem.
const MAX_QUOTED_CHARS: usize = 300;
/// Delay from which a group is reported as a problem. It equals the threshold of `VarveRulesBehind`.
const REPORTED_DELAY_MS: i64 = 300_000;

impl Ruler {
    /// Returns the problems with this node's Alertmanagers, rule sources and groups.
    pub fn problems(&self) -> Vec<ClusterProblem> {
        let (mut failing, mut refusing) = (Vec::new(), Vec::new());
        for DeliveryFailure { address, refused_tenant, error } in self.deps.notifier.failing() {
            let error = printable(&error);
            match refused_tenant {
                None => failing.push(format!("failed to send alerts to {address}: {error}")),
                Some(tenant) => refusing.push(format!(
                    "{address} refused an invalid alert of tenant {tenant}: {error}"
                )),
            }
        }
        let (listing_errors, object_errors) = self.kubernetes_errors();
        let load_errors = self.load_errors.lock().clone();
        let all = [
            problems(
                ("Alertmanagers are failing", "VarveAlertsNotSent"),
                failing,
                "this Alertmanager does not receive alerts",
                "check that the Alertmanager is running and that its entry in ruler.alerting or in the \
                 tenant's alertmanagers limit is correct",
            ),
            problems(
                ("Alertmanagers refuse some alerts", "VarveAlertsNotSent"),
                refusing,
                "the invalid alerts cause no notifications; all other alerts are delivered",
                "correct the labels or annotations of the rule; this problem ends five minutes after \
                 the last refusal",
            ),
            problems(
                ("errors prevent rules from loading", "VarveRulesNotLoaded"),
                load_errors,
                "these rules are not loaded; their last valid version, if any, stays in effect",
                "fix the error; the rules are reloaded automatically",
            ),
            problems(
                ("rules are behind", "VarveRulesBehind"),
                self.delays(),
                "alerts keep their state, and recorded series end until the rules have caught up",
                "check the Alerts and Senders pages",
            ),
            problems(
                ("tenants have too many alerts", "VarveAlertLimitReached"),
                self.limited_tenants(),
                "the rule creates no new alerts; existing alerts fire and resolve as usual",
                "make the rule select fewer series, or raise the limit",
            ),
            problems(
                ("rules are failing", "VarveRulesFailing"),
                self.failing_rules(),
                "the series and alerts of the rule are missing or outdated",
                "resolve the evaluation error",
            ),
            self.duplicate_problems(),
            problems(
                ("listings of PrometheusRule objects are failing", "VarveRulesNotLoaded"),
                listing_errors,
                "changes to these objects are not applied; the known rules stay in effect",
                "check that the API server is reachable, and that Varve's service account may list \
                 prometheusrules",
            ),
            problems(
                ("PrometheusRule objects are invalid", "VarveRulesNotLoaded"),
                object_errors,
                "the object is not loaded; its last valid version, if any, stays in effect",
                "fix or delete the object; it is reloaded automatically",
            ),
        ];
        all.into_iter().flatten().collect()
    }

    /// Describes each cause of rules that are behind.
    fn delays(&self) -> BTreeSet<String> {
        let behind =
            self.supervisor.runners().into_iter().filter(|at| at.delay_ms() > REPORTED_DELAY_MS);
        let summaries = behind.filter_map(|runner| {
            let GroupKey { tenant, name, .. } = &runner.group().key;
            Some(match runner.wait().map(|(wait, _)| wait) {
                // The sender or the input rule is reported instead.
                Some(wait) if wait.cause == Cause::Group => return None,
                Some(wait) => format!("rules of tenant {tenant} are waiting for {}", wait.input),
                None => format!("rule group {name:?} of tenant {tenant} has overdue evaluations"),
            })
        });
        summaries.collect()
    }

    /// Describes the first rule of each tenant that has reached a limit on alerts.
    fn limited_tenants(&self) -> impl Iterator<Item = String> {
        let mut by_tenant = BTreeMap::new();
        for runner in self.supervisor.runners() {
            let Some((rule, error)) = runner.limited_rules().into_iter().next() else { continue };
            let GroupKey { tenant, name, .. } = &runner.group().key;
            by_tenant.entry(tenant.clone()).or_insert_with(|| {
                format!("rule {rule:?} in group {name:?} of tenant {tenant} {error}")
            });
        }
        by_tenant.into_values()
    }

    /// Describes each failing rule. The rules alternate between the tenants, because the cluster
    /// status lists only the first problems.
    fn failing_rules(&self) -> impl Iterator<Item = String> {
        let (mut counts, mut ranked) = (BTreeMap::new(), Vec::new());
        for runner in self.supervisor.runners() {
            let GroupKey { tenant, name, each, .. } = &runner.group().key;
            let each = each.as_ref().map(|each| {
                format!(" for {}", varve_model::Matcher::equal(&each.label, &each.value))
            });
            let group = format!("group {name:?}{} of tenant {tenant}", each.unwrap_or_default());
            for (rule, error) in runner.failing_rules() {
                let count = counts.entry(tenant.clone()).or_insert(0_usize);
                let error = printable(&error);
                ranked.push((*count, format!("rule {rule:?} in {group} is failing: {error}")));
                *count += 1;
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, summary)| summary)
    }
}

/// Returns one problem for each summary.
fn problems(
    (group, runbook): (&str, &str),
    summaries: impl IntoIterator<Item = String>,
    impact: &str,
    remedy: &str,
) -> Vec<ClusterProblem> {
    let (group, impact, remedy) = (group.to_owned(), impact.to_owned(), remedy.to_owned());
    let common =
        ClusterProblem { group, impact, remedy, runbook: runbook.to_owned(), ..Default::default() };
    summaries.into_iter().map(|summary| ClusterProblem { summary, ..common.clone() }).collect()
}

/// Shortens text that can contain input, and makes it safe to print to a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(MAX_QUOTED_CHARS).collect()
}
