//! Compares `/federate` and `/status/tsdb` with Prometheus over the same samples, and tests that
//! Debian's Prometheus can scrape `/federate`.

use std::path::Path;
use std::time::Duration;

use prost::Message;
use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::remote_read::{RawResponse, exchange};
use varve_tests::remote_write;
use varve_tests::varve::Varve;
use varve_wire::prompb::client::MetricFamily;

use crate::BINARY;

const STEP: i64 = 100;
const PROTOBUF: &str =
    "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
/// Edge-case label sets: UTF-8 names that need escaping, a label that sorts before `__name__`, and
/// a label that a scrape would add.
const EDGE_CASE_SERIES: [&[(&str, &str)]; 5] = [
    &[("__name__", "odd.metric_total"), ("a.b", "x\\y\"z\n"), ("job", "é")],
    &[("Zone", "1"), ("__name__", "gen_gauge"), ("job", "job-2")],
    &[("Zone", "1"), ("__name__", "a_first")],
    &[("Zone", "2"), ("__name__", "z_last"), ("instance", "one:2")],
    &[("__name__", "z_last")],
];

/// Starts Varve and the oracle and writes the same samples to both. The samples have future
/// timestamps, so this function waits until the newest timestamp has passed.
pub(crate) fn start(dir: &Path, tenant: &str) -> Option<(Varve, Oracle)> {
    let varve = Varve::new(BINARY, "varve", dir).started();
    let url = varve.url(&format!("/tenant/{tenant}/api/v1/write"));
    let options = OracleOptions { forward: Some((url, "v2")), ..OracleOptions::default() };
    let mut oracle = Oracle::start(dir, &options)?;
    let begin = (SystemClock.now_ms() / STEP + 10) * STEP;
    // The last step includes a staleness marker.
    let end = begin + 29 * STEP;
    oracle.generate(begin, end, STEP);
    let edge_cases = EDGE_CASE_SERIES
        .iter()
        .zip(1..)
        .map(|(l, i)| remote_write::series(l, &[(end, 0.1 * i as f64)]));
    let sent =
        remote_write::send(&oracle.write_url(), "", remote_write::body(edge_cases.collect()));
    assert_eq!(sent.status, 204, "{}", sent.body);
    let url = varve.url(&format!("/tenant/{tenant}/api/v1/query"));
    wait_for("the last samples have arrived and are in the past", Duration::from_secs(60), || {
        let response = http::get(&url, &[("query", "count({__name__=~\".+\"})")]).json();
        // Two of the generated series are stale.
        let all = response["data"]["result"][0]["value"][1] == "21";
        (all && SystemClock.now_ms() > end).then_some(())
    });
    Some((varve, oracle))
}

fn federate(url: &str, selectors: &[&str], accept: &str) -> RawResponse {
    let params: Vec<_> = selectors.iter().map(|s| ("match[]", s)).collect();
    let request = http::client().get(format!("{url}/federate")).query(&params);
    exchange(request.header("Accept", accept))
}

/// Returns the metric families in response order. The series of each family are sorted, because
/// their order in Prometheus is arbitrary.
fn families(response: &RawResponse) -> Vec<Vec<String>> {
    if response.content_type.starts_with("text/plain") {
        let text = String::from_utf8(response.body.clone()).expect("the body is UTF-8");
        let families = text.split("# TYPE ").skip(1);
        return families.map(|f| sorted(f.lines().map(str::to_owned))).collect();
    }
    let (mut rest, mut out) = (&response.body[..], Vec::new());
    while !rest.is_empty() {
        let family =
            MetricFamily::decode_length_delimited(&mut rest).expect("decode a metric family");
        let head = format!("{:?} {:?}", family.name, family.r#type);
        out.push(sorted(family.metric.iter().map(|m| format!("{m:?}")).chain([head])));
    }
    out
}

fn sorted(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines
}

/// `/federate` must return the same output as in Prometheus.
///
/// Float histograms are not compared. Prometheus' handler reuses their buffers for the next series,
/// and therefore returns the buckets of the wrong series.
#[test]
fn federate_output_matches_prometheus() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some((varve, oracle)) = start(dir.path(), "t") else { return };
    let mut seen = 0;
    for accept in [
        "*/*",
        "text/plain;version=0.0.4;escaping=allow-utf-8",
        "text/plain;escaping=dots",
        PROTOBUF,
        &format!("text/plain;q=0.1,{PROTOBUF};escaping=values;q=0.2"),
    ] {
        for selectors in [
            &["{__name__!~\".+_float\",__name__!=\"\"}"][..],
            &["gen_gauge", "{job=\"job-1\",__name__!~\".+_float\"}", "gen_custom"],
            &["{}"],
            &["nothing"],
            &[],
            &["gen_gauge{"],
        ] {
            let name = format!("{accept}: {selectors:?}");
            let ours = federate(&varve.url("/tenant/t"), selectors, accept);
            let theirs = federate(oracle.url(), selectors, accept);
            let text = String::from_utf8_lossy(&ours.body);
            assert_eq!(ours.status, theirs.status, "{name}: {text}");
            assert_eq!(ours.content_type, theirs.content_type, "{name}");
            if ours.status != 200 {
                assert_eq!(ours.body, theirs.body, "{name}: {text}");
                continue;
            }
            let (ours, theirs) = (families(&ours), families(&theirs));
            seen += ours.len();
            assert_eq!(ours, theirs, "{name}");
        }
    }
    assert!(seen > 50, "only {seen} families were compared");
}

