//! What is told of recent data besides answers to queries: `/federate` and
//! `/status/tsdb`, held against those of Prometheus over the same samples; and
//! Debian's Prometheus scrapes Varve.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use prost::Message;
use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::parts;
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::remote_read::{Answer, exchange};
use varve_tests::remote_write;
use varve_tests::varve::Varve;
use varve_wire::prompb::client::MetricFamily;

use crate::BINARY;

const STEP: i64 = 100;
const PROTOBUF: &str =
    "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
/// Names that not every reader knows, a label that sorts before the name, and
/// one that a scrape would add.
const ODD: [&[(&str, &str)]; 5] = [
    &[("__name__", "odd.metric_total"), ("a.b", "x\\y\"z\n"), ("job", "é")],
    &[("Zone", "1"), ("__name__", "gen_gauge"), ("job", "job-2")],
    &[("Zone", "1"), ("__name__", "a_first")],
    &[("Zone", "2"), ("__name__", "z_last"), ("instance", "one:2")],
    &[("__name__", "z_last")],
];

/// The same samples in Varve and the judge, the newest of them a moment ago.
pub(crate) fn start(dir: &Path, tenant: &str) -> Option<(Varve, Oracle)> {
    let varve = Varve::new(BINARY, "varve", dir).started();
    let url = varve.url(&format!("/tenant/{tenant}/api/v1/write"));
    let options = OracleOptions { forward: Some((url, "v2")), ..OracleOptions::default() };
    let mut judge = Oracle::start(dir, &options)?;
    let begin = (SystemClock.now_ms() / STEP + 10) * STEP;
    // The last step has the marker of staleness.
    let end = begin + 29 * STEP;
    judge.generate(begin, end, STEP);
    let odd = ODD.iter().zip(1..).map(|(l, i)| remote_write::series(l, &[(end, 0.1 * i as f64)]));
    let sent = remote_write::send(&judge.write_url(), "", remote_write::body(odd.collect()));
    assert_eq!(sent.status, 204, "{}", sent.body);
    let url = varve.url(&format!("/tenant/{tenant}/api/v1/query"));
    wait_for("the last samples arrive, and are of the past", Duration::from_secs(60), || {
        let answer = http::get(&url, &[("query", "count({__name__=~\".+\"})")]).json();
        // Two of the generated series are gone.
        let all = answer["data"]["result"][0]["value"][1] == "21";
        (all && SystemClock.now_ms() > end).then_some(())
    });
    Some((varve, judge))
}

fn federate(url: &str, selectors: &[&str], accept: &str) -> Answer {
    let params: Vec<_> = selectors.iter().map(|s| ("match[]", s)).collect();
    let request = http::client().get(format!("{url}/federate")).query(&params);
    exchange(request.header("Accept", accept))
}

/// Families in order, each with its series in an order of their own: that of
/// Prometheus is by chance.
fn families(answer: &Answer) -> Vec<Vec<String>> {
    if answer.content_type.starts_with("text/plain") {
        let text = String::from_utf8(answer.body.clone()).expect("is UTF-8");
        let families = text.split("# TYPE ").skip(1);
        return families.map(|f| sorted(f.lines().map(str::to_owned))).collect();
    }
    let (mut rest, mut out) = (&answer.body[..], Vec::new());
    while !rest.is_empty() {
        let family = MetricFamily::decode_length_delimited(&mut rest).expect("a family");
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

/// Float histograms are left out: Prometheus answers with the buckets of series
/// that come later, as its handler keeps memory that the next series is read into.
#[test]
fn federation_exposes_what_prometheus_exposes() {
    let dir = tempfile::tempdir().expect("make a folder");
    let Some((varve, judge)) = start(dir.path(), "t") else { return };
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
            let theirs = federate(judge.url(), selectors, accept);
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
    assert!(seen > 50, "{seen} families");
}

#[test]
fn debians_prometheus_federates_a_tenant() {
    let dir = tempfile::tempdir().expect("make a folder");
    if !parts::require("prometheus") {
        return;
    }
    let Some((varve, _judge)) = start(dir.path(), "t") else { return };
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
            Command::new("prometheus")
                .arg(format!("--config.file={}", path.display()))
                .arg(format!("--storage.tsdb.path={}", dir.path().join(name).display()))
                .arg(format!("--web.listen-address=127.0.0.1:{port}"))
                .arg(format!("--enable-feature={feature}")),
        );
        let ask = |url: &str, query: &str| -> Value {
            let answer = http::get(&format!("{url}/api/v1/query"), &[("query", query)]);
            answer.json()["data"]["result"].clone()
        };
        let scraper = format!("http://127.0.0.1:{port}");
        wait_for("a scrape", Duration::from_secs(60), || {
            (ask(&scraper, "up{job=\"varve\"}")[0]["value"][1] == "1").then_some(())
        });
        let ours = varve.url("/tenant/t");
        for query in ["gen_gauge", "gen_counter_total", "histogram_sum(gen_exponential)"] {
            let values = |url: &str| {
                let answer = ask(url, query);
                let series = answer.as_array().into_iter().flatten();
                sorted(series.map(|s| format!("{} {}", s["metric"], s["value"][1])))
            };
            // Text has no place for native histograms.
            let lost = name == "text" && query.contains("histogram");
            let want = if lost { Vec::new() } else { values(&ours) };
            assert_eq!(values(&scraper), want, "{name}: {query}");
        }
    }
}

#[test]
fn cardinality_is_that_of_prometheus() {
    let dir = tempfile::tempdir().expect("make a folder");
    let Some((varve, judge)) = start(dir.path(), "anonymous") else { return };
    let ask = |url: &str, limit: &str| {
        http::get(&format!("{url}/api/v1/status/tsdb"), &[("limit", limit)]).json()["data"].clone()
    };
    let (mut ours, mut theirs) = (ask(&varve.url(""), "1000"), ask(judge.url(), "1000"));
    // What is in memory is not the same.
    for own in [&mut ours, &mut theirs] {
        let stats = own["headStats"].as_object_mut().expect("an object");
        assert!(stats.remove("chunkCount").is_some_and(|n| n.as_i64() > Some(0)));
        let lists = own.as_object_mut().expect("an object");
        let memory = lists.remove("memoryInBytesByLabelName").expect("is there");
        assert_eq!(memory.as_array().map(Vec::len), Some(5), "{memory}");
        // Equal counts are in any order.
        for list in lists.values_mut().filter_map(Value::as_array_mut) {
            assert!(list.is_sorted_by_key(|e| -e["value"].as_i64().expect("a number")));
            list.sort_by_key(Value::to_string);
        }
    }
    assert_eq!(ours, theirs);
    let few = ask(&varve.url(""), "2");
    let names = few["labelValueCountByLabelName"].as_array().map(Vec::len);
    assert_eq!((names, &few["headStats"]["numSeries"]), (Some(2), &23.into()));
}
