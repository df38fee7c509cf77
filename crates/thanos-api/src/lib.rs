//! The Thanos StoreAPI, through which Thanos Query reads this cluster like a sidecar.
//!
//! ```text
//! Thanos Query ──▶ Info        every few seconds: supported APIs, labels and time range
//!              ──▶ Store       series with chunks, label names and label values
//!              ──▶ Exemplars, Metadata, Rules
//! ```
//!
//! [`Endpoint`] serves all five services from local series only, so Thanos and Varve can federate
//! each other without a loop.
//!
//! The `Query` service is deliberately not implemented. With that service, Thanos would count data
//! twice if both a sidecar and Varve have it.

mod endpoint;
mod exemplars;
mod info;
mod metadata;
mod rules;
mod store;

pub use endpoint::Endpoint;
