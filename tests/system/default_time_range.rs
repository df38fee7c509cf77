//! Tests the default time range of series and label requests.

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const FLAG: &str = "metadata-default-time-range";
const MINUTE: i64 = 60_000;

/// Writes the series `old` 90 minutes before `now`, and the series `new` 30 minutes before `now`.
fn write(url: &str, now: i64) {
    for (name, age) in [("old", 90), ("new", 30)] {
        let one = series(&[("__name__", name)], &[(now - age * MINUTE, 1.0)]);
        assert_eq!(send(url, "anonymous", body(vec![one])).status, 204);
    }
}

#[test]
fn ranges_and_warnings_match_prometheus() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(prometheus) = Prometheus::start("prometheus", dir.path(), "", FLAG) else { return };
    let varve = Varve::new(BINARY, "varve", dir.path()).env("VARVE_ENABLE_FEATURE", FLAG).started();
    let now = SystemClock.now_ms() / MINUTE * MINUTE;
    write(&varve.write_url(), now);
    write(&prometheus.write_url(), now);
    let both = |route: &str, range: &str| {
        let path = format!("/api/v1/{route}?match[]=old&match[]=new&{range}");
        [varve.url(&path), prometheus.url(&path)].map(|url| {
            let mut response = http::get(&url, &[]).json();
            response["data"].as_array_mut().expect("a list").sort_by_key(Value::to_string);
            response
        })
    };
    let newest = (now - 30 * MINUTE) / 1000;
    for (route, range) in [
        ("series", format!("end={newest}")),
        ("series", format!("end={newest}.25")),
        ("series", format!("start=0&end={newest}")),
        ("labels", format!("end={}", newest + 7200)),
        ("label/__name__/values", format!("start=&end={}", newest + 7200)),
    ] {
        let [ours, theirs] = both(route, &range);
        assert_eq!(ours, theirs, "{route}?{range}");
    }
    // These warnings contain the current time.
    for range in ["", "start=0"] {
        let [ours, theirs] = both("series", range);
        assert_eq!(ours["data"], theirs["data"], "{range}");
        assert!(ours["warnings"][0].is_string(), "{ours}");
    }
    let features = http::get(&varve.url("/api/v1/features"), &[]).json();
    assert_eq!(features["data"]["api"]["metadata_default_time_range"], true);
}

#[test]
fn default_range_of_a_federated_cluster_hides_no_series() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(remote) = Prometheus::start("prometheus", dir.path(), "", FLAG) else { return };
    write(&remote.write_url(), SystemClock.now_ms());
    let config = json!({
        "label": "region", "label_value": "eu",
        "clusters": [{"label_value": "edge", "url": remote.url(""), "kind": "prometheus"}],
    });
    let varve = Varve::new(BINARY, "varve", dir.path())
        .config(&format!("federation: {config}\n"))
        .started();
    let response = http::get(&varve.url("/api/v1/series"), &[("match[]", "old")]).json();
    assert_eq!(response["data"][0]["__name__"], "old", "{response}");
}

#[test]
fn setting_applies_without_the_feature_flag() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {metadata_default_time_range: 10m}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    write(&varve.write_url(), SystemClock.now_ms());
    let response = http::get(&varve.url("/api/v1/series"), &[("match[]", "new")]).json();
    assert_eq!(response["data"], json!([]), "{response}");
}
