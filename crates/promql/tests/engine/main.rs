//! Tests for the engine through its public API: results, errors, limits and memory accounting.

mod common_subexprs;
mod compatibility;
mod consistency;
mod division;
mod explain;
mod histograms;
mod limits;
mod name_removal;
mod rollups;
mod sharding;
mod store;
