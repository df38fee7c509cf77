//! Tests sources with time bounds, configured as in the federation guide.

use std::ops::Range;

use serde_json::json;
use varve_tests::compare::{count_samples, query_and_compare};
use varve_tests::guide::yaml_example;
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// The `max_time` of the guide's example, in seconds since the epoch.
const SWITCH: i64 = 1_772_323_200;

/// Writes a counter with a reset, with one sample per minute relative to the switch. `error` is added
/// to the samples that no query may return.
fn write(url: &str, pod: &str, minutes: Range<i64>, error: f64) {
    let sample = |minute: i64| {
        ((SWITCH + 60 * minute) * 1000, (minute + 200).rem_euclid(130) as f64 + error)
    };
    let samples: Vec<_> = minutes.map(sample).collect();
    let one = series(&[("__name__", "jobs_total"), ("pod", pod)], &samples);
    let response = send(url, "anonymous", body(vec![one]));
    assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
}

#[test]
fn old_system_serves_the_time_before_a_switch() {
    let dir = tempfile::tempdir().expect("create a directory");
    let options = OracleOptions { head_only: true, ..OracleOptions::default() };
    let Some(oracle) = Oracle::start(dir.path(), &options) else { return };
    let mut old = Varve::new(BINARY, "old", dir.path()).started();
    let mut config = yaml_example("docs/query/federation.md", "max_time");
    let source = &mut config["federation"]["clusters"][0];
    (source["kind"], source["url"]) = (json!("varve"), json!(old.url("")));
    let new = Varve::new(BINARY, "new", dir.path()).config(&config.to_string()).started();

    for (pod, minutes) in [("ends", -120..-40), ("both", -120..120), ("begins", 30..120)] {
        write(&oracle.write_url(), pod, minutes.clone(), 0.0);
        for (varve, own) in [(&old, -120..1), (&new, 1..120)] {
            let own = own.start.max(minutes.start)..own.end.min(minutes.end);
            if !own.is_empty() {
                write(&varve.write_url(), pod, own, 0.0);
            }
        }
    }
    write(&old.write_url(), "overlap", 1..20, 1e6);
    write(&new.write_url(), "overlap", -20..1, 1e6);

    let time = |minute: i64| (SWITCH + 60 * minute).to_string();
    let compare = |query: &str, Range { start, end }: Range<i64>| {
        let (start, end) = (time(start), time(end));
        let range = [("query", query), ("start", &start), ("end", &end), ("step", "90")];
        let instant = [("query", query), ("time", &end)];
        for (path, params) in [("/api/v1/query_range", &range[..]), ("/api/v1/query", &instant)] {
            let data = query_and_compare(&new.url(""), oracle.url(), path, params);
            assert!(count_samples(&data.unwrap_or_else(|e| panic!("{path} {query}: {e}"))) > 0);
        }
    };
    for query in [
        "jobs_total",
        "sum(rate(jobs_total[10m]))",
        "increase(jobs_total[3h])",
        "jobs_total - jobs_total offset 1h",
        "max_over_time(sum(count_over_time(jobs_total[5m]))[20m:1m])",
        "jobs_total / jobs_total @ start()",
    ] {
        [-60..3, -60..119, -50..-10].into_iter().for_each(|minutes| compare(query, minutes));
    }
    // The steps are divided into three ranges: before, across and after the switch.
    for (parameter, field, costs) in
        [("explain", "explain", "estimated"), ("analyze", "analysis", "measured")]
    {
        let (query, start, end) = (r#"jobs_total{pod="both"}"#, time(-60), time(60));
        let range = [("start", &*start), ("end", &*end), ("step", "90")];
        let params = [&range[..], &[("query", query), (parameter, "true")]].concat();
        let plan = http::get(&new.url("/api/v1/query_range"), &params).json()["data"][field].take();
        assert!(plan.get("evaluatedBy").is_none(), "{plan}");
        // An estimate is an upper bound, which counts the series in both stores.
        let series = plan[costs]["series"].as_u64().unwrap_or_else(|| panic!("{plan}"));
        assert!(series == 1 || (series == 2 && costs == "estimated"), "{plan}");
    }
    let pods = |Range { start, end }: Range<i64>| {
        let range = [("start", &*time(start)), ("end", &*time(end))];
        http::get(&new.url("/api/v1/label/pod/values"), &range).json()["data"].take()
    };
    assert!(
        pods(-100..100)
            .as_array()
            .is_some_and(|all| all.contains(&json!("ends")) && all.contains(&json!("begins")))
    );

    old.kill();
    compare("sum(rate(jobs_total[10m]))", 10..119);
    assert!(pods(1..100).is_array());
    assert_eq!(http::get(&new.url("/api/v1/metadata"), &[]).status, 200);
    let earlier =
        http::get(&new.url("/api/v1/query"), &[("query", "jobs_total"), ("time", &time(2))]);
    assert!(earlier.status == 503 && earlier.body.contains(&old.url("")), "{}", earlier.body);
}

#[test]
fn invalid_bounds_are_rejected() {
    let dir = tempfile::tempdir().expect("create a directory");
    let (early, late) = ("2026-01-01", "2026-01-01T00:00:00-01:00");
    for (settings, expected) in [
        (json!({"clusters": [{"url": "http://a"}]}), "federation.label must be"),
        (json!({"clusters": [{"url": "http://a", "max_time": "-30d"}]}), "is not an RFC 3339 time"),
        (
            json!({"clusters": [{"url": "http://a", "min_time": late, "max_time": early}]}),
            "must be earlier",
        ),
        (
            json!({"clusters": [{"url": "http://a", "max_time": early, "label_value": "x"}]}),
            "federation.label must be",
        ),
        (json!({"min_time": early}), "need federation.clusters"),
    ] {
        let file = dir.path().join("varve.yaml");
        std::fs::write(&file, json!({"federation": settings}).to_string()).expect("write the file");
        let mut check = std::process::Command::new(BINARY);
        let output =
            check.args(["config", "check", "--config-file"]).arg(file).output().expect("run varve");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(expected), "{settings}: {stderr}");
    }
}

