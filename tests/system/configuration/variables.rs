//! Tests for `--config-expand-env`.

use serde_json::json;

use super::{effective, run_check};

const FLAG: &[&str] = &["--config-expand-env"];
const ENV: &[(&str, &str)] = &[("SECRET", "hush hush"), ("PARTITIONS", "8")];

#[test]
fn variables_are_expanded_only_with_the_flag() {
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
    let unexpanded = effective("cluster: {zone: '${PARTITIONS}'}", &[], ENV);
    assert_eq!(unexpanded["cluster"]["zone"], "${PARTITIONS}");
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
