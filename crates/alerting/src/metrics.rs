//! Metrics for the notifier. They have the `varve_ruler_` prefix because the notifier runs with the
//! ruler role.

use prometheus::{IntCounterVec, Registry, register_int_counter_vec_with_registry};

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) alerts_sent: IntCounterVec,
    pub(crate) alerts_dropped: IntCounterVec,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str| {
            register_int_counter_vec_with_registry!(name, help, &["alertmanager"], registry)
        };
        Ok(Self {
            alerts_sent: counter(
                "varve_ruler_alerts_sent_total",
                "Total number of alerts sent successfully, by Alertmanager URL.",
            )?,
            alerts_dropped: counter(
                "varve_ruler_alerts_dropped_total",
                "Total number of alerts dropped because the request failed or the queue was full, \
                 by Alertmanager URL.",
            )?,
        })
    }
}