#[test]
fn bounds_apply_to_rule_results() {
    let dir = tempfile::tempdir().expect("create a directory");
    let old = Varve::new(BINARY, "old", dir.path()).started();
    let source =
        json!({"label_value": "eu", "url": old.url(""), "max_time": "2026-03-01T00:00:00Z"});
    let config =
        json!({"federation": {"label": "region", "label_value": "eu", "clusters": [source]}});
    let new = Varve::new(BINARY, "new", dir.path()).config(&config.to_string()).started();
    let samples: Vec<_> = (-9..=10).map(|minute| ((SWITCH + 60 * minute) * 1000, 1.0)).collect();
    let result = series(&[("__name__", "job:up"), ("region", "eu")], &samples);
    assert_eq!(send(&new.write_url(), "anonymous", body(vec![result])).status, 204);

    let (switch, end) = (SWITCH.to_string(), (SWITCH + 600).to_string());
    let params = [("query", "count_over_time(job:up[1h])"), ("time", &end)];
    let count = http::get(&new.url("/api/v1/query"), &params);
    assert_eq!(count.json()["data"]["result"][0]["value"][1], "10", "{}", count.body);
    let listed = http::get(&new.url("/api/v1/series"), &[("match[]", "job:up"), ("end", &switch)]);
    assert_eq!(listed.json()["data"], json!([]), "{}", listed.body);
}

#[test]
fn history_that_a_remote_cluster_federates_is_reported_as_missing() {
    let dir = tempfile::tempdir().expect("create a directory");
    let start = |name: &str, federation| {
        Varve::new(BINARY, name, dir.path())
            .config(&json!({"federation": federation}).to_string())
            .started()
    };
    let old = start("old", json!({}));
    let mut history = json!({"url": old.url(""), "max_time": "2026-03-01T00:00:00Z"});
    let us = start("us", json!({"clusters": [history]}));
    write(&old.write_url(), "a", -59..1, 0.0);
    write(&us.write_url(), "a", 1..61, 0.0);
    history["label_value"] = "us".into();
    let current = json!({"label_value": "us", "url": us.url("")});
    let [without, with] = [("without", json!([current])), ("with", json!([current, history]))].map(
        |(name, clusters)| {
            start(name, json!({"label": "region", "label_value": "eu", "clusters": clusters}))
        },
    );

    let [first, end] = [SWITCH - 3600, SWITCH + 3600].map(|time| time.to_string());
    let get = |varve: &Varve, path: &str, query: &str| {
        let params = [
            ("query", query),
            ("match[]", "jobs_total"),
            ("time", &end),
            ("start", &first),
            ("end", &end),
            ("partial_response", "true"),
        ];
        http::get(&varve.url(&format!("/api/v1/{path}")), &params)
    };
    let count = "sum(count_over_time(jobs_total[2h]))";
    for (path, query) in
        [("query", count), ("query", "jobs_total[2h]"), ("series", ""), ("labels", "")]
    {
        let response = get(&without, path, query);
        let warning = response.json()["warnings"][0].to_string();
        assert!(warning.contains("to 2026-03-01T00:00:00Z"), "{path} {query}: {}", response.body);
        assert_eq!(response.coverage()["complete"], false, "{path} {query}");
        assert_eq!(get(&with, path, query).coverage()["complete"], true, "{path} {query}");
    }
    assert_eq!(get(&with, "query", count).json()["data"]["result"][0]["value"][1], "120");
    assert_eq!(get(&without, "query", "jobs_total").coverage()["complete"], true);
}
