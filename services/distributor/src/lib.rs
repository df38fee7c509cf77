//! The distributor validates, limits and shards write requests and forwards them to partitions.
//!
//! ```text
//! api ── Writer::write ──▶ write ─▶ plan (walk, validate, cache, shard)
//!                            │        ▼
//!                            └──▶ forward ── Partitions::append_all ──▶ ingesters
//! ```
//!
//! [`Distributor`] implements `varve_service::Writer`. Start reading in `write.rs`, which handles
//! one request from start to end. A distributor has no durable state.

mod cache;
mod config;
mod distributor;
mod error;
mod forward;
mod grpc;
mod health;
mod inflight;
mod limits;
mod metrics;
mod partitions;
mod pending;
mod plan;
mod progress;
mod rate;
mod refusal;
mod relabel_warnings;
mod reply;
mod retention_rule;
mod sender_directory;
mod senders;
mod series_groups;
mod series_limits;
mod shard;
mod shared_call;
#[cfg(test)]
mod tests;
mod validate;
mod write;
mod write_limits;

pub use config::Config;
pub use distributor::{Deps, Distributor, start};
pub use error::WriteError;
pub use limits::{Limits, LimitsError, LimitsPatch, Overrides, OverridesConfig, RateLimitStatus};
pub use metrics::Metrics;
pub use partitions::{AppendFuture, GrpcPartitions, LocalIngester, Partitions};
pub use refusal::Reason;
pub use retention_rule::{RetentionRule, Selector};
pub use series_groups::{GroupOverride, SeriesGrouping};
