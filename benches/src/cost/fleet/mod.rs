//! Benchmarks that model a tenant with millions of series on a single machine.

pub mod compaction;
pub mod count;
pub mod queries;
pub mod series;
pub mod writes;
