//! Tests for a whole partition, with a real WAL on a simulated disk.
//!
//! [`model`] is a naive reference implementation. The other modules compare a partition with it or
//! check individual scenarios.

mod activity;
mod cardinality;
mod concurrent;
mod corrupt;
mod disk_use;
mod faulty;
mod group_commit;
mod group_limit;
mod ha_dedup;
mod ha_markers;
mod ha_random;
mod harness;
mod index_file;
mod matching;
mod memory_admission;
mod model;
mod moved_series;
mod orphan_files;
mod random;
mod read_calls;
mod replicas;
mod scenarios;
mod shared_log;
mod sweep;
