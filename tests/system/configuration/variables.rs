//! Tests for `--config-expand-env`.

use serde_json::json;

use super::{check, effective, run_check};

const FLAG: &[&str] = &["--config-expand-env"];
const ENV: &[(&str, &str)] = &[("SECRET", "hush hush"), ("PARTITIONS", "8"), ("EMPTY", "")];

#[test]
fn variables_are_expanded_with_the_flag() {
    let yaml = "
cluster: {partitions: '${PARTITIONS}', zone: '${UNSET_ZONE:-a}'}
ruler:
  external_labels: {token: 'is ${SECRET}', template: '{{ $labels.job }}'}
  alerting:
    alert_relabel_configs: [{target_label: a, replacement: '$1:${1}:$${name}'}]";
    let config = effective(yaml, FLAG, ENV);
    assert_eq!([&config["cluster"]["partitions"], &config["cluster"]["zone"]], ["8", "a"]);
    let labels = json!({"token": "is ${SECRET}", "template": "{{ $labels.job }}"});
    assert_eq!(config["ruler"]["external_labels"], labels);
    let rule = &config["ruler"]["alerting"]["alert_relabel_configs"][0];
    assert_eq!(rule["replacement"], "$1:${1}:${name}");
}

/// An unset setting falls back to another value, such as a shorter default retention.
#[test]
fn empty_variable_unsets_a_setting_only_with_an_empty_default() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    for (yaml, key) in [
        ("limits: {inline: {tenants: {a: {retention: '${EMPTY}'}}}}", "tenants.a.retention"),
        ("limits: {file: '${EMPTY}'}", "limits.file"),
        ("auth: {file: '${EMPTY}'}", "auth.file"),
    ] {
        let output = run_check(dir.path(), yaml, FLAG, ENV);
        let error = String::from_utf8_lossy(&output.stderr);
        let expected = format!("{key}: ${{EMPTY}} is empty");
        assert!(!output.status.success() && error.contains(&expected), "{yaml}: {error}");

        let yaml = yaml.replace("EMPTY", "EMPTY:-");
        let output = run_check(dir.path(), &yaml, FLAG, ENV);
        assert!(output.status.success(), "{yaml}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn references_are_rejected_without_the_flag() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).expect("write a file");
        dir.path().join(name).display().to_string()
    };
    let limits = file("limits.yml", "defaults: {ha_replica_labels: ['${replica:-a}']}");
    let objstore = file("objstore.yml", "{type: FILESYSTEM, config: {directory: '/${DIR}'}}");
    for (yaml, key) in [
        ("bucket: {url: '${BUCKET}'}", "url"),
        (&format!("limits: {{file: '{limits}'}}"), "ha_replica_labels"),
        (&format!("bucket: {{objstore_config_file: '{objstore}'}}"), "directory"),
    ] {
        let error = check(dir.path(), yaml, &[]).expect_err(yaml);
        let expected = format!("--config-expand-env is required for the variable in `{key}`");
        assert!(error.contains(&expected), "{yaml}: {error}");
    }
    let rule = "{regex: '(?P<name>.+)', target_label: '${name}', replacement: '${name}'}";
    let yaml = format!("ruler: {{alerting: {{alert_relabel_configs: [{rule}]}}}}");
    check(dir.path(), &yaml, &[]).expect("named groups are not variables");
}

#[test]
fn errors_name_variables_but_not_their_values() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).expect("write a file");
        dir.path().join(name).display().to_string()
    };
    let limits = file("limits.yml", "defaults: {retention: '${SECRET}'}");
    let objstore = file("objstore.yml", "type: ${SECRET}");
    for (yaml, expected) in [
        ("cluster: {zone: '${UNSET_ZONE}'}", "environment variable UNSET_ZONE is not set"),
        ("querier: {timeout: '${SECRET}'}", "querier.timeout: invalid duration \"${SECRET}\""),
        ("cluster: {node_name: '${SECRET}'}", "got \"${SECRET}\""),
        ("server: {web_config_file: '/${SECRET}'}", "failed to read /${SECRET}"),
        (&format!("limits: {{file: '{limits}'}}"), "invalid duration \"${SECRET}\""),
        (&format!("bucket: {{objstore_config_file: '{objstore}'}}"), "got \"${SECRET}\""),
    ] {
        let output = run_check(dir.path(), yaml, FLAG, ENV);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected), "{yaml}: {error}");
        assert!(!error.contains("hush"), "{yaml}: {error}");
    }
}
