//! Limits the number of tenants, reports their usage and deletes them (docs/design/catalog.md).
//!
//! Every process runs a [`TenantManager`]. It exports the process's share of the usage, serves the
//! API by summing the shares of all nodes, and enforces the deletions that are recorded in the
//! bucket. One ingester, the *owner*, also exports the values that exist once per cluster, and
//! purges the tenants whose grace period has ended.

mod config;
mod copies;
mod creation;
mod deletion;
mod discovery;
mod grpc;
mod manager;
mod metrics;
mod purge;
mod records;
#[cfg(test)]
mod tests;
mod usage;
mod wipe;

pub use config::Config;
pub use manager::{Deps, KeptLimits, RecordedLimits, Roles, StoredSize, TenantManager};
pub use records::{check_not_deleted, recorded_state};
