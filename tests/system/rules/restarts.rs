//! Tests staleness of recorded series across ruler restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use varve_model::stale_nan;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

#[test]
fn series_that_disappear_during_restart_are_marked_stale() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("rules.yml");
    let rules = "groups: [{name: g, interval: 10s, query_offset: 0s, rules: [{record: made, expr: sum by (x) (given)}]}]";
    std::fs::write(&file, rules).expect("write rules");
    let config = format!("ruler: {{rule_files: [{}]}}\n", file.display());
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let write_input = |x: &str, sample: (i64, f64)| {
        let series = series(&[("__name__", "given"), ("x", x)], &[sample]);
        let sent = send(&varve.write_url(), "anonymous", body(vec![series]));
        assert!((200..300).contains(&sent.status), "{}", sent.body);
    };
    let start = SystemClock.now_ms();
    write_input("stays", (start, 1.0));
    write_input("goes", (start, 1.0));
    // Returns the timestamp of each recorded series, by the value of its `x` label.
    let recorded = |varve: &Varve| {
        let response = http::get(&varve.url("/api/v1/query"), &[("query", "timestamp(made)")]);
        let series = response.json()["data"]["result"].as_array().cloned().unwrap_or_default();
        let entry = |s: &Value| (s["metric"]["x"].to_string(), s["value"][1].to_string());
        series.iter().map(entry).collect::<BTreeMap<_, _>>()
    };
    let timeout = Duration::from_secs(60);
    let evaluated_at = wait_for("the rule has recorded a result", timeout, || {
        recorded(&varve)
            .remove("\"goes\"")
            .and_then(|evaluated_at| evaluated_at.trim_matches('"').parse::<f64>().ok())
    });
    // The input series becomes stale right after that evaluation. The process stops before the next
    // evaluation.
    write_input("goes", ((evaluated_at * 1e3) as i64 + 1, stale_nan()));
    varve.terminate();
    varve.start();
    // Without a staleness marker, the recorded series would be visible for five more minutes.
    wait_for("only one recorded series remains", timeout, || {
        let recorded = recorded(&varve);
        (recorded.len() == 1 && recorded.contains_key("\"stays\"")).then_some(())
    });
}
