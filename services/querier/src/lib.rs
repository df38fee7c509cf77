//! The querier evaluates PromQL over heads and blocks.
//!
//! ```text
//! HTTP (varve-api) ─▶ Service ─ queue ─▶ Engine ─ Session ─▶ ingesters, store-gateways
//! ```
//!
//! A query over several tenants or clusters is divided into parts (`sources.rs`). The parts for this
//! cluster are cached and sharded like any other query (`local.rs`), and together if their
//! selectors overlap (`parts.rs`).
//!
//! The querier stores only the selectors of its queries, in the bucket (`last_queried/`). They show
//! which metrics are unused (`unused/`).
//!
//! Each request is checked against `blocked_queries` (`admission.rs`). It is then tracked with its
//! cost until it ends (`activity/`).
//!
//! Each query runs on a blocking thread, so that evaluation never delays other requests. A query is
//! aborted when it times out, when its client disconnects, or when it exceeds its memory budget.

mod activity;
mod admission;
mod cache;
mod cardinality;
mod config;
mod execute;
mod features;
mod last_queried;
mod late_data;
mod limits;
mod lists;
mod local;
mod metrics;
mod parts;
mod querier;
mod query_log;
mod rounds;
mod run;
mod service;
mod sources;
mod spans;
mod unused;
mod usage;

pub use activity::{MAX_LOAD_MINUTES, merge_activity, parse_query_id};
pub use config::Config;
pub use features::{Features, UnknownFeature};
pub use last_queried::record_export;
pub use limits::CostLimits;
pub use service::{Service, StartError, start};
pub use unused::ClusterUses;
