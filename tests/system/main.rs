//! System tests that run the Varve binary with real external dependencies.
//!
//! All tests share one test binary. Varve is therefore linked only once, and tests that mostly wait
//! can run concurrently with other tests.
//!
//! Tests that measure CPU time, memory or latency belong in `tests/measured`.

mod access;
mod admin_requests;
mod api_parameters;
mod backlog;
mod bad_input;
mod block_filters;
mod bucket_faults;
mod bucket_options;
mod buckets;
mod cardinality;
mod chaos;
mod chart_import;
mod classic_histograms;
mod client_compatibility;
mod cluster;
mod collector;
mod command_line;
mod compaction;
mod compaction_fleet;
mod compaction_memory;
mod compare_tool;
mod completions;
mod configuration;
mod crash;
mod credentials;
mod default_time_range;
mod deletions;
mod demo;
mod diagnostics;
mod differential;
mod end_to_end;
mod fair_shares;
mod federation;
mod federation_access;
mod federation_labels;
mod federation_pushdown;
mod federation_sources;
mod federation_time_bounds;
mod federation_topologies;
mod global_endpoint;
mod grafana;
mod ha_pairs;
mod import_export;
mod import_overlap;
mod import_servers;
mod import_thanos;
mod import_victoria;
mod isolation;
mod kubernetes;
mod kubernetes_zone;
mod layouts;
mod limit_alerts;
mod metric_limit;
mod migration;
mod network_faults;
mod nodes;
mod objstore;
mod open_files;
mod otlp;
mod otlp_deltas;
mod pages;
mod parquet_export;
mod partition_moves;
mod perses;
mod promqltest;
mod pushgateway;
mod query_cost;
mod query_plan;
mod query_stats;
mod random_kills;
mod recent_data;
mod redirects;
mod reference;
mod reference_cache;
mod regexes;
mod relabeling;
mod remote_read;
mod remote_write_2;
mod remote_write_modes;
mod replacement;
mod replicas;
mod request_memory;
mod results_cache;
mod retention;
mod rollups;
mod rules;
mod seam;
mod self_monitoring;
mod sender_gaps;
mod senders;
mod series_balance;
mod series_cache;
mod series_limits;
mod series_memory;
mod sharding;
mod slow_clients;
mod small_disks;
mod splits;
mod standard_pushdown;
mod storage_failures;
mod storage_maintenance;
mod telemetry;
mod tenant_management;
mod tenants;
mod thanos;
mod thanos_downsampling;
mod unhealthy_nodes;
mod unused_metrics;
mod upgrades;
mod usage;
mod vmagent;
mod weeks;
mod workload;

/// Path of the Varve binary that Cargo built for this test program.
const BINARY: &str = env!("CARGO_BIN_EXE_varve");

/// Returns the command `varve tools`. It runs in `dir`, where it creates its default data directory.
fn tools(dir: &std::path::Path) -> std::process::Command {
    let mut command = std::process::Command::new(BINARY);
    command.arg("tools").current_dir(dir);
    command
}
