//! Selects the alerts that are due, and passes them to their destination.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::Labels;

use crate::alerts::Alert;

/// An alert that is due to be sent, before relabeling. Times are in milliseconds since the epoch.
#[derive(Clone, Debug)]
pub struct OutgoingAlert {
    /// The labels that identify the alert within its tenant.
    pub labels: Labels,
    /// Whether the tenant is added as a label.
    pub has_tenant_label: bool,
    /// The expanded annotations.
    pub annotations: BTreeMap<String, String>,
    /// The time at which the alert began to fire.
    pub starts_ms: i64,
    /// The time at which the alert was resolved, or at which it expires unless it is resent.
    pub ends_ms: i64,
    /// The expression of the alerting rule, for the generator URL.
    pub expr: Arc<str>,
}

/// A destination of alerts.
pub trait AlertSink: Send + Sync {
    /// Queues the alerts of a tenant without waiting. Delivery is not guaranteed.
    fn send(&self, tenant: &str, alerts: Vec<OutgoingAlert>);

    /// Returns whether an alert that is sent for the first time gets its tenant as a label.
    fn labels_tenants(&self) -> bool;
}

impl dyn AlertSink + '_ {
    /// Queues the tenant's `alerts` that are due at `at` and marks them as sent. All times are in
    /// milliseconds.
    ///
    /// The end time of a firing alert is set to four times `interval` or `resend_delay` (whichever
    /// is longer) in the future. The alert therefore stays active through two failed evaluations
    /// and two failed requests. If it is not resent by its end time, the Alertmanager resolves it.
    pub fn send_due<'a>(
        &self,
        tenant: &str,
        alerts: impl Iterator<Item = &'a mut Alert>,
        at: i64,
        (interval, resend_delay): (i64, i64),
        expr: &str,
    ) {
        let until = at + 4 * interval.max(resend_delay);
        let expr = Arc::<str>::from(expr);
        let due = alerts.filter(|alert| alert.is_due(at, resend_delay));
        let outgoing = due.map(|alert| {
            alert.sent_ms = Some(at);
            OutgoingAlert {
                labels: alert.labels.clone(),
                has_tenant_label: *alert.has_tenant_label.get_or_insert(self.labels_tenants()),
                annotations: alert.annotations.clone(),
                starts_ms: alert.fired_ms.unwrap_or(at),
                ends_ms: alert.resolved_ms.unwrap_or(until),
                expr: Arc::clone(&expr),
            }
        });
        self.send(tenant, outgoing.collect());
    }
}
