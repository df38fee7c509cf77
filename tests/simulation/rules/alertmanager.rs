//! A record of the notifications that the rulers send.

use std::sync::Mutex;

use varve_alerting::{AlertSink, OutgoingAlert};
use varve_model::Labels;
use varve_runtime::{Clock, SystemClock};

/// A notification. Times are in milliseconds since the epoch.
#[derive(Clone, Debug)]
pub(super) struct Notification {
    pub(super) labels: Labels,
    pub(super) received_ms: i64,
    pub(super) ends_ms: i64,
}

#[derive(Default)]
pub(super) struct Alertmanager(Mutex<Vec<Notification>>);

impl Alertmanager {
    pub(super) fn notifications(&self) -> Vec<Notification> {
        self.0.lock().unwrap().clone()
    }
}

impl AlertSink for Alertmanager {
    fn send(&self, _tenant: &str, alerts: Vec<OutgoingAlert>) {
        let received_ms = SystemClock.now_ms();
        for OutgoingAlert { labels, ends_ms, .. } in alerts {
            tracing::debug!(%labels, is_firing = ends_ms > received_ms, "received a notification");
            self.0.lock().unwrap().push(Notification { labels, received_ms, ends_ms });
        }
    }

    fn labels_tenants(&self) -> bool {
        false
    }
}
