//! Client for the cluster administration API, used by `varve cluster`, `varve tenants` and
//! `varve rules`.
//!
//! [`AdminClient`] sends the HTTP requests. The functions in [`commands`] combine them and
//! return the text to show to the operator.

mod backfill;
mod client;
pub mod commands;
mod format;
mod query_report;
mod resource_report;
pub mod tenants;
mod unused_metrics;
mod zones;

pub use backfill::{BackfillOptions, backfill};
pub use client::{AdminClient, ClientOptions};
pub use unused_metrics::unused_metrics;

/// The error of a request or command. Its message is shown to the user.
pub type ClientError = Box<dyn std::error::Error + Send + Sync>;
