//! Tests query statistics (`stats=all`) against the oracle, and the query log.

use serde_json::Value;
use varve_tests::client::{Client, V1};
use varve_tests::http::{client, get, send};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::wait_for;
use varve_tests::traffic::T0;
use varve_tests::varve::Varve;
use varve_tests::write_load::long_request;

use crate::BINARY;

const SAMPLES: usize = 900;

/// Queries that cover the different ways in which Prometheus counts samples in its statistics.
const QUERIES: [&str; 23] = [
    "load",
    "load offset 2m",
    "load @ 1000",
    "sum(load)",
    "load + on (id) load",
    "rate(load[1m])",
    "sum(rate(load[10s]))",
    "rate(load[1m] offset 30s)",
    "max_over_time(load[1m] @ end())",
    "predict_linear(load[1m] @ end(), 60)",
    "timestamp(load)",
    "absent_over_time(load[1m])",
    "absent(nothing)",
    "max_over_time(load[1m:10s])",
    "max_over_time(rate(load[30s])[1m:10s])",
    "max_over_time(load[10s:5s])",
    "max_over_time(load[1m:10s] offset 1m)",
    "max_over_time(max_over_time(load[1m:10s])[2m:30s])",
    "sum_over_time((load @ end())[1m:10s])",
    "quantile_over_time(time() / 1e10, load[1m:10s] @ end())",
    "max_over_time(load[1m:10s] @ end() offset 30s)",
    "load / load + load",
    "vector(1)",
];

#[test]
fn sample_statistics_match_prometheus() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let options = OracleOptions::default();
    let Some(oracle) = Oracle::start(dir.path(), &options) else { return };
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let client = Client::new("anonymous", std::time::Duration::from_secs(60));
    let body = long_request("load", (5, SAMPLES), T0);
    for url in [varve.write_url(), oracle.write_url()] {
        let response = client.write(&url, V1, body.clone());
        assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
    }
    let (start, end) = (T0 / 1000 + 300, T0 / 1000 + SAMPLES as i64 - 7);
    let (start, end) = (start.to_string(), end.to_string());
    let counts = |base: &str, path: &str, params: &[(&str, &str)]| -> [Value; 3] {
        let response = get(&format!("{base}{path}"), params);
        assert_eq!(response.status, 200, "{base}{path} {params:?}: {}", response.body);
        let samples = response.json()["data"]["stats"]["samples"].take();
        assert!(samples["peakSamples"].is_u64(), "{samples}");
        ["totalQueryableSamples", "samplesRead", "seriesTouched"].map(|name| samples[name].clone())
    };
    let mut mismatches = Vec::new();
    for query in QUERIES {
        let query = query.replace("@ 1000", &format!("@ {end}"));
        let instant = [("query", query.as_str()), ("time", &end), ("stats", "all")];
        let range = |step: &'static str| {
            let times = [("start", start.as_str()), ("end", end.as_str()), ("step", step)];
            let mut params = vec![("query", query.as_str()), ("stats", "all")];
            params.extend(times);
            params
        };
        for (path, params) in [
            ("/api/v1/query", instant.to_vec()),
            ("/api/v1/query_range", range("7")),
            ("/api/v1/query_range", range("60")),
        ] {
            let (ours, theirs) =
                (counts(&varve.url(""), path, &params), counts(oracle.url(), path, &params));
            if ours != theirs {
                mismatches.push(format!(
                    "{path} {query}: Varve counts {ours:?}, the oracle counts {theirs:?}"
                ));
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn query_log_has_one_line_per_query() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let log = dir.path().join("queries.log");
    let config = format!("querier: {{query_log_file: '{}'}}\n", log.display());
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let url = varve.url("/api/v1/query_range");
    let times = [("start", "1000.5"), ("end", "1060"), ("step", "15")];
    for query in ["vector(1)", "topk(1e99, vector(1))"] {
        let request = client().post(&url).form(&[&[("query", query)], &times[..]].concat());
        let request = request.header("User-Agent", "a-script/2");
        send(request.header("X-Varve-Peer", "192.0.2.1"));
    }
    let lines: Vec<Value> =
        wait_for("the query log has two lines", std::time::Duration::from_secs(10), || {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            let lines: Vec<_> =
                text.lines().map(|l| serde_json::from_str(l).expect("JSON")).collect();
            (lines.len() == 2).then_some(lines)
        });
    let expected = serde_json::json!({
        "query": "vector(1)",
        "start": "1970-01-01T00:16:40.500Z",
        "end": "1970-01-01T00:17:40.000Z",
        "step": 15,
    });
    assert_eq!(lines[0]["params"], expected);
    assert_eq!(lines[0]["msg"], "promql query logged");
    assert_eq!(lines[0]["tenant"], "anonymous");
    assert!(lines[0]["error"].is_null(), "{}", lines[0]);
    // The address that the client claims in `X-Varve-Peer` is ignored.
    let caller = serde_json::json!({"clientIP": "127.0.0.1", "userAgent": "a-script/2"});
    assert_eq!(lines[0]["httpRequest"], caller);
    let queries = get(&varve.url("/api/v1/admin/queries"), &[]).json();
    let slowest = &queries["data"]["slowest"][0];
    assert_eq!([&slowest["address"], &slowest["agent"]], ["127.0.0.1", "a-script/2"]);
    let stats = &lines[0]["stats"];
    assert_eq!(stats["samples"]["totalQueryableSamples"], 0);
    assert!(stats["timings"]["execTotalTime"].as_f64().is_some_and(|t| t > 0.0), "{stats}");
    assert!(lines[1]["error"].as_str().is_some_and(|e| e.contains("int64")), "{}", lines[1]);
}
