//! Detects clusters that write with the same external labels (`SenderLabelCollision`). Their series
//! collide, and no query can separate them.
//!
//! A Kubernetes cluster is identified by the creation time of its `kube-system` namespace, which
//! kube-state-metrics exports. Without that metric, a collision appears as a series whose process
//! start time alternates. That evidence is weaker, because a scrape target behind a load balancer has
//! the same effect.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join;
use varve_alerting::alerts::{Condition, Conditions};
use varve_model::date::CivilTime;
use varve_model::{Error, Labels, TenantId};
use varve_promql::value::{InstantSample, Value};
use varve_service::Querier;

use crate::builtin;

pub(crate) const ALERT: &str = "SenderLabelCollision";
/// Maximum number of clusters that the summary of an alert describes.
const MAX_DESCRIBED_CLUSTERS: usize = 10;
/// The displayed expression for collisions of Kubernetes clusters.
const CLUSTER_COUNT_EXPR: &str = r#"count by (cluster, prometheus) (count_values by (cluster, prometheus) ("created", kube_namespace_created{namespace="kube-system"} or kube_namespace_created{exported_namespace="kube-system"})) > 1"#;
/// The query for the series whose start time has decreased by at least a minute, and decreases
/// repeatedly. The start time of one process only drifts slightly, and a restart increases it. The
/// servers of an HA pair that scrape themselves cause single decreases when they fail over.
const ALTERNATING_EXPR: &str = "max_over_time(process_start_time_seconds[5m] offset 5m) \
    - min_over_time(process_start_time_seconds[5m]) >= 60 \
    and resets(process_start_time_seconds[10m]) >= 4";
/// The query for the creation time of each `kube-system` namespace. The second selector covers
/// Prometheus servers that scrape without `honor_labels`.
const CREATED_EXPR: &str = r#"kube_namespace_created{namespace="kube-system"}
    or kube_namespace_created{exported_namespace="kube-system"}"#;

/// The expressions that select all series that the check reads.
pub const COLLISION_QUERIES: [&str; 2] = [CREATED_EXPR, ALTERNATING_EXPR];

/// Returns the expression that is displayed for the alert.
pub(crate) fn display_expr() -> String {
    format!("{CLUSTER_COUNT_EXPR} or count by (cluster, prometheus) ({ALTERNATING_EXPR})")
}

/// Returns an alert for each external label set that several clusters of the tenant use.
pub(crate) async fn find(
    querier: &dyn Querier,
    tenant: &TenantId,
    now: i64,
) -> Result<Conditions, Error> {
    let examples = format!("topk by (cluster, prometheus) (1, {ALTERNATING_EXPR})");
    let created = builtin::query(querier, tenant, CREATED_EXPR, now);
    let examples = builtin::query(querier, tenant, &examples, now);
    let (created, mut examples) = try_join(created, examples).await?;
    let mut alerts = collisions(&created);
    let known: BTreeSet<_> = alerts.keys().map(external_labels).collect();
    examples.retain(|example| !known.contains(&external_labels(&example.labels)));
    alerts.extend(examples.iter().filter_map(|example| alternating_alert(&example.labels)));
    Ok(alerts)
}

fn external_labels(labels: &Labels) -> (&str, &str) {
    (labels.get("cluster"), labels.get("prometheus"))
}

/// Returns the alert for a series whose process start time alternates.
fn alternating_alert(series: &Labels) -> Option<(Labels, Condition)> {
    let (cluster, prometheus) = external_labels(series);
    let (job, instance) = (series.get("job"), series.get("instance"));
    let summary = format!(
        "Several processes write the series of job {job:?}, instance {instance:?} as cluster \
         {cluster:?}, prometheus {prometheus:?}: process_start_time_seconds alternates. Give each \
         cluster a unique external label. If the target is a load balancer, scrape its backends \
         instead."
    );
    builtin::alert((ALERT, "warning"), (cluster, prometheus), summary, "1".to_owned())
}

fn collisions(series: &[InstantSample]) -> Conditions {
    // For each external label set, map the creation time of each cluster to the kube-state-metrics
    // instance that reported it.
    let mut label_sets: BTreeMap<(&str, &str), BTreeMap<i64, &str>> = BTreeMap::new();
    for InstantSample { labels, value, .. } in series {
        if let Value::Float(seconds) = value {
            let name = external_labels(labels);
            label_sets.entry(name).or_default().insert(*seconds as i64, labels.get("instance"));
        }
    }
    label_sets.retain(|_, clusters| clusters.len() > 1);
    let alert = |((cluster, prometheus), clusters): ((&str, &str), BTreeMap<i64, &str>)| {
        let describe = |(created, instance): (&i64, &&str)| {
            let created = CivilTime::from_unix(*created);
            format!("one created at {created}Z (kube-state-metrics at {instance:.200})")
        };
        let descriptions: Vec<String> =
            clusters.iter().take(MAX_DESCRIBED_CLUSTERS).map(describe).collect();
        let count = clusters.len();
        let summary = format!(
            "{count} Kubernetes clusters write as cluster {cluster:?}, prometheus {prometheus:?}, \
             so their series collide: {}. Give each cluster a unique label. With \
             kube-prometheus-stack, set prometheusSpec.externalLabels: {{cluster: NAME}}.",
            descriptions.join(", ")
        );
        builtin::alert((ALERT, "critical"), (cluster, prometheus), summary, count.to_string())
    };
    label_sets.into_iter().filter_map(alert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_with_equal_external_labels_collide() {
        let series = |cluster, instance, created: f64| {
            let pairs = [("cluster", cluster), ("prometheus", "m/k8s"), ("instance", instance)];
            let labels = Labels::from_pairs(pairs).unwrap();
            InstantSample { labels, time_ms: 0, value: Value::Float(created) }
        };
        let (one, other) = (1_700_000_000.0, 1_710_000_000.0);
        // No collision: two pods report the same cluster, and a second cluster has a different
        // label.
        let distinct = [series("a", "1", one), series("a", "2", one), series("b", "1", other)];
        assert_eq!(collisions(&distinct), BTreeMap::new());
        let alerts =
            collisions(&[series("", "10.0.0.1:8080", one), series("", "10.0.0.9:8080", other)]);
        let (labels, alert) = alerts.first_key_value().unwrap();
        assert_eq!((labels.get("prometheus"), &*alert.value), ("m/k8s", "2"));
        let text = &alert.annotations["summary"];
        for part in ["2023-11-14T22:13:20Z", "10.0.0.1:8080", "10.0.0.9:8080", "externalLabels"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
