//! Tests the modes of remote write 2.0, with Prometheus as the sender and as the reference receiver.

use std::time::Duration;

use serde_json::json;
use varve_model::{Exemplar, Labels, Metadata, MetricType, Series};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{V2, compress, write_v2};
use varve_tests::varve::Varve;
use varve_wire::prompb::RequestV2;

use crate::BINARY;

const MODES: [&str; 3] = ["none", "stateless", "stateless-st"];

/// Returns a request with a counter sample that has an exemplar, metadata and a start timestamp.
fn counter_request(timestamp: i64) -> RequestV2 {
    let label =
        |name: &str, value: &str| Labels::from_pairs([(name, value)]).expect("a valid label");
    let mut series = Series { labels: label("__name__", "sent_total"), ..Series::default() };
    series.floats.push(timestamp, 7.0, 5_000);
    let exemplar = Exemplar { labels: label("trace_id", "a\"b"), value: 1.0, timestamp };
    let metadata =
        Metadata { kind: MetricType::Counter, help: "Sent.".into(), unit: "bytes".into() };
    let mut request = RequestV2::new();
    request.push(&series, &[exemplar], Some(&metadata));
    request
}

#[test]
fn every_mode_delivers_samples_exemplars_metadata_and_start_timestamps() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {features: [promql-experimental-functions, use-start-timestamps]}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let url = |mode: &str, route: &str| varve.url(&format!("/tenant/{mode}/api/v1/{route}"));
    let queues = MODES.map(|mode| {
        json!({
            "url": url(mode, "write"), "protobuf_message": "io.prometheus.write.v2.Request",
            "mode": mode, "send_exemplars": true, "queue_config": {"batch_send_deadline": "100ms"},
        })
    });
    let config = json!({"remote_write": queues}).to_string();
    let features = "exemplar-storage,metadata-wal-records,st-storage";
    let Some(sender) = Prometheus::start("sender", dir.path(), &config, features) else { return };
    for mode in MODES {
        let get =
            |route, query| http::get(&url(mode, route), &[("query", query)]).json()["data"].take();
        // The sender drops an exemplar if a flush separates the exemplar from its sample.
        let exemplar = wait_for("an exemplar arrives", Duration::from_secs(60), || {
            write_v2(&sender.write_url(), counter_request(SystemClock.now_ms()));
            get("query_exemplars", "sent_total")[0]["exemplars"].get(0).cloned()
        });
        assert_eq!(exemplar["labels"], json!({"trace_id": "a\"b"}), "{mode}");
        for (query, expected) in [("sent_total", "7"), ("start_timestamp(sent_total)", "5")] {
            assert_eq!(get("query", query)["result"][0]["value"][1], expected, "{mode}: {query}");
        }
        let expected = json!([{"type": "counter", "help": "Sent.", "unit": "bytes"}]);
        assert_eq!(get("metadata", "")["sent_total"], expected, "{mode}");
    }
}

#[test]
fn content_negotiation_matches_prometheus() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(prometheus) = Prometheus::start("prometheus", dir.path(), "", "") else { return };
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let parameters = [
        "",
        ";",
        ";mode=none",
        ";mode=stateless",
        " ; MODE = \"stateless-st\"",
        ";mode=Stateless",
        ";mode=other",
        ";mode=",
        ";mode",
        ";mode=none;mode=none",
        ";mode=none;mode=stateless",
        ";charset=utf-8",
        ";mode=stateless;proto=io.prometheus.write.v2.Request",
    ];
    let client = http::client();
    for base in ["", "text/plain", "Application/X-Protobuf", V2] {
        for content_type in parameters.map(|parameters| format!("{base}{parameters}")) {
            for encoding in ["snappy", "gzip"] {
                let [ours, theirs] = [varve.write_url(), prometheus.write_url()].map(|url| {
                    let request = client.post(url).header("Content-Type", &content_type);
                    let response = http::send(
                        request.header("Content-Encoding", encoding).body(compress(&[])),
                    );
                    let names =
                        ["accept", "accept-encoding", "x-prometheus-remote-write-samples-written"];
                    (response.status, names.map(|name| response.headers.get(name).cloned()))
                });
                assert_eq!(ours, theirs, "{content_type}, {encoding}");
            }
        }
    }
}
