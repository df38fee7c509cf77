//! Metrics for rule evaluation.

use prometheus::{
    Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry,
    register_histogram_with_registry, register_int_counter_vec_with_registry,
    register_int_counter_with_registry, register_int_gauge_vec_with_registry,
    register_int_gauge_with_registry,
};

use crate::late::Cause;

pub(crate) struct Metrics {
    pub(crate) evaluations: IntCounterVec,
    pub(crate) group_duration: Histogram,
    pub(crate) lag: Histogram,
    pub(crate) missed: IntCounter,
    pub(crate) unsent_alerts: IntCounter,
    pub(crate) groups: IntGauge,
    pub(crate) delay: IntGauge,
    waiting: IntGaugeVec,
    pub(crate) active_alerts: IntGauge,
    pub(crate) alert_bytes: IntGauge,
    pub(crate) limited_rules: IntGauge,
    pub(crate) duplicate_metrics: IntGauge,
    pub(crate) load_errors: IntGauge,
    pub(crate) invalid_objects: IntGauge,
    pub(crate) failed_listings: IntGauge,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let gauge = |name, help| register_int_gauge_with_registry!(name, help, registry);
        let counter = |name, help| register_int_counter_with_registry!(name, help, registry);
        let histogram = |name, help| {
            let buckets = vec![0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 60.0];
            register_histogram_with_registry!(name, help, buckets, registry)
        };
        Ok(Self {
            waiting: register_int_gauge_vec_with_registry!(
                "varve_ruler_waiting_groups",
                "Number of rule groups with a rule that waits for input, by cause (cluster, outage or group).",
                &["cause"],
                registry,
            )?,
            evaluations: register_int_counter_vec_with_registry!(
                "varve_ruler_evaluations_total",
                "Total number of rule evaluations, by outcome (ok or failed).",
                &["outcome"],
                registry,
            )?,
            group_duration: histogram(
                "varve_ruler_group_duration_seconds",
                "Duration of rule group evaluations.",
            )?,
            lag: histogram(
                "varve_ruler_evaluation_lag_seconds",
                "Delay between the scheduled and the actual start of rule group evaluations.",
            )?,
            missed: counter(
                "varve_ruler_missed_evaluations_total",
                "Total number of group evaluations skipped because earlier ones took too long.",
            )?,
            unsent_alerts: counter(
                "varve_ruler_unsent_alerts_total",
                "Total number of alerts that began and ended in missed evaluations, and were never sent.",
            )?,
            delay: gauge(
                "varve_ruler_max_delay_seconds",
                "Time by which the oldest rule evaluation that has yet to run is overdue.",
            )?,
            groups: gauge(
                "varve_ruler_groups",
                "Number of rule groups that this process evaluates.",
            )?,
            active_alerts: gauge(
                "varve_ruler_active_alerts",
                "Number of pending and firing alerts in the groups that this process evaluates.",
            )?,
            alert_bytes: gauge(
                "varve_ruler_alert_bytes",
                "Memory of alerts that counts toward ruler.max_alert_memory, in bytes.",
            )?,
            limited_rules: gauge(
                "varve_ruler_limited_rules",
                "Number of rules that cannot create alerts because of max_alerts or \
                 ruler.max_alert_memory.",
            )?,
            duplicate_metrics: gauge(
                "varve_ruler_duplicate_metrics",
                "Number of metrics that both a sender and a recording rule of this process write.",
            )?,
            load_errors: gauge(
                "varve_ruler_failed_rule_files",
                "Number of rule files and rule groups that failed to load in the last attempt, and of \
                 patterns that match no file.",
            )?,
            invalid_objects: gauge(
                "varve_ruler_kubernetes_invalid_objects",
                "Number of selected PrometheusRule objects that are invalid.",
            )?,
            failed_listings: gauge(
                "varve_ruler_kubernetes_failed_listings",
                "Number of listings of PrometheusRule objects that failed in the last attempt.",
            )?,
        })
    }

    /// Sets the number of waiting groups.
    pub(crate) fn set_waiting(&self, causes: &[Cause]) {
        let labels =
            [(Cause::Cluster, "cluster"), (Cause::Outage, "outage"), (Cause::Group, "group")];
        for (cause, label) in labels {
            let groups = causes.iter().filter(|other| **other == cause).count();
            self.waiting.with_label_values(&[label]).set(groups as i64);
        }
    }
}
