//! Distributed reads: fetches one tenant's series from the heads and blocks of the whole cluster.
//!
//! ```text
//!            ┌─ pin the catalog's newest version
//! Session ───┤─ Select ─▶ ingesters (heads)          ─┐
//!            └─ Select ─▶ store-gateways (blocks)     ─┴─▶ merge ─▶ Series
//!                 ▲  if a head dropped data that is only in a newer version: pin it, read again
//! ```
//!
//! A [`Reader`] holds the state that all requests of a process share. A [`Session`] serves one
//! request of one tenant and is the PromQL engine's source of series. The [`seam`] module ensures
//! that no sample is missed while it moves from a head to a block. The response formats are defined
//! in `varve_store_rpc`. The [`ShardService`] divides large queries among the queriers.

pub mod seam;

mod block_request;
mod block_retry;
mod budget;
mod cache_key;
mod cardinality;
mod config;
mod cost;
mod coverage;
mod data_state;
mod error;
mod estimate;
mod fan_out;
mod heads;
mod labels;
mod late;
mod leaders;
mod liveness;
mod lookups;
mod metrics;
mod once_read;
mod peer;
mod resolution_plan;
mod select;
mod select_result;
mod series_cache;
mod series_index;
mod session;
mod shards;
mod shared_reads;
mod source;
mod stores;
mod tails;
mod tolerance;
mod unreadable_blocks;
mod usage;

pub use varve_block::{BlockEntry, Estimate};

pub use budget::{Budgets, QueryBudget};
pub use cache_key::ShippedDataKey;
pub use config::QueryConfig;
pub use cost::{Cost, CostSink, Meter};
pub use coverage::Coverage;
pub use data_state::DataState;
pub use labels::ResultSender;
pub use metrics::Metrics;
pub use session::{Reader, Session};
pub use shards::{ShardService, ShardingConfig};
pub use source::SessionSource;
pub use tolerance::Tolerance;
pub use usage::Usage;

#[cfg(test)]
mod tests;
