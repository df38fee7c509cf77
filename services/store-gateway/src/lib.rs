//! The store-gateway serves series from blocks in the bucket, using size-limited caches.
//!
//! ```text
//! querier ── Store.Select(blocks) ─▶ Gateway ─ Readers ─ BlockReader ─▶ FileCache ─▶ bucket
//! ```
//!
//! Gateways do not own blocks. Any gateway can read any block, and the querier's choice only
//! affects cache locality. A gateway keeps no block list, so it can serve requests as soon as it
//! listens, regardless of the number of blocks.

mod admission;
mod config;
mod covered_digests;
mod filter_files;
mod gateway;
mod grpc;
mod lookups;
mod metadata;
mod metrics;
mod parallel;
mod readers;
mod scope;
mod select;
mod usage;

pub use config::Config;
pub use gateway::{Gateway, start};
