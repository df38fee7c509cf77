//! Tests that `varve config check` finds the errors of `varve run`, and further mistakes.

use std::time::Duration;

use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::check;
use crate::BINARY;

#[test]
fn check_and_run_reject_the_same_settings_before_the_server_starts() {
    for (yaml, expected) in [
        ("store_gateway: {cache: {max_concurrent_fetches: 0}}", "max_concurrent_fetches must be"),
        ("store_gateway: {cache: {page_size: 1024}}", "store_gateway.cache.page_size (1024)"),
        ("store_gateway: {cache: {disk_dir: /dev/null/cache}}", "/dev/null is a file"),
        ("querier: {query_log_file: /missing/query.log}", "querier.query_log_file: failed to open"),
        ("ruler: {concurrency: 9223372036854775808}", "ruler.concurrency must be at most"),
        ("server: {advertise_address: varve-0}", "invalid server.advertise_address"),
        (
            "{roles: [querier], ruler: {alerting: {alertmanagers: \
             [{authorization: {credentials_file: /missing/token}}]}}}",
            "ruler.alerting: failed to read /missing/token",
        ),
        ("compactor: {max_bucket_size: 500000}", "max_bucket_size: invalid size"),
        ("compactor: {max_bucket_size: 20270108}", "max_bucket_size: invalid size"),
        ("limits: {inline: {tenants: {'team-*': {retention: 1y}}}}", "not a pattern"),
        ("federation: {replica_labels: ['a,b']}", "federation.replica_labels"),
        ("bucket: {url: 'ftp://a'}", "scheme \"ftp\" is not one of"),
        ("bucket: {url: 's3://a', client: {options: {aws_regoin: a}}}", "no option \"aws_regoin\""),
        ("bucket: {url: 's3://a', client: {storage_class: GLACIER}}", "cannot read archived"),
        ("bucket: {url: 's3://a', objstore_config_file: a}", "set only one of bucket.url"),
    ] {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let error = check(dir.path(), yaml, &[]).expect_err(yaml);
        assert!(error.contains(expected), "{yaml}: {error}");
        let mut varve = Varve::new(BINARY, "varve", dir.path()).config(yaml);
        varve.launch();
        wait_for(yaml, Duration::from_secs(60), || {
            varve.process().output().contains(&error).then_some(())
        });
        assert!(!varve.data_dir().exists(), "{yaml}: the server has started");
    }
}

#[test]
fn an_empty_data_directory_name_is_rejected() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let error = check(dir.path(), "data_dir: ''", &[]).expect_err("the name is empty");
    assert!(error.contains("`data_dir` must not be empty"), "{error}");
}

#[test]
fn implausible_retention_periods_are_rejected_with_a_suggestion() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("limits.yml");
    let from_file = format!("limits: {{file: '{}'}}", file.display());
    for (limits, setting, suggestion) in [
        ("{defaults: {retention: 13m}}", "the defaults: retention is 13m", "396d for 13 month"),
        ("{tenants: {a: {raw_retention: 6m}}}", "tenant a: raw_retention is 6m", "183d"),
        ("{defaults: {rollup_5m_retention: 30s}}", "rollup_5m_retention is 30s", "30d"),
        ("{defaults: {rollup_1h_retention: 120m}}", "rollup_1h_retention is 2h", "10y"),
        ("{defaults: {retention_rules: [{series: up, keep: 1m}]}}", "retention_rules", "31d"),
    ] {
        std::fs::write(&file, limits).expect("write the limits");
        for yaml in [&format!("limits: {{inline: {limits}}}"), &from_file] {
            let error = check(dir.path(), yaml, &[]).expect_err(limits);
            assert!(error.contains(setting) && error.contains(suggestion), "{error}");
        }
    }
}

