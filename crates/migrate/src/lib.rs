//! Tools for migrating data to and from Varve.
//!
//! [`import`] converts Prometheus, Thanos, Mimir and Cortex blocks to Varve blocks, and [`export`]
//! does the reverse. The two formats order series differently, so both use an external sort on the
//! local disk (`sorter.rs`). [`commands`] implements `varve tools` on top of them, and adds query
//! comparison and catalog rebuilds.

pub mod commands;
pub mod export;
pub mod import;

mod compare;
mod error;
mod location;
mod scratch;
mod sorter;

pub use error::MigrateError;
pub use location::Location;
pub use scratch::Scratch;
