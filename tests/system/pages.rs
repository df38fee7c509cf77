//! Tests the web UI in a real browser with data from three clusters.
//!
//! The UI is opened directly at `/`, behind a reverse proxy that strips a path prefix, and behind a
//! reverse proxy that keeps the prefix.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const RULES: &str = "
groups:
  - name: requests
    interval: 1s
    rules:
      - {record: 'cluster:requests:sum', expr: sum by (cluster) (requests_total)}
      - {alert: TooManyRequests, expr: 'requests_total{cluster=\"eu-1\"} > 0', labels: {severity: warning}}
";

/// Simulates a write from a cluster's Prometheus: a counter, a pending alert and the series count
/// of a target. Returns the HTTP status.
fn write(varve: &Varve, cluster: &str, extra: &[(&str, &str)]) -> u16 {
    let now = SystemClock.now_ms();
    let one = |name: &str, more: &[(&str, &str)], value| {
        let mut labels =
            vec![("__name__", name), ("cluster", cluster), ("prometheus", "monitoring/k8s")];
        labels.extend(more);
        series(&labels, &[(now, value)])
    };
    let alert = [("alertname", "PodRestarts"), ("alertstate", "pending"), ("pod", "a")];
    let all = vec![
        one("requests_total", extra, now as f64),
        one("scrape_samples_post_metric_relabeling", &[("job", "a")], 1_000.0),
        one("ALERTS", &alert, 1.0),
    ];
    send(&varve.write_url(), "anonymous", body(all)).status
}

#[test]
fn every_page_works_in_a_browser_at_any_path() {
    let tools = dependency::tools_dir();
    if dependency::require("node").is_none() || dependency::require("chromium").is_none() {
        return;
    }
    if !tools.join("node_modules/playwright-core").is_dir() {
        return dependency::skip_not_installed("playwright-core");
    }
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let rules = dir.path().join("rules.yml");
    std::fs::write(&rules, RULES).expect("write the rules");
    let config = format!(
        "server: {{path_prefix: /inner}}\nruler: {{sender_down_after: 10s, query_offset: 0s, rule_files: ['{}']}}\nlimits: {{inline: {{defaults: {{max_label_value_length: 100}}}}}}\n",
        rules.display()
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    assert!(
        (200..300).contains(&write(&varve, "us-1", &[])),
        "the only write of us-1 must be accepted"
    );
    let long = "x".repeat(101);
    assert_eq!(
        write(&varve, "eu-2", &[("path", &long)]),
        400,
        "an overlong label value must be refused"
    );

    let done = AtomicBool::new(false);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::SeqCst) {
                for cluster in ["eu-1", "eu-2"] {
                    write(&varve, cluster, &[]);
                }
                std::thread::sleep(Duration::from_millis(500));
            }
        });
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/pages/drive.mjs");
        let output = Command::new("node")
            .arg(&script)
            .args([&varve.url(""), "/inner"])
            .env("VARVE_TOOLS", &tools)
            .output();
        done.store(true, Ordering::SeqCst);
        output.expect("run node")
    });
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
