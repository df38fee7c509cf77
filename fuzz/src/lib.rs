//! The checks that the fuzz targets run, with one module per decoder.
//!
//! To add a target:
//!
//! 1. Add a function to this crate that takes bytes and panics if an invariant is violated.
//! 2. Add a file to `fuzz_targets/` that calls the function.
//! 3. Add a `[[bin]]` entry to `Cargo.toml`.

pub mod block;
pub mod catalog;
pub mod chunk;
pub mod cluster;
pub mod head;
pub mod promql;
pub mod tsdb;
pub mod tsdb_block;
pub mod wire;
