//! Tests remote write 2.0 with the queue manager of Prometheus 3.17 as the sender.
//!
//! Floats, all kinds of histograms, exemplars, metadata and start timestamps must arrive. The
//! `Written` response headers must be exact, even if part of a request is refused.

use std::time::Duration;

use prost::Message;
use serde_json::json;
use varve_model::TimeRange;
use varve_runtime::{Clock, SystemClock};
use varve_tests::compare::{count_samples, query_and_compare};
use varve_tests::guide::SenderConfig;
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::wait_for;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{V2, compress, send_as};
use varve_tests::varve::Varve;
use varve_wire::prompb::v2;
use varve_wire::v1;

use crate::BINARY;

const STEP: i64 = 4000;

fn now_ms() -> i64 {
    SystemClock.now_ms()
}

#[test]
fn all_data_from_prometheus_sender_is_stored() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path())
        .config("ingester: {shipped_retention: 0}\n")
        .started();
    let forward = Some((varve.write_url(), "v2"));
    let options = OracleOptions { forward, ..OracleOptions::default() };
    let Some(mut oracle) = Oracle::start(dir.path(), &options) else { return };

    // Each series has 118 samples. The sender skips samples from before it started, so the
    // timestamps are in the next few minutes, within Varve's limit for future timestamps.
    let start = (now_ms() / STEP + 2) * STEP;
    let end = start + 117 * STEP;
    let sent = oracle.generate(start, end, STEP);
    assert_eq!(sent, 9 * 2 * 118);
    let time = format!("{}", end / 1000);
    let last = [("query", "count(last_over_time({__name__=~\"gen_.+\"}[1s]))"), ("time", &time)];
    wait_for("the last samples arrive", Duration::from_secs(60), || {
        let response = http::get(&varve.url("/api/v1/query"), &last).json();
        (response["data"]["result"][0]["value"][1] == "18").then_some(())
    });

    for stage in ["recent", "shipped"] {
        if stage == "shipped" {
            assert!(!varve.ship().is_empty());
        }
        let (from, to) = (format!("{}", start / 1000), format!("{}", end / 1000));
        for metric in [
            "gen_counter_total",
            "gen_gauge",
            "gen_decimal",
            "gen_stale",
            "gen_exponential",
            "gen_exponential_float",
            "gen_exponential_gauge",
            "gen_custom",
            "gen_custom_float",
        ] {
            let raw = format!("{metric}[15m]");
            let queries = [
                ("/api/v1/query", vec![("query", metric), ("time", to.as_str())]),
                ("/api/v1/query", vec![("query", raw.as_str()), ("time", to.as_str())]),
                (
                    "/api/v1/query_range",
                    vec![("query", metric), ("start", &from), ("end", &to), ("step", "4")],
                ),
            ];
            for (path, params) in &queries {
                let data = query_and_compare(&varve.url(""), oracle.url(), path, params)
                    .unwrap_or_else(|e| panic!("{stage}: {path} {params:?}: {e}"));
                assert!(count_samples(&data) > 0, "{stage}: {path} {params:?}: no data");
            }
        }
        let range = [("query", "{__name__=~\"gen_.+\"}"), ("start", &from), ("end", &to)];
        assert_exemplars_match(&varve, &oracle, &range);
        assert_metadata(&varve);
    }
    assert_start_timestamps(&varve, start, end);
}

fn assert_exemplars_match(varve: &Varve, oracle: &Oracle, range: &[(&str, &str)]) {
    let sorted = |url: &str| {
        let response = http::get(&format!("{url}/api/v1/query_exemplars"), range);
        assert_eq!(response.status, 200, "{}", response.body);
        let mut list = response.json()["data"].as_array().cloned().unwrap_or_default();
        list.sort_by_key(|s| s["seriesLabels"].to_string());
        list
    };
    let (ours, theirs) = (sorted(&varve.url("")), sorted(oracle.url()));
    assert_eq!(theirs.len(), 4);
    assert_eq!(ours, theirs);
}

fn assert_metadata(varve: &Varve) {
    let response = http::get(&varve.url("/api/v1/metadata"), &[]).json();
    for (metric, kind) in
        [("gen_counter_total", "counter"), ("gen_gauge", "gauge"), ("gen_custom", "histogram")]
    {
        let expected = json!([{
            "type": kind, "help": format!("Help of {metric}."), "unit": "units",
        }]);
        assert_eq!(response["data"][metric], expected, "{metric}: {response}");
    }
}

