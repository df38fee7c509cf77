//! Alert state and the Alertmanager client, shared by the ruler and the sender monitor.
//!
//! [`alerts`] moves alerts through the pending, firing and resolved states as Prometheus does.
//! [`Notifier`] discovers Alertmanagers and sends them the alerts that are due.

pub mod alerts;
mod config;
mod metrics;
mod notify;
mod sink;

pub use config::{
    AlertingConfig, AlertmanagerConfig, Authorization, BasicAuth, DnsConfig, StaticConfig,
    TlsConfig,
};
pub use notify::{DeliveryFailure, Notifier, check_files};
pub use sink::{AlertSink, OutgoingAlert};
