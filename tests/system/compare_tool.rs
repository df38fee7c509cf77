//! Tests `varve tools compare`, which runs dashboard queries against Prometheus and Varve.

use serde_json::json;
use varve_runtime::{Clock, SystemClock};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const MINUTE: i64 = 60_000;

#[test]
fn compare_reports_differences_by_panel() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(old) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let new = Varve::new(BINARY, "varve", dir.path()).started();
    let now = SystemClock.now_ms() / MINUTE * MINUTE;
    let write = |url: &str, metric: &str, pod: &str, factor: f64| {
        let labels = [("__name__", metric), ("cluster", "eu"), ("pod", pod)];
        let samples: Vec<(i64, f64)> =
            (0..80).map(|i| (now - (80 - i) * MINUTE, i as f64 * factor)).collect();
        let sent = send(url, "anonymous", body(vec![series(&labels, &samples)]));
        assert_eq!(sent.status / 100, 2, "{}", sent.body);
    };
    for url in [old.write_url(), new.write_url()] {
        for pod in ["a", "b"] {
            write(&url, "requests_total", pod, 1.0);
        }
    }
    let prometheus = json!({"type": "prometheus", "uid": "$datasource"});
    let dashboard = json!({
        "title": "Shop",
        "templating": {"list": [
            {"name": "datasource", "type": "datasource"},
            {"name": "cluster", "type": "query", "query": "label_values(requests_total{pod=\"a\"}, cluster)"},
            {"name": "pod", "type": "query", "includeAll": true, "current": {"value": ["$__all"]}},
        ]},
        "panels": [
            {"title": "Requests", "datasource": prometheus, "targets": [
                {"expr": "sum by (pod) (rate(requests_total{cluster=\"$cluster\",pod=~\"${pod:regex}\"}[$__rate_interval]))"},
            ]},
            {"title": "Row", "panels": [
                {"title": "Errors", "targets": [{"expr": "errors_total"}]},
                {"title": "Logs", "datasource": {"type": "loki"}, "targets": [{"expr": "{a=\"b\"}"}]},
            ]},
        ],
    });
    let dashboards_dir = dir.path().join("dashboards/team");
    std::fs::create_dir_all(&dashboards_dir).expect("create a directory");
    std::fs::write(dashboards_dir.join("shop.json"), dashboard.to_string())
        .expect("write a dashboard");
    let compare = || {
        let out = crate::tools(dir.path())
            .args(["compare", old.url(), &new.url(""), "--dashboards"])
            .arg(dir.path().join("dashboards"))
            .output()
            .expect("run varve");
        (out.status.success(), String::from_utf8_lossy(&out.stdout).into_owned())
    };
    let (succeeded, stdout) = compare();
    assert!(succeeded, "{stdout}");
    assert!(stdout.contains("2 queries: 2 match"), "{stdout}");

    // Add a series with different values, and a series that only Varve has.
    write(&old.write_url(), "errors_total", "a", 1.0);
    write(&new.write_url(), "errors_total", "a", 2.0);
    write(&new.write_url(), "errors_total", "b", 2.0);
    let (succeeded, stdout) = compare();
    assert!(!succeeded);
    for part in [
        "Shop / Errors: ",
        "1 series that only the new server has",
        "pod=\"b\"",
        "points differ, first",
    ] {
        assert!(stdout.contains(part), "expected {part:?} in {stdout}");
    }
    assert!(stdout.contains("2 queries: 1 match, 1 differ"), "{stdout}");
}
