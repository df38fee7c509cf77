//! Query federation: combines series from remote clusters with local ones behind one endpoint.
//!
//! ```text
//! engine ── parts ──▶ members ─┬─▶ local cluster ── results cache and shards
//!                              ├─▶ cluster us ── /api/v1/execute ──▶ another Varve
//!                              ├─▶ cluster edge ── PromQL or remote read ──▶ Prometheus
//!                              └─▶ cluster old ── PromQL or StoreAPI ──▶ a Thanos component
//! ```
//!
//! Each member has its own value of one label ([`SourceLabel`]). The label is added to all of the
//! member's series before matchers, functions or aggregations see them. Matchers on that label
//! select which members are queried. Clusters with the same value divide their member by time, or
//! are deduplicated (`time_bounds`). A [`Request`] is one query or list request across all clusters,
//! and tracks what its result lacks. Local rule results keep their stored value of the label
//! (`rule_results`). A request for several tenants reads a cluster without tenants once (`shared`).

mod batches;
mod circuit_breaker;
mod client;
mod cluster;
mod config;
mod copies;
mod divided;
mod execute;
mod external_labels;
mod fetch;
mod ha_dedup;
mod health;
mod http;
mod lazy_source;
mod lists;
mod members;
mod merge;
mod origin;
mod overlapping;
mod progress;
mod prometheus_client;
mod pushdown;
mod remote_lists;
mod remote_source;
mod request;
mod restricted;
mod rule_results;
mod selector;
mod shared;
mod standard;
mod subset;
mod tenants;
mod thanos;
mod time_bounds;

pub use cluster::Federation;
pub use config::{ClusterConfig, Config, ConfigError, Kind, StoreApiConfig, Strategy};
pub use divided::{DividedSource, Evaluator, Store};
pub use execute::{ExecuteReport, ExecuteResponse, decode_parts};
pub use external_labels::ExternalLabels;
pub use fetch::{PrometheusReader, SeriesReader, fetch};
pub use lists::{
    Exemplars, FamilyMetadata, ListFuture, ListQuery, ListResult, ListSource, ListUnion,
};
pub use origin::Origin;
pub use progress::ClusterProgress;
pub use request::{Request, RequestOptions};
pub use shared::{MergedLists, Stores};
pub use time_bounds::Timestamp;
pub use varve_promql::source::SourceLabel;
