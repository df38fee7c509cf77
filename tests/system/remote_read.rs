//! Tests remote read against Prometheus:
//!
//! - Both response types contain the same samples as Prometheus returns, from heads and from
//!   blocks.
//! - Prometheus' appender encodes the same chunks.
//! - Debian's Prometheus 2.42 can query a tenant that is selected by basic authentication or by the
//!   URL.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::remote_read::{SAMPLES, STREAMED, decode, frames, matcher, post, request};
use varve_tests::varve::Varve;

use crate::BINARY;

const STEP: i64 = 4000;
const STEPS: i64 = 300;

/// Generates samples in the oracle and waits until they are forwarded to Varve. Returns their time
/// range.
fn generate_samples(varve: &Varve, tenant: &str, oracle: &mut Oracle) -> (i64, i64) {
    let start = (SystemClock.now_ms() / STEP + 2) * STEP;
    // Stay within Varve's limit for future timestamps.
    let end = start + (STEPS - 1) * STEP / 10;
    let step = STEP / 10;
    assert_eq!(oracle.generate(start, end, step), 9 * 2 * STEPS as usize);
    let time = format!("{}.{:03}", end / 1000, end % 1000);
    let last = [("query", "count(last_over_time({__name__=~\"gen_.+\"}[1s]))"), ("time", &time)];
    let url = varve.url(&format!("/tenant/{tenant}/api/v1/query"));
    wait_for("the last samples arrive", Duration::from_secs(60), || {
        let response = http::get(&url, &last).json();
        (response["data"]["result"][0]["value"][1] == "18").then_some(())
    });
    (start, end)
}

fn start(dir: &Path, tenant: &str) -> Option<(Varve, Oracle)> {
    let varve = Varve::new(BINARY, "varve", dir)
        .config("ingester: {shipped_retention: 0}\nserver: {tenant_from_basic_auth: true}\n")
        .started();
    let url = varve.url(&format!("/tenant/{tenant}/api/v1/write"));
    let options = OracleOptions {
        forward: Some((url, "v2")),
        plain_chunks: true,
        ..OracleOptions::default()
    };
    Oracle::start(dir, &options).map(|oracle| (varve, oracle))
}

#[test]
fn sampled_and_streamed_responses_match_prometheus() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some((varve, mut oracle)) = start(dir.path(), "anonymous") else { return };
    let (from, to) = generate_samples(&varve, "anonymous", &mut oracle);

    let theirs = format!("{}/api/v1/read", oracle.url());
    let ours = varve.url("/api/v1/read");
    let ranges = [(from, to), (from + 10 * STEP, to - 10 * STEP), (from + 1, from + 1)];
    for stage in ["recent", "shipped"] {
        if stage == "shipped" {
            assert!(!varve.ship().is_empty());
        }
        for (pattern, range) in [
            (".+", ranges[0]),
            ("gen_.*exponential.*|gen_custom.*", ranges[1]),
            ("gen_stale|gen_counter_total", ranges[1]),
            ("gen_gauge", ranges[2]),
            ("nothing", ranges[0]),
        ] {
            let read_request =
                |accepted: &[i32]| request(accepted, vec![matcher("__name__", pattern)], range);
            let want = decode(&post(&theirs, read_request(&[SAMPLES]), None));
            let name = format!("{stage}, {pattern}, {range:?}");
            for accepted in [&[][..], &[SAMPLES], &[9, STREAMED, SAMPLES]] {
                let got = decode(&post(&ours, read_request(accepted), None));
                assert!(got == want, "{name}, {accepted:?}: {got:?}\nis not\n{want:?}");
            }
            // Prometheus streams whole chunks, so only the full time range is comparable.
            if range == ranges[0] {
                let streamed = decode(&post(&theirs, read_request(&[STREAMED]), None));
                assert!(streamed == want, "{name}: the test decoder misreads Prometheus' chunks");
            }
            let response = post(&ours, read_request(&[STREAMED]), None);
            let transcoded =
                post(&format!("{}/transcode", oracle.url()), response.body.clone(), None);
            assert_eq!(
                transcoded.status,
                200,
                "{name}: {}",
                String::from_utf8_lossy(&transcoded.body)
            );
            assert_eq!(frames(&transcoded.body), frames(&response.body), "{name}");
        }
    }
}

/// Runs a range query and returns the status and the result, sorted by labels.
fn query_range(url: &str, query: &str, (from, to): (i64, i64)) -> (u16, Value) {
    let (from, to) = ((from / 1000).to_string(), (to / 1000).to_string());
    let params = [("query", query), ("start", &from), ("end", &to), ("step", "10")];
    let response = http::get(&format!("{url}/api/v1/query_range"), &params);
    let mut result = response.json()["data"]["result"].as_array().cloned().unwrap_or_default();
    result.sort_by_key(|s| s["metric"].to_string());
    (response.status, Value::Array(result))
}

#[test]
fn debian_prometheus_reads_data_of_a_tenant() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(prometheus) = dependency::PROMETHEUS_2.require() else { return };
    let Some((varve, mut oracle)) = start(dir.path(), "reader") else { return };
    let (from, to) = generate_samples(&varve, "reader", &mut oracle);
    let by_user =
        format!("{}\n    basic_auth: {{username: reader, password: x}}", varve.url("/api/v1/read"));
    let by_path = varve.url("/tenant/reader/api/v1/read");
    for (name, url) in [("user", by_user), ("path", by_path)] {
        let port = free_port();
        let path = dir.path().join(format!("{name}.yml"));
        let config = format!("remote_read:\n  - url: {url}\n    read_recent: true\n");
        std::fs::write(&path, config).expect("write configuration");
        let _reader = Process::start(
            &format!("prometheus-{name}"),
            dir.path(),
            prometheus
                .command()
                .arg(format!("--config.file={}", path.display()))
                .arg(format!("--storage.tsdb.path={}", dir.path().join(name).display()))
                .arg(format!("--web.listen-address=127.0.0.1:{port}"))
                .arg("--enable-feature=native-histograms"),
        );
        let reader = format!("http://127.0.0.1:{port}");
        wait_for("prometheus is ready", Duration::from_secs(60), || {
            (http::get(&format!("{reader}/-/ready"), &[]).status == 200).then_some(())
        });
        // Queries that have the same result in Prometheus 2.42 and 3.16. Version 2.42 ignores
        // native histograms in remote read responses.
        for query in [
            "gen_counter_total",
            "gen_stale",
            "sum by (job) (gen_decimal)",
            "max_over_time(gen_gauge[31s])",
            "rate(gen_counter_total[29s]) > 0",
            "count({__name__=~\"gen_(gauge|decimal)\", job=\"job-1\"})",
        ] {
            let (status, want) = query_range(&varve.url("/tenant/reader"), query, (from, to));
            assert_eq!(status, 200, "{query}");
            assert!(want.as_array().is_some_and(|r| !r.is_empty()), "{query}: no data");
            assert_eq!(query_range(&reader, query, (from, to)), (200, want), "{name}: {query}");
        }
    }
}