#[test]
fn mistakes_fail_the_check_but_not_the_server() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let yaml = "
bucket: {client: {options: {aws_regoin: a}}}
ruler: {rule_files: ['/missing/*.yml']}
limits:
  inline:
    defaults: {retention: 30d, raw_retention: 60d}
    tenants:
      own: {retention: 7d, raw_retention: 8d}
      inherits: {retention: 7d}
      forever: {retention: 0, raw_retention: 90d}
      rules: {raw_retention: 90d, retention_rules: [{series: up, keep: 1y}]}";
    let error = check(dir.path(), yaml, &[]).expect_err("the file has mistakes");
    assert!(
        error.contains("4 errors") && error.contains("no file matches /missing/*.yml"),
        "{error}"
    );
    let log = Varve::new(BINARY, "varve", dir.path()).config(yaml).started().process().output();
    for expected in [
        "no provider has the option \"aws_regoin\"",
        "limits of the defaults: raw_retention (60d) is longer than retention (30d)",
        "limits of tenant own: raw_retention (8d)",
    ] {
        assert!(error.contains(expected) && log.contains(expected), "{expected}: {error}{log}");
    }
}

#[test]
fn limits_that_probably_have_no_effect_cause_warnings() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("limits.yml");
    for (limits, expected) in [
        ("", "is empty, so only the built-in defaults apply"),
        ("defaults: {max_series_per_metric_overrides: {http.requests: 1}}", "its translated name"),
        ("tenants: {a: {retention: 180m}}", "tenant a: retention is 3h, which is less than a day"),
    ] {
        std::fs::write(&file, limits).expect("write the limits");
        let yaml = format!("limits: {{file: '{}'}}", file.display());
        let output = super::run_check(dir.path(), &yaml, &[], &[]);
        let warnings = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && warnings.contains(expected), "{limits}: {warnings}");
    }
}

#[test]
fn emptied_limits_file_is_not_reloaded() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (file, mut config) = (dir.path().join("limits.yml"), varve_config::Config::default());
    config.limits.file = Some(file.clone());
    let load = config.overrides_loader(|_| {});
    for (limits, is_loaded) in [
        ("", true),
        ("defaults: {max_series: 1}", true),
        ("", false),
        ("# No tenants.\n", false),
        ("---\n", false),
        ("defaults: {}", true),
    ] {
        std::fs::write(&file, limits).expect("write the limits");
        assert_eq!(load(&mut varve_runtime::Files::default()).is_ok(), is_loaded, "{limits:?}");
    }
}

#[test]
fn zero_is_rejected_for_settings_with_which_a_process_cannot_work() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let assert_rejected = |yaml: &str, setting: &str| {
        let error = check(dir.path(), yaml, &[]).expect_err(yaml);
        assert!(error.contains(&format!("{setting} must be greater than 0")), "{yaml}: {error}");
    };
    for setting in [
        "server.max_write_body",
        "server.max_inflight_request_bytes",
        "bucket.client.timeout",
        "bucket.client.first_byte_timeout",
        "rpc.connect_timeout",
        "rpc.keepalive",
        "distributor.request_timeout",
        "distributor.min_backoff",
        "distributor.max_inflight_bytes",
        "distributor.max_request_memory",
        "ingester.ship_max_backoff",
        "querier.lookback_delta",
        "querier.default_evaluation_interval",
        "querier.timeout",
        "querier.max_outstanding_per_tenant",
        "querier.reads.max_memory",
        "querier.reads.max_memory_per_tenant",
        "querier.reads.max_memory_per_query",
        "querier.reads.call_timeout",
        "querier.reads.batch_samples",
        "compactor.interval",
    ] {
        let nest = |value: String, key: &str| format!("{{{key}: {value}}}");
        assert_rejected(&setting.rsplit('.').fold("0".to_owned(), nest), setting);
    }
    assert_rejected("ruler: {alerting: {alertmanagers: [{timeout: 0}]}}", "alertmanagers: timeout");
    assert_rejected(
        "federation: {clusters: [{label_value: b, url: 'http://b', timeout: 0}]}",
        "federation.clusters[].timeout",
    );
}
