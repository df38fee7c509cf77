//! The built-in sender alerts as they appear in the rules API and in the cluster status.

use std::collections::BTreeMap;

use varve_alerting::alerts::{self, Alerts, Condition, Conditions};
use varve_model::{Error, Labels, TenantId};
use varve_promql::value::{InstantSample, QueryValue};
use varve_service::{Querier, internal_query};
use varve_wire::v1;

use crate::{Options, collision, growth, liveness, mismatch};

/// Maximum number of problems for the alerts of one name in one tenant.
const MAX_PROBLEMS: usize = 200;

/// Alert conditions that currently hold, by tenant.
pub(crate) type ConditionsByTenant = BTreeMap<String, Conditions>;

/// A built-in alert.
pub(crate) struct BuiltinAlert {
    pub(crate) name: &'static str,
    /// The text that follows the count when several of these alerts are merged into one problem.
    group: &'static str,
    impact: &'static str,
    remedy: &'static str,
}

pub(crate) const ALERTS: [BuiltinAlert; 5] = [
    BuiltinAlert {
        name: liveness::DOWN_ALERT,
        group: "senders are down",
        impact: "dashboards and alerts have no recent data from this sender",
        remedy: "check that the sender is running, and check its log for remote write errors; if \
                 it was decommissioned, remove it with the command shown on the Health page",
    },
    BuiltinAlert {
        name: liveness::BEHIND_ALERT,
        group: "senders are behind",
        impact: "dashboards and alerts have no recent data from this sender",
        remedy: "check the Senders page for refused samples, and the sender's queues and clock",
    },
    BuiltinAlert {
        name: collision::ALERT,
        group: "senders have colliding labels",
        impact: "queries mix up the series of these clusters",
        remedy: "give each cluster a unique value of the external label cluster",
    },
    BuiltinAlert {
        name: growth::ALERT,
        group: "senders have a cardinality spike",
        impact: "ingesters use more memory, and queries of these series are slower",
        remedy: "find the metric on the Series page and drop it with the write_relabel_configs \
                 limit",
    },
    BuiltinAlert {
        name: mismatch::ALERT,
        group: "HA pairs disagree in labels",
        impact: "these series are stored twice, so sums and quantiles are wrong",
        remedy: "give both replicas the same version, external labels and relabeling rules",
    },
];

/// Returns a PromQL expression with which users can inspect the condition of an alert.
///
/// The expression is for display only. The monitor evaluates the alert from distributor statistics
/// or from its own, more detailed queries.
pub(crate) fn display_expr(alert: &str, options: &Options) -> String {
    let present =
        |range: &str| format!("count by (cluster, prometheus) (present_over_time(up[{range}]))");
    match alert {
        collision::ALERT => collision::display_expr(),
        growth::ALERT => growth::display_expr(options.series_growth_threshold),
        mismatch::ALERT => mismatch::DISPLAY_EXPR.to_owned(),
        _ => format!("{} unless {}", present("7d"), present(&options.down_after.to_string())),
    }
}

/// Returns the labels and condition of a built-in alert, or `None` if the labels are invalid.
pub(crate) fn alert(
    (name, severity): (&str, &str),
    (cluster, prometheus): (&str, &str),
    summary: String,
    value: String,
) -> Option<(Labels, Condition)> {
    let kind = [("alertname", name), ("severity", severity)];
    let pairs = kind.into_iter().chain([("cluster", cluster), ("prometheus", prometheus)]);
    let annotations = BTreeMap::from([("summary".to_owned(), summary)]);
    Some((Labels::from_pairs(pairs).ok()?, Condition { annotations, value }))
}

/// Evaluates the query of a built-in alert at `now`. Partial results are accepted.
pub(crate) async fn query(
    querier: &dyn Querier,
    tenant: &TenantId,
    expr: &str,
    now: i64,
) -> Result<Vec<InstantSample>, Error> {
    let mut query = internal_query(querier, tenant, expr, now, true)?;
    // The tenant's read limits must not disable the alerts that monitor the tenant.
    (query.query.limits.series, query.query.limits.samples) = (0, 0);
    match querier.instant(tenant.clone(), query).await?.value {
        QueryValue::Vector(samples) => Ok(samples),
        _ => Err(Error::execution("query result is not a vector")),
    }
}

/// Presents a tenant's active alerts as a rule group with one rule for each alert name.
pub(crate) fn rule_group(alerts: &Alerts, options: &Options) -> v1::RuleGroup {
    let mut rules: BTreeMap<&str, v1::Rule> = BTreeMap::new();
    for alert in alerts.values().filter(|alert| alert.is_active()) {
        let name = alert.labels.get("alertname");
        let rule = rules.entry(name).or_insert_with(|| v1::Rule {
            name: name.to_owned(),
            query: display_expr(name, options),
            alerting: true,
            ..v1::Rule::default()
        });
        rule.alerts.push(alert.clone().into());
    }
    v1::RuleGroup {
        name: "senders".to_owned(),
        file: "varve".to_owned(),
        rules: rules.into_values().collect(),
        interval: 30.0,
        is_builtin: true,
        ..v1::RuleGroup::default()
    }
}

/// Returns one cluster problem for each of a tenant's active alerts, up to [`MAX_PROBLEMS`] per name.
pub(crate) fn problems(tenant: &str, alerts: &Alerts) -> Vec<v1::ClusterProblem> {
    let mut problems = Vec::new();
    for BuiltinAlert { name, group, impact, remedy } in ALERTS {
        let conditions = alerts::active_conditions(alerts, name).into_values().take(MAX_PROBLEMS);
        let summaries = conditions.flat_map(|condition| condition.annotations.into_values());
        problems.extend(summaries.map(|summary| v1::ClusterProblem {
            summary,
            impact: impact.to_owned(),
            remedy: format!("{remedy} (tenant {tenant})"),
            group: group.to_owned(),
            ..Default::default()
        }));
    }
    problems
}
