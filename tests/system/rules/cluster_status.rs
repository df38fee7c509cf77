//! Tests that `varve cluster status` reports problems that prevent alert delivery.

use std::time::Duration;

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
