//! Whole-system tests: the real binary beside real neighbours. One program, so
//! that the product is linked once and tests that wait let others run.
//!
//! Nothing here may measure CPU, memory or delay: `tests/measured` does.

mod access;
mod answer_cache;
mod api_parameters;
mod bad_input;
mod bucket_options;
mod buckets;
mod cluster;
mod collector;
mod compare_tool;
mod configuration;
mod crash;
mod deletions;
mod differential;
mod edge;
mod end_to_end;
mod federation;
mod fleet;
mod forty_days;
mod grafana;
mod ha_pairs;
mod history;
mod kills;
mod kubernetes;
mod levels;
mod moves;
mod nodes;
mod open_files;
mod otlp;
mod own_alerts;
mod pages;
mod promqltest;
mod pushes;
mod query_cost;
mod query_plan;
mod query_stats;
mod recent;
mod regexes;
mod remote_read;
mod remote_write_2;
mod replicas;
mod retention;
mod rollups;
mod rules;
mod seam;
mod senders;
mod settings;
mod shortage;
mod small_disks;
mod storms;
mod thanos;
mod usage;

/// The binary under test, built by cargo for this program.
const BINARY: &str = env!("CARGO_BIN_EXE_varve");
