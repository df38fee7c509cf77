//! Metrics for the notifier. They have the `varve_ruler_` prefix because the notifier runs with the
//! ruler role.

use prometheus::{IntCounterVec, Opts, Registry};

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) alerts_sent: IntCounterVec,
    pub(crate) alerts_dropped: IntCounterVec,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str, labels: &[&str]| {
            let counter = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        Ok(Self {
            alerts_sent: counter(
                "varve_ruler_alerts_sent_total",
                "Total number of alerts sent successfully, by Alertmanager URL.",
                &["alertmanager"],
            )?,
            alerts_dropped: counter(
                "varve_ruler_alerts_dropped_total",
                "Total number of alerts dropped because the request failed or the queue was full, \
                 by Alertmanager URL.",
                &["alertmanager"],
            )?,
        })
    }
}
