//! Fuzz targets for all decoders of untrusted input. `make fuzz` runs them with libFuzzer.
//!
//! To add a target:
//!
//! 1. Write a function that takes bytes and panics if an invariant is violated.
//! 2. Write a function that returns a few valid inputs.
//! 3. Add both functions to `TARGETS` in `targets.rs`.

// The targets need the simulated disk, which a regular dependency must not enable.
#![cfg(any(test, feature = "libfuzzer"))]

mod block;
mod catalog;
mod chunk;
mod cluster;
mod head;
mod http;
mod otlp;
mod promql;
mod push;
mod request_line;
mod seed;
mod targets;
mod template;
mod tsdb;
mod tsdb_block;
mod wire;
mod yaml;

pub use targets::{TARGETS, Target};
