//! Compacts blocks, builds rollups, applies retention and deletions, and collects garbage.
//!
//! ```text
//! every interval, for each tenant: expire ─▶ compact ─▶ erase ─▶ roll up ─▶ collect garbage
//!                                  catalog commits                          deletes objects
//! ```
//!
//! Any number of compactors may run concurrently. Their changes are ordinary catalog commits, so
//! one of two conflicting changes wins. Garbage collection deletes only objects that no catalog
//! version above the floor references. `plan` selects the blocks to compact, and
//! [`varve_block::compact()`] merges them.

mod compaction;
mod compactor;
mod config;
mod days;
mod erase;
mod expire;
mod metrics;
mod plan;
mod retention;
mod rollups;
mod tenant_locks;

#[cfg(test)]
mod tests;

pub use compactor::{CompactionSummary, Compactor, Deps, StartError, start};
pub use config::Config;
pub use retention::{Retention, RetentionSource};
