//! The ingester hosts partitions: it appends samples to the WAL and the head, seals them, ships
//! them as blocks, and serves recent data to queries.
//!
//! ```text
//! distributor ─ Ingest.Append ─▶ WAL ─▶ head ─ seal ─▶ files
//! querier ─ Store.Select ─▶ head          └─ cut ─▶ block ─▶ bucket ─▶ catalog ─▶ Shipped
//! ```
//!
//! Samples are acknowledged once they are in the WAL, and dropped from the head once they are in
//! the catalog. Any step in between can be interrupted and is resumed at the next start
//! (`ship.rs`).

mod active;
mod admission;
mod append;
mod append_many;
mod build;
mod cardinality;
mod config;
mod confirm;
mod consensus;
mod coverage;
mod delete;
mod disk;
mod disk_pressure;
mod earlier_heads;
mod error;
mod final_ship;
mod grpc;
mod handover;
mod health;
mod host;
mod hosted;
mod ingester;
mod leadership;
mod links;
mod lookups;
mod metrics;
mod quarantine;
mod reach;
mod read_limiter;
mod recovery;
mod replicas;
mod scope;
mod scrub;
mod seal;
mod select;
mod series_handover;
mod series_memory;
mod series_usage;
mod ship;
mod shipped_reads;
mod unopened;
mod usage;

pub use config::Config;
pub use coverage::{RequestCoverage, UncoveredGroup};
pub use error::IngesterError;
pub use final_ship::FinalShipment;
pub use ingester::{Deps, Ingester, StartedIngester, start};
