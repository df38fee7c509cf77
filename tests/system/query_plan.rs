//! Tests the `explain` and `analyze` query parameters over recent and shipped data.

use serde_json::Value;
use varve_tests::client::{Client, V1};
use varve_tests::http::get;
use varve_tests::traffic::T0;
use varve_tests::varve::Varve;
use varve_tests::write_load::{long_request, random_label_values, wide_request};

use crate::BINARY;

const SERIES: usize = 5;
const SAMPLES: usize = 900;
const QUERY: &str = "sum(rate(load[1m])) + sum(other) > bool 0";

#[test]
fn explain_estimates_match_analyze_measurements() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let client = Client::new("anonymous", std::time::Duration::from_secs(60));
    for metric in ["load", "other"] {
        let response =
            client.write(&varve.write_url(), V1, long_request(metric, (SERIES, SAMPLES), T0));
        assert_eq!(response.status / 100, 2, "{}", response.body);
    }

    check_plan(&varve, "recent");
    assert_selectors_share_reads(&varve);
    varve.ship();
    check_plan(&varve, "shipped");

    // The series continue in a later window, so two stores contain each of them.
    let later = T0 + 3 * 3_600_000;
    let response = client.write(&varve.write_url(), V1, long_request("load", (SERIES, 1), later));
    assert_eq!(response.status / 100, 2, "{}", response.body);
    let time = (later / 1000).to_string();
    let params = [("query", "load[4h]"), ("time", &time), ("explain", "true")];
    let plan = get(&varve.url("/api/v1/query"), &params).json()["data"]["explain"].take();
    assert_eq!(plan["estimated"]["series"], SERIES, "{plan:#}");

    let params = [("query", QUERY), ("explain", "true"), ("timeout", "0.000000001")];
    let timed_out = get(&varve.url("/api/v1/query"), &params);
    assert_eq!(
        (timed_out.status, &timed_out.json()["errorType"]),
        (503, &"timeout".into()),
        "{}",
        timed_out.body
    );
}

/// While the first selector of a query is evaluated, the data of later selectors is prefetched. If
/// that data exceeds the prefetch limit, it is discarded and read again when it is needed.
#[test]
fn later_selectors_are_prefetched_within_a_memory_limit() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // The prefetch limit is a sixteenth of `max_memory_per_query`, which is 64 KiB here.
    let config = "querier: {reads: {max_memory_per_query: 1MiB}, sharding: {enabled: false}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let client = Client::new("anonymous", std::time::Duration::from_secs(60));
    for (metric, series, bytes) in [("small", 2, 10), ("tiny", 2, 10), ("large", 60, 2000)] {
        let body = wide_request(metric, &random_label_values(series, bytes), (T0, 1.0));
        let response = client.write(&varve.write_url(), V1, body);
        assert_eq!(response.status / 100, 2, "{}", response.body);
    }
    for (query, is_read_twice) in [
        ("count(small) + count(large)", true),
        ("count(large) + count(small)", false),
        ("count(small) + count(tiny) * 30", false),
        ("count(large) + (count(large) - count(large)) + 2", false),
    ] {
        let data = analyzed(&varve, query, T0 / 1000 + 2);
        assert_eq!(data["result"][0]["value"][1], "62", "{query}");
        let selectors = if query.matches("large").count() == 3 { 1 } else { 2 };
        let requests = sum(&data["analysis"], "requests");
        assert_eq!(requests, selectors + u64::from(is_read_twice), "{query}: {data:#}");
    }
}

/// Runs an instant query with `analyze=true` and returns the `data` of the response.
fn analyzed(varve: &Varve, query: &str, time: i64) -> Value {
    let time = time.to_string();
    let params = [("query", query), ("time", &time), ("analyze", "true")];
    let response = get(&varve.url("/api/v1/query"), &params);
    assert_eq!(response.status, 200, "{query}: {}", response.body);
    response.json()["data"].take()
}

/// Asserts that overlapping selectors share one read.
fn assert_selectors_share_reads(varve: &Varve) {
    let requests = |query: &str| {
        let data = analyzed(varve, query, T0 / 1000 + SAMPLES as i64);
        assert_eq!(data["result"].as_array().map(Vec::len), Some(SERIES), "{query}");
        sum(&data["analysis"], "requests")
    };
    let single = requests("load");
    assert!(single >= 1);
    for query in
        ["load / (load + load)", "rate(load[5m]) + rate(load[5m])", "load + load offset 1m"]
    {
        assert_eq!(requests(query), single, "{query}");
    }
    assert_eq!(requests("load + load offset 5m"), 2 * single);
}

/// Returns the sum of a measured field over a plan node and its descendants.
fn sum(node: &Value, field: &str) -> u64 {
    let children = node["children"].as_array().into_iter().flatten();
    node["measured"][field].as_u64().unwrap_or(0) + children.map(|p| sum(p, field)).sum::<u64>()
}

/// Runs the query with `explain`, with `analyze` and with neither, and compares the responses.
fn check_plan(varve: &Varve, stage: &str) {
    let (start, end) = (T0 / 1000 + 120, T0 / 1000 + SAMPLES as i64 + 60);
    let (start, end) = (start.to_string(), end.to_string());
    let query_range = |extra: &[(&str, &str)]| -> Value {
        let params = [("query", QUERY), ("start", &start), ("end", &end), ("step", "60")];
        let response = get(&varve.url("/api/v1/query_range"), &[&params, extra].concat());
        assert_eq!(response.status, 200, "{stage} {extra:?}: {}", response.body);
        response.json()["data"].take()
    };
    let plain = query_range(&[]);
    let explained = query_range(&[("explain", "true")]);
    let mut analyzed = query_range(&[("analyze", "true")]);
    assert_eq!(explained.as_object().map(serde_json::Map::len), Some(1), "{explained}");
    let analysis = analyzed.as_object_mut().and_then(|data| data.remove("analysis"));
    let analysis = analysis.unwrap_or_default();
    assert_eq!(analyzed, plain, "{stage}");
    let paths = ["/children/0/children/0/children/0", "/children/1/children/0"];
    for (path, operator) in paths.into_iter().zip(["range", "select"]) {
        let node_at = |tree: &Value| tree.pointer(path).cloned().unwrap_or_default();
        let (explained_leaf, leaf) = (node_at(&explained["explain"]), node_at(&analysis));
        assert_eq!(leaf["operator"], operator, "{stage}: {analysis:#}");
        if stage == "recent" {
            assert_eq!(explained_leaf["estimated"], leaf["estimated"]);
        }
        assert!(explained_leaf["measured"].is_null(), "{stage}: {explained_leaf}");
        let number = |kind: &str, field: &str| {
            leaf[kind][field]
                .as_f64()
                .unwrap_or_else(|| panic!("{stage}: {kind} {field} of {leaf}"))
        };
        for kind in ["estimated", "measured"] {
            assert!(number(kind, "bytes") > 0.0, "{stage}: {leaf:#}");
            assert!(number(kind, "requests") >= 1.0, "{stage}: {leaf:#}");
            assert!(number(kind, "memoryBytes") > 0.0, "{stage}: {leaf:#}");
            assert!(number(kind, "seconds") > 0.0, "{stage}: {leaf:#}");
        }
        assert_eq!(number("measured", "series"), SERIES as f64, "{stage}: {leaf:#}");
        for field in ["series", "samples"] {
            let ratio = number("estimated", field) / number("measured", field);
            assert!((0.95..=1.05).contains(&ratio), "{stage}: {field} of {leaf:#}");
        }
    }
}
