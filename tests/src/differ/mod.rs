//! The differential fuzzer. It runs random queries over random data against Varve and Prometheus
//! 3.17, covering all of PromQL.
//!
//! [`data`] generates the series for a seed, and [`query`] generates the queries. [`round`] sends
//! them to both [`servers`], checks the responses with [`compare`], and shrinks each mismatch to
//! its smallest subexpression. [`coverage`] tracks which PromQL features were exercised.
//!
//! Run the fuzzer manually with `varve-differ`. CI runs it in tests/system/differential.rs.

pub mod compare;
pub mod coverage;
pub mod data;
mod histograms;
mod perturb;
pub mod query;
mod random;
pub mod round;
pub mod servers;
