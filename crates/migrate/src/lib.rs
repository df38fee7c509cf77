//! Tools for migrating data to and from Varve.
//!
//! [`import`] converts Prometheus, Thanos, Mimir, Cortex and VictoriaMetrics data to Varve blocks,
//! and [`export`] writes Prometheus blocks. The two formats order series differently, so both use
//! an external sort on the local disk (`sorter`). [`parquet_export`] writes plain Parquet files for
//! analytics tools. [`commands`] implements `varve tools` on top of these modules, and adds query
//! comparison and catalog rebuilds. It also implements `varve backup` and `varve restore` with
//! `varve-backup`, and [`restore`] imports from a backup into a running cluster.
//! [`repair`] fills the gaps of a sender from its own storage.

pub mod commands;
pub mod export;
pub mod import;
pub mod parquet_export;
pub mod repair;
pub mod restore;

mod compare;
mod endpoint;
mod error;
mod ingesters;
mod location;
mod scratch;
mod sorter;
mod stored_block;
mod table;
mod write_url;

pub use endpoint::Endpoint;
pub use error::MigrateError;
pub use ingesters::Ingesters;
pub use location::Location;
pub use scratch::Scratch;
