//! Tests that `varve cluster status` reports problems with rules and alert delivery.

use std::time::Duration;

use varve_tests::alertmanager::{Alertmanager, Receiver};
use varve_tests::client::Client;
use varve_tests::process::{free_port, wait_for};
use varve_tests::varve::Varve;

use crate::BINARY;

#[test]
fn status_reports_unreachable_alertmanager_and_invalid_rule_file() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = |name: &str, rules: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, format!("groups: [{{name: a, interval: 1s, rules: [{rules}]}}]"))
            .expect("write rules");
        path.display().to_string()
    };
    let fires = file("fires.yml", "{alert: Always, expr: vector(1)}");
    let broken = file("broken.yml", "{record: a, expr: sum(}");
    let alertmanager = format!("127.0.0.1:{}", free_port());
    let config = format!(
        "ruler: {{rule_files: ['{fires}', '{broken}'], alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{alertmanager}']}}]}}]}}}}\n"
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    wait_for("the status reports both problems", Duration::from_secs(60), || {
        let output = varve.cluster(&["status"]).ok()?;
        (output.contains(&alertmanager) && output.contains(&broken)).then_some(())
    });
}

#[test]
fn status_distinguishes_a_refused_alert_from_a_failing_alertmanager() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(alertmanager) = Alertmanager::start("am", dir.path(), &Receiver::start(), &[]) else {
        return;
    };
    // This Alertmanager refuses label names with dots.
    let expr = r#"vector(1) or label_replace(vector(1), "a.b", "c", "", "")"#;
    let rules = dir.path().join("rules.yml");
    let text =
        format!("groups: [{{name: g, interval: 1s, rules: [{{alert: A, expr: '{expr}'}}]}}]");
    std::fs::write(&rules, text).expect("write rules");
    let config = format!(
        "ruler: {{rule_files: ['{}'], alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}}}\n",
        rules.display(),
        alertmanager.address()
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let output = wait_for("the status reports the refusal", Duration::from_secs(60), || {
        varve.cluster(&["status"]).ok().filter(|output| output.contains("a.b"))
    });
    assert!(output.contains("refused an invalid alert of tenant anonymous"), "{output}");
    assert!(!output.contains("does not receive alerts"), "{output}");
    let stored =
        varve_tests::http::get(&format!("http://{}/api/v2/alerts", alertmanager.address()), &[]);
    assert_eq!(stored.json().as_array().map(Vec::len), Some(1), "{}", stored.body);
}

#[test]
fn status_lists_the_failing_rules_of_all_tenants_until_they_recover() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let timeout = Duration::from_secs(60);
    let upload = |tenant: &str, expr: &str| {
        let rules = format!("[{{record: r, expr: '{expr}'}}]");
        let group = format!("{{name: g, interval: 1s, query_offset: 0s, rules: {rules}}}");
        let url = varve.url("/config/v1/rules/ns");
        assert_eq!(Client::new(tenant, timeout).write(&url, "application/yaml", group).status, 202);
    };
    let wait_until_failing = |expected: [bool; 2]| {
        wait_for(&format!("the tenants' rules are listed as {expected:?}"), timeout, || {
            let output = varve.cluster(&["status"]).ok()?;
            let text = |tenant| format!(r#"rule "r" in group "g" of tenant {tenant} is failing"#);
            (["a", "b"].map(|tenant| output.contains(&text(tenant))) == expected).then_some(())
        });
    };
    let many_to_many =
        r#"vector(1) + on () (vector(1) or label_replace(vector(1), "x", "y", "", ""))"#;
    upload("a", many_to_many);
    upload("b", many_to_many);
    wait_until_failing([true, true]);
    upload("a", "vector(1)");
    wait_until_failing([false, true]);
}

/// Kubernetes mounts an empty directory in place of a missing optional ConfigMap.
#[test]
fn pattern_that_matches_no_file_is_reported() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mount = dir.path().join("team-a-rules");
    std::fs::create_dir(&mount).expect("create the directory");
    let pattern = format!("{}/*", mount.display());
    let config = format!("ruler: {{rule_files: ['{pattern}']}}\n");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let wait_for_errors = |count: f64| {
        wait_for(&format!("{count} errors are reported"), Duration::from_secs(60), || {
            let is_listed = varve.cluster(&["status"]).ok()?.contains(&pattern);
            let metric = varve.metric("varve_ruler_failed_rule_files");
            (metric == count && is_listed == (count > 0.0)).then_some(())
        });
    };
    wait_for_errors(1.0);
    std::fs::write(mount.join("rules.yml"), "groups: []").expect("write rules");
    wait_for_errors(0.0);
}
