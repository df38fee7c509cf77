//! Query federation: combines series from remote clusters with local ones behind one endpoint.
//!
//! ```text
//! engine ── select ──▶ Union ─┬─▶ local series
//!                             ├─▶ cluster us ── remote read ──▶ another Varve or Prometheus
//!                             ├─▶ cluster old ── StoreAPI ──▶ a Thanos component
//!                             └─▶ …
//! ```
//!
//! Each cluster has its own value of one label ([`SourceLabel`]). The label is added to all of the
//! cluster's series before matchers, functions or aggregations see them. Matchers on that label
//! select which clusters are queried. A [`Request`] is one query or list request across all
//! clusters, and tracks which clusters are missing from its result. Local rule results keep
//! their stored value of the label (`rule_results`).

mod batches;
mod circuit_breaker;
mod client;
mod cluster;
mod config;
mod execution;
mod external_labels;
mod fetch;
mod ha_dedup;
mod http;
mod label;
mod lists;
mod merge;
mod overlapping;
mod prometheus_client;
mod remote_lists;
mod remote_source;
mod request;
mod rule_results;
mod selector;
mod subset;
#[cfg(test)]
mod tests;
mod thanos;
mod union;
mod unlimited;

pub use cluster::Federation;
pub use config::{ClusterConfig, Config, ConfigError, Kind, StoreApiConfig, Strategy};
pub use execution::Execution;
pub use fetch::fetch;
pub use label::{SourceLabel, SourceSelector};
pub use lists::{
    Exemplars, FamilyMetadata, ListFuture, ListQuery, ListResult, ListSource, ListUnion,
};
pub use request::Request;
pub use union::Union;