#[test]
fn federated_histogram_count_is_at_least_the_sum_of_its_buckets() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(oracle) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let time = SystemClock.now_ms() - 1000;
    for (name, count) in [("rounded_down", 0.3), ("larger", 0.5)] {
        for url in [varve.write_url(), oracle.write_url()] {
            remote_write::write_histogram(&url, name, time, [0.1, 0.2], count);
        }
        for accept in ["text/plain", PROTOBUF] {
            let theirs = families(&federate(oracle.url(), &[name], accept));
            assert_eq!(theirs.len(), 1, "{name}: {accept}");
            assert_eq!(families(&federate(&varve.url(""), &[name], accept)), theirs);
        }
    }
}

#[test]
fn debian_prometheus_scrapes_federate_of_a_tenant() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(prometheus) = dependency::PROMETHEUS_2.require() else { return };
    let Some((varve, _oracle)) = start(dir.path(), "t") else { return };
    let target = varve.url("");
    let config = format!(
        "scrape_configs:\n  - job_name: varve\n    honor_labels: true\n    scrape_interval: 1s\n    \
         metrics_path: /tenant/t/federate\n    params: {{'match[]': ['{{job=~\"job-.*\"}}']}}\n    \
         static_configs: [{{targets: ['{}']}}]\n",
        target.trim_start_matches("http://")
    );
    let path = dir.path().join("scraper.yml");
    std::fs::write(&path, config).expect("write configuration");
    for (name, feature) in [("text", "extra-scrape-metrics"), ("protobuf", "native-histograms")] {
        let port = free_port();
        let _scraper = Process::start(
            &format!("prometheus-{name}"),
            dir.path(),
            prometheus
                .command()
                .arg(format!("--config.file={}", path.display()))
                .arg(format!("--storage.tsdb.path={}", dir.path().join(name).display()))
                .arg(format!("--web.listen-address=127.0.0.1:{port}"))
                .arg(format!("--enable-feature={feature}")),
        );
        let fetch = |url: &str, query: &str| -> Value {
            let response = http::get(&format!("{url}/api/v1/query"), &[("query", query)]);
            response.json()["data"]["result"].clone()
        };
        let scraper = format!("http://127.0.0.1:{port}");
        wait_for("a scrape succeeds", Duration::from_secs(60), || {
            (fetch(&scraper, "up{job=\"varve\"}")[0]["value"][1] == "1").then_some(())
        });
        let ours = varve.url("/tenant/t");
        for query in ["gen_gauge", "gen_counter_total", "histogram_sum(gen_exponential)"] {
            let values = |url: &str| {
                let response = fetch(url, query);
                let series = response.as_array().into_iter().flatten();
                sorted(series.map(|s| format!("{} {}", s["metric"], s["value"][1])))
            };
            // The text format cannot represent native histograms.
            let is_unsupported = name == "text" && query.contains("histogram");
            let want = if is_unsupported { Vec::new() } else { values(&ours) };
            assert_eq!(values(&scraper), want, "{name}: {query}");
        }
    }
}

#[test]
fn tsdb_status_matches_prometheus() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some((varve, oracle)) = start(dir.path(), "anonymous") else { return };
    let fetch = |url: &str, limit: &str| {
        http::get(&format!("{url}/api/v1/status/tsdb"), &[("limit", limit)]).json()["data"].clone()
    };
    let (mut ours, mut theirs) = (fetch(&varve.url(""), "1000"), fetch(oracle.url(), "1000"));
    // Chunk counts and memory use differ between the implementations.
    for data in [&mut ours, &mut theirs] {
        let stats = data["headStats"].as_object_mut().expect("headStats is an object");
        assert!(stats.remove("chunkCount").is_some_and(|n| n.as_i64() > Some(0)));
        let lists = data.as_object_mut().expect("data is an object");
        let memory =
            lists.remove("memoryInBytesByLabelName").expect("memoryInBytesByLabelName is present");
        assert_eq!(memory.as_array().map(Vec::len), Some(5), "{memory}");
        // Entries with equal counts may be in any order.
        for list in lists.values_mut().filter_map(Value::as_array_mut) {
            assert!(
                list.is_sorted_by_key(|e| -e["value"].as_i64().expect("the value is an integer"))
            );
            list.sort_by_key(Value::to_string);
        }
    }
    assert_eq!(ours, theirs);
    let limited = fetch(&varve.url(""), "2");
    let names = limited["labelValueCountByLabelName"].as_array().map(Vec::len);
    assert_eq!((names, &limited["headStats"]["numSeries"]), (Some(2), &23.into()));
}
