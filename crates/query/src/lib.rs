//! Distributed reads: one tenant's series out of heads and blocks, wherever
//! they are.
//!
//! ```text
//!            ┌─ pin the catalog's newest version
//! Session ───┤─ Select ─▶ ingesters (heads)          ─┐
//!            └─ Select ─▶ store-gateways (blocks)     ─┴─▶ merge ─▶ Series
//!                 ▲  a head released data to a newer version: pin anew, redo
//! ```
//!
//! [`Reader`] knows the cluster; a [`Session`] is one request of one tenant
//! and is what the engine reads from. [`seam`] holds the rule that makes heads
//! and blocks add up, `varve_store_rpc` what processes exchange.

pub mod seam;

mod budget;
mod cardinality;
mod config;
mod coverage;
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
mod peer;
mod resolution_plan;
mod select;
mod select_result;
mod session;
mod settled;
mod source;
mod stores;
mod usage;
mod wide;

pub use varve_block::{BlockEntry, Estimate};

pub use budget::{Budgets, QueryBudget};
pub use config::QueryConfig;
pub use coverage::Coverage;
pub use labels::Taker;
pub use metrics::Metrics;
pub use session::{Reader, Session};
pub use settled::Settled;
pub use usage::Usage;

#[cfg(test)]
mod tests;