/// Checks start timestamps through the `Store.Select` RPC, because no PromQL function exposes them
/// yet.
fn assert_start_timestamps(varve: &Varve, start: i64, end: i64) {
    let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
    let address = format!("http://{}", varve.grpc_address());
    // RPCs between processes must include the cluster secret.
    let state =
        std::fs::read(varve.data_dir().join("cluster.json")).expect("read the cluster table");
    let state: serde_json::Value = serde_json::from_slice(&state).expect("parse the cluster table");
    let secret = state["table"]["secret"]
        .as_str()
        .expect("the table has a secret")
        .parse()
        .expect("the secret is ASCII");
    let starts = runtime.block_on(async {
        let mut client =
            v1::store_client::StoreClient::connect(address).await.expect("connect to varve");
        let scope = v1::Scope {
            tenant: "anonymous".to_owned(),
            start: start - 1,
            end,
            ..v1::Scope::default()
        };
        let matcher = v1::Matcher {
            name: "__name__".to_owned(),
            value: "gen_counter_total".to_owned(),
            ..v1::Matcher::default()
        };
        let request =
            v1::SelectRequest { scope: Some(scope), matchers: vec![matcher], ..Default::default() };
        let mut request = tonic::Request::new(request);
        request.metadata_mut().insert("varve-cluster-secret", secret);
        let mut frames = client.select(request).await.expect("select").into_inner();
        let mut starts = Vec::new();
        while let Some(frame) = frames.message().await.expect("receive a frame") {
            for series in varve_store_rpc::frames::read_frame(frame)
                .expect("decode the frame")
                .batch
                .to_series()
            {
                let (floats, _) = series.decode(TimeRange::ALL).expect("decode the series");
                starts.push((0..floats.len()).map(|i| floats.start(i)).collect::<Vec<_>>());
            }
        }
        starts
    });
    // The generator resets the counter every 20 samples.
    let expected: Vec<i64> = (0..118).map(|i| start + (i - i % 20) * STEP - 1).collect();
    assert_eq!(starts.len(), 2);
    assert!(starts.iter().all(|s| *s == expected), "{starts:?}");
}

#[test]
fn written_headers_count_only_accepted_data() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let now = now_ms();
    let symbols = ["", "__name__", "a", "b", "c", "trace_id", "x"].map(str::to_owned).to_vec();
    let series = |name: u32, samples: &[(i64, f64)]| v2::TimeSeries {
        labels_refs: vec![1, name],
        samples: samples
            .iter()
            .map(|(timestamp, value)| v2::Sample {
                timestamp: *timestamp,
                value: Some(*value),
                ..v2::Sample::default()
            })
            .collect(),
        ..v2::TimeSeries::default()
    };
    let far = now + 3_600_000;
    let exemplar = v2::Exemplar { labels_refs: vec![5, 6], value: 1.0, timestamp: now };
    let with_exemplar =
        v2::TimeSeries { exemplars: vec![exemplar], ..series(3, &[(now, 1.0), (now + 1, 2.0)]) };
    let cases: [(&str, Vec<v2::TimeSeries>, u16, [&str; 3]); 4] = [
        ("all accepted", vec![series(2, &[(now, 1.0)]), with_exemplar], 204, ["3", "0", "1"]),
        ("identical duplicate", vec![series(2, &[(now, 1.0)])], 204, ["1", "0", "0"]),
        (
            "one series in the far future",
            vec![series(2, &[(now + 1, 1.0)]), series(4, &[(far, 1.0)])],
            400,
            ["1", "0", "0"],
        ),
        (
            "different value at the same timestamp",
            vec![series(2, &[(now, 5.0)])],
            400,
            ["0", "0", "0"],
        ),
    ];
    for (case, timeseries, status, written) in cases {
        let request = v2::Request { symbols: symbols.clone(), timeseries };
        let body = compress(&request.encode_to_vec());
        let response = send_as(&varve.write_url(), "t", V2, body);
        assert_eq!(response.status, status, "{case}: {}", response.body);
        for (kind, expected) in ["samples", "histograms", "exemplars"].iter().zip(written) {
            let header = format!("x-prometheus-remote-write-{kind}-written");
            let found = response.headers.get(&header).map(String::as_str);
            assert_eq!(found, Some(expected), "{case}: {header}");
        }
    }
}

#[test]
fn documented_configuration_delivers_native_histograms_and_metadata() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let mut config = SenderConfig::basic();
    config.use_remote_write_2();
    config.use_url(&varve.url(""));
    config.file["scrape_configs"] = json!([{
        "job_name": "varve", "scrape_interval": "1s", "convert_classic_histograms_to_nhcb": true,
        "static_configs": [{"targets": [varve.url("").replace("http://", "")]}],
    }]);
    let file = config.file.to_string();
    let Some(_sender) = Prometheus::start("sender", dir.path(), &file, &config.features) else {
        return;
    };
    let histogram = "varve_querier_query_duration_seconds";
    let get = |path| http::get(&varve.url(path), &[("query", histogram)]).json()["data"].take();
    wait_for("a native histogram arrives", Duration::from_secs(60), || {
        get("/api/v1/query")["result"][0]["histogram"].is_array().then_some(())
    });
    wait_for("metadata arrives", Duration::from_secs(60), || {
        (get("/api/v1/metadata")[histogram][0]["type"] == "histogram").then_some(())
    });
}
