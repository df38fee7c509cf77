//! Tests that configuration files written for earlier versions keep working.

use serde_json::json;
use varve_tests::process::free_port;

use super::{check, effective, run_check, start_server};
use crate::reference::DEPRECATED_KEYS;

/// Sets every deprecated key to a value other than its default.
const OLD_KEYS: &str = "
server: {advertise: 'varve-0:9095'}
bucket:
  client: {timeout_seconds: 45, retry_pause_ms: 250, retry_max_pause_ms: 9000, part_bytes: 8388608}
catalog:
  fresh_ms: 0
  pin_ms: 60000
  grace_ms: 120000
  orphan_ms: 3600000
  commit_ms: 1500
  cut_memory_ms: 86400000
  leaf_cache_bytes: 1048576
cluster: {replication: 5}
limits:
  inline:
    defaults: {ingestion_rate_drops: true}
    tenants: {a: {ingestion_rate_drops: false}}
distributor: {retry_backoff: 7ms, reference_cache: 3MiB, inflight: 5MiB}
ingester:
  seal_memory: 100MiB
  hold: 7s
  disk_high_water: 0.5
  log_segment: 2MiB
  log_queue: 9MiB
  retained_log: 11MiB
  append_room: 13MiB
querier: {answer_cache: 1MiB, remote_read_frame: 2MiB}
federation:
  label: region
  value: eu
  clusters: [{value: 1, url: 'http://us:9009', deadline: 3s}]
store_gateway:
  cache: {memory_bytes: 2097152, disk_bytes: 1073741824, page_bytes: 8192, fetch_bytes: 65536}
  reader_memory: 17MiB
compactor: {concurrency: 7, compactions: 3}
ruler: {catch_up: 9m, silent_after: 11m, flood_series: 5}
";

/// The same configuration as [`OLD_KEYS`], with the current keys.
const NEW_KEYS: &str = "
server: {advertise_address: 'varve-0:9095'}
bucket:
  client: {timeout: 45s, min_backoff: 250ms, max_backoff: 9s, part_size: 8MiB}
catalog:
  max_staleness: 0
  max_pin_duration: 1m
  deletion_delay: 2m
  orphan_min_age: 1h
  commit_timeout: 1s500ms
  commit_dedup_window: 1d
  leaf_cache_size: 1MiB
cluster: {replication_factor: 5}
limits:
  inline:
    defaults: {rate_limit_status_code: 429}
    tenants: {a: {rate_limit_status_code: 503}}
distributor: {min_backoff: 7ms, reference_cache_size: 3MiB, max_inflight_bytes: 5MiB}
ingester:
  seal_memory_threshold: 100MiB
  shipped_retention: 7s
  disk_high_watermark: 0.5
  wal_segment_size: 2MiB
  wal_queue_size: 9MiB
  wal_retention_size: 11MiB
  max_inflight_append_bytes: 13MiB
querier: {results_cache_size: 1MiB, remote_read_frame_size: 2MiB}
federation:
  label: region
  label_value: eu
  clusters: [{label_value: '1', url: 'http://us:9009', timeout: 3s}]
store_gateway:
  cache: {memory_size: 2MiB, disk_size: 1GiB, page_size: 8KiB, max_fetch_size: 64KiB}
  reader_cache_size: 17MiB
compactor: {tenant_concurrency: 7, compaction_concurrency: 3}
ruler: {catch_up_window: 9m, sender_down_after: 11m, series_growth_threshold: 5}
";

/// Returns the lines that `varve config check` prints to standard error for a valid file.
fn warnings(yaml: &str) -> Vec<String> {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let output = run_check(dir.path(), yaml, &[], &[]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    stderr.lines().map(str::to_owned).collect()
}

#[test]
fn old_keys_are_equivalent_to_new_keys() {
    assert_eq!(effective(OLD_KEYS, &[], &[]), effective(NEW_KEYS, &[], &[]));
}

#[test]
fn every_old_key_produces_one_warning_that_names_both_keys() {
    let lines = warnings(OLD_KEYS);
    assert_eq!(lines.len(), DEPRECATED_KEYS.len(), "{lines:#?}");
    for key in DEPRECATED_KEYS {
        let section = key.section.replace('*', "a").replace("[]", "[0]");
        let expected = format!("`{section}.{}` is deprecated; use `{section}.{}", key.old, key.new);
        assert!(lines.iter().any(|line| line.contains(&expected)), "{expected}: {lines:#?}");
    }
    assert_eq!(warnings(NEW_KEYS), Vec::<String>::new());
}

#[test]
fn complete_legacy_configuration_loads_with_the_same_defaults() {
    let (legacy, current) =
        (effective(include_str!("legacy-defaults.yaml"), &[], &[]), effective("{}", &[], &[]));
    // The remaining sections have defaults that depend on the machine's memory.
    for section in ["server", "bucket", "cluster", "rpc", "federation", "compactor", "ruler"] {
        assert_eq!(legacy[section], current[section], "{section}");
    }
    let mut catalog = current["catalog"].clone();
    catalog["leaf_cache_size"] = json!("64MiB");
    assert_eq!(legacy["catalog"], catalog);
}

#[test]
fn setting_both_the_old_and_the_new_key_is_an_error() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let yaml = "catalog: {fresh_ms: 100, max_staleness: 1s}";
    let error = check(dir.path(), yaml, &[]).expect_err("the keys conflict");
    let expected = "`catalog.fresh_ms` and its replacement `catalog.max_staleness` are both set";
    assert!(error.contains(expected), "{error}");
}

#[test]
fn server_and_check_warn_about_the_configuration_and_the_limits_file() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let limits = dir.path().join("limits.yaml");
    std::fs::write(&limits, "tenants: {a: {ingestion_rate_drops: true}}").expect("write limits");
    let port = free_port();
    let yaml = format!(
        "server: {{http_listen: '127.0.0.1:{port}', grpc_listen: '127.0.0.1:0'}}\n\
         catalog: {{fresh_ms: 100}}\nlimits: {{file: '{}'}}\n",
        limits.display()
    );
    let server = start_server(dir.path(), &yaml, &[], port);
    for output in [server.output(), warnings(&yaml).join("\n")] {
        for expected in [
            "varve.yaml: `catalog.fresh_ms` is deprecated; use `catalog.max_staleness: 100ms`",
            "limits.yaml: `tenants.a.ingestion_rate_drops` is deprecated; use \
             `tenants.a.rate_limit_status_code: 429`",
        ] {
            assert!(output.contains(expected), "{expected}: {output}");
        }
    }
}
