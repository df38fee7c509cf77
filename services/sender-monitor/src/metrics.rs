//! Per-sender metrics. Only the node that tracks the senders (the owner) exports values.

use prometheus::{GaugeVec, IntCounterVec, IntGauge, Opts, Registry};

/// The labels that identify a sender.
///
/// The names have a `sender_` prefix because Prometheus does not override a scraped `cluster`
/// label. Without the prefix, these series would appear to come from the sender's cluster instead
/// of Varve's.
const LABELS: [&str; 4] = ["tenant", "sender_cluster", "sender_prometheus", "sender_replica"];

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) lag: GaugeVec,
    pub(crate) samples: IntCounterVec,
    pub(crate) refused: IntCounterVec,
    pub(crate) collisions: IntGauge,
    pub(crate) growth: GaugeVec,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str, labels: &[&str]| {
            let counter = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        let gauge = |name: &str, help: &str, labels: &[&str]| {
            let gauge = GaugeVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(gauge.clone()))?;
            Ok::<_, prometheus::Error>(gauge)
        };
        let collisions = IntGauge::new(
            "varve_sender_label_collisions",
            "Number of external label sets that are used by more than one cluster.",
        )?;
        registry.register(Box::new(collisions.clone()))?;
        Ok(Self {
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
                &["tenant", "sender_cluster", "sender_prometheus", "sender_replica", "reason"],
            )?,
            collisions,
            growth: gauge(
                "varve_sender_series_growth",
                "Increase in the sender's series count over the last hour, if above the alert \
                 threshold.",
                &["tenant", "sender_cluster", "sender_prometheus"],
            )?,
        })
    }

    /// Removes the series of one sender, including its counters for the refusal `reasons`.
    pub(crate) fn remove<'a>(&self, sender: [&str; 4], reasons: impl Iterator<Item = &'a String>) {
        // An error only means that the series does not exist.
        let _ = self.lag.remove_label_values(&sender);
        let _ = self.samples.remove_label_values(&sender);
        let [tenant, cluster, prometheus, replica] = sender;
        for reason in reasons {
            let values = [tenant, cluster, prometheus, replica, reason];
            let _ = self.refused.remove_label_values(&values);
        }
    }

    /// Removes the series of all senders.
    pub(crate) fn reset(&self) {
        self.lag.reset();
        self.samples.reset();
        self.refused.reset();
        self.collisions.set(0);
        self.growth.reset();
    }
}
