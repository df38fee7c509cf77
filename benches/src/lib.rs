//! Benchmarks and the code that they share.
//!
//! `README.md` explains how to run each benchmark, and `results/` holds the measurements.

pub mod clock;
pub mod cost;
pub mod cpu;
pub mod load;
pub mod scrape;
