//! Per-sender metrics. Only the owner exports values.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, IntCounterVec, IntGauge, Opts};

use crate::owner::Owner;
use crate::table::SenderTable;
use crate::{collision, growth};

/// The labels that identify a sender.
///
/// The names have a `sender_` prefix because Prometheus does not override a scraped `cluster`
/// label. Without the prefix, these series would appear to come from the sender's cluster instead
/// of Varve's.
const LABELS: [&str; 4] = ["tenant", "sender_cluster", "sender_prometheus", "sender_replica"];

/// A collector that reads the sender table at each scrape.
pub(crate) struct SenderMetrics {
    table: Arc<Mutex<SenderTable>>,
    owner: Arc<Mutex<Option<Owner>>>,
    lag: GaugeVec,
    samples: IntCounterVec,
    refused: IntCounterVec,
    collisions: IntGauge,
    growth: GaugeVec,
    gaps: GaugeVec,
}

impl SenderMetrics {
    pub(crate) fn new(
        table: Arc<Mutex<SenderTable>>,
        owner: Arc<Mutex<Option<Owner>>>,
    ) -> Result<Self, prometheus::Error> {
        let counter =
            |name, help, labels: &[&str]| IntCounterVec::new(Opts::new(name, help), labels);
        let gauge = |name, help, labels: &[&str]| GaugeVec::new(Opts::new(name, help), labels);
        Ok(Self {
            table,
            owner,
            lag: gauge(
                "varve_sender_lag_seconds",
                "Age of the newest sample received from the sender.",
                &LABELS,
            )?,
            samples: counter(
                "varve_sender_samples_total",
                "Total number of samples received from the sender.",
                &LABELS,
            )?,
            refused: counter(
                "varve_sender_refused_samples_total",
                "Total number of samples from the sender that were refused, by reason.",
                &[&LABELS[..], &["reason"]].concat(),
            )?,
            collisions: IntGauge::new(
                "varve_sender_label_collisions",
                "Number of external label sets that are used by more than one cluster.",
            )?,
            gaps: gauge(
                "varve_sender_gap_seconds",
                "Total length of the periods that the sender has not delivered, and that can be repaired.",
                &LABELS[..3],
            )?,
            growth: gauge(
                "varve_sender_series_growth",
                "Increase in the sender's series count over the last hour, if above the alert \
                 threshold.",
                &LABELS[..3],
            )?,
        })
    }

    fn collectors(&self) -> [&dyn Collector; 6] {
        [&self.lag, &self.samples, &self.refused, &self.collisions, &self.growth, &self.gaps]
    }

    fn fill(&self) {
        let table = self.table.lock();
        let Some(owner) = &*self.owner.lock() else { return };
        for sender in table.status().senders {
            let labels = [&sender.tenant, &sender.cluster, &sender.prometheus, &sender.replica];
            let lag_ms = table.polled_ms.saturating_sub(sender.newest_ms);
            self.lag.with_label_values(&labels).set(lag_ms as f64 / 1_000.0);
            self.samples.with_label_values(&labels).inc_by(sender.samples);
            for (reason, count) in &sender.refused {
                self.refused.with_label_values(&[&labels[..], &[reason]].concat()).inc_by(*count);
            }
        }
        for (id, server) in &owner.servers {
            let total_ms: i64 = server.gaps.reported().map(|gap| gap.end_ms - gap.start_ms).sum();
            let labels = [&id.tenant, &id.cluster, &id.prometheus];
            self.gaps.with_label_values(&labels).set(total_ms as f64 / 1_000.0);
        }
        for ((tenant, alert), conditions) in &owner.checks {
            for (labels, condition) in conditions {
                if *alert == collision::ALERT {
                    self.collisions.inc();
                } else if *alert == growth::ALERT {
                    let labels = [tenant.as_str(), labels.get("cluster"), labels.get("prometheus")];
                    let growth = condition.value.parse().unwrap_or(0.0);
                    self.growth.with_label_values(&labels).set(growth);
                }
            }
        }
    }
}

impl Collector for SenderMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.collectors().into_iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // Each scrape fills new metrics, so that the series of forgotten senders end.
        let (table, owner) = (Arc::clone(&self.table), Arc::clone(&self.owner));
        let Ok(metrics) = Self::new(table, owner) else { return Vec::new() };
        metrics.fill();
        metrics.collectors().into_iter().flat_map(Collector::collect).collect()
    }
}
