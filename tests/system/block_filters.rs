//! Tests that requests read only the blocks that can add to their response.

use serde_json::Value;
use varve_tests::http::get;
use varve_tests::remote_write::{body, compress, send, series};
use varve_tests::varve::Varve;
use varve_wire::prompb::v1::{Exemplar, Label, MetricMetadata, WriteRequest};

use crate::BINARY;

/// The start of the data: midnight UTC, in milliseconds.
const T0: i64 = 1_699_920_000_000;
const WEEK: i64 = 7 * 86_400_000;
/// The number of pods. Each lives in a different week, so compaction keeps their blocks apart.
const PODS: i64 = 4;
const CONFIG: &str = "ingester: {shipped_retention: 0}\ncatalog: {max_staleness: 0}\n\
                      querier: {results_cache_size: 0}";

/// A response, with the number of blocks that the store-gateway opened for it.
struct Outcome {
    data: Value,
    blocks_read: f64,
    coverage: Value,
}

/// Sends a request for the whole time range.
fn request(varve: &Varve, path: &str, params: &[(&str, &str)]) -> Outcome {
    let (start, end) = ((T0 / 1000).to_string(), ((T0 + PODS * WEEK) / 1000).to_string());
    let mut params = params.to_vec();
    params.extend([("start", start.as_str()), ("end", end.as_str()), ("time", end.as_str())]);
    let blocks_read = || varve.metric("varve_store_gateway_blocks_read_total");
    let before = blocks_read();
    let response = get(&varve.url(path), &params);
    assert_eq!(response.status, 200, "{path} {params:?}: {}", response.body);
    let coverage = response.headers.get("x-varve-coverage").map(|json| serde_json::from_str(json));
    Outcome {
        data: response.json()["data"].clone(),
        blocks_read: blocks_read() - before,
        coverage: coverage.map_or(Value::Null, |json| json.expect("the coverage is JSON")),
    }
}

/// Requests the samples, series, label names, label values and exemplars of a selector.
fn request_all(varve: &Varve, selector: &str) -> [Outcome; 5] {
    let query = format!("count_over_time({selector}[{PODS}w])");
    // One rollup block may hold all pods.
    let params = [("query", query.as_str()), ("max_source_resolution", "0s")];
    let mut samples = request(varve, "/api/v1/query", &params);
    samples.data = samples.data["result"].clone();
    [
        samples,
        request(varve, "/api/v1/series", &[("match[]", selector)]),
        request(varve, "/api/v1/labels", &[("match[]", selector)]),
        request(varve, "/api/v1/label/pod/values", &[("match[]", selector)]),
        request(varve, "/api/v1/query_exemplars", &[("query", selector)]),
    ]
}

fn count(outcome: &Outcome) -> i64 {
    outcome.data.as_array().map_or(0, Vec::len) as i64
}

fn assert_only_matching_blocks_are_read(varve: &Varve) {
    let all = request_all(varve, "load");
    assert!(all.iter().all(|outcome| outcome.blocks_read >= PODS as f64));
    for (selector, pods) in [
        // This name is between the first and the last name of every block.
        ("missing", 0),
        ("load{pod=\"none\"}", 0),
        ("load{pod=\"pod-1\"}", 1),
        ("load{pod=~\"pod-0|pod-3|none\"}", 2),
        ("load{pod=~\"pod-.*\",absent=\"\",other!=\"x\"}", PODS),
    ] {
        for (at, (some, all)) in request_all(varve, selector).iter().zip(&all).enumerate() {
            let context = format!("request {at} for {selector}: {}", some.data);
            assert_eq!(some.blocks_read * PODS as f64, all.blocks_read * pods as f64, "{context}");
            // Every pod has the same two label names.
            assert_eq!(count(some), if at == 2 { 2 * pods.min(1) } else { pods }, "{context}");
            for field in ["complete", "blocks", "resolutions"] {
                assert_eq!(some.coverage[field], all.coverage[field], "{field} of {context}");
            }
        }
    }
    let metadata = request(varve, "/api/v1/metadata", &[]);
    assert_eq!(metadata.data["load"][0]["help"], "The load.");
    assert_eq!(metadata.blocks_read, 1.0, "all blocks have the same metadata");
}

#[test]
fn requests_read_only_the_blocks_that_contain_their_series() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(CONFIG).started();
    for number in 0..PODS {
        let (pod, start) = (format!("pod-{number}"), T0 + number * WEEK);
        // Two windows, so that compaction has blocks to merge.
        let points = [(start + 60_000, 1.0), (start + 7_260_000, 2.0)];
        let named = |name| series(&[("__name__", name), ("pod", &pod)], &points);
        let mut timeseries = vec![named("load"), named("up")];
        let labels = vec![Label { name: "trace_id".to_owned(), value: pod.clone() }];
        timeseries[0].exemplars.push(Exemplar { labels, value: 1.0, timestamp: points[1].0 });
        let metadata = vec![MetricMetadata {
            metric_family_name: "load".to_owned(),
            help: "The load.".to_owned(),
            ..MetricMetadata::default()
        }];
        let write = prost::Message::encode_to_vec(&WriteRequest { timeseries, metadata });
        assert_eq!(send(&varve.write_url(), "anonymous", compress(&write)).status / 100, 2);
        varve.ship();
    }
    assert_only_matching_blocks_are_read(&varve);
    varve.compact(&[]);
    assert_only_matching_blocks_are_read(&varve);
    varve.rebuild_catalog();
    assert_only_matching_blocks_are_read(&varve);
}

#[test]
fn large_block_is_skipped_by_its_filter_file_and_is_readable_without_it() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(CONFIG).started();
    // The catalog has space for the values of 27 of these 28 labels. `pod` is the last one.
    let names: Vec<String> = (0..27).map(|i| format!("label_{i}")).collect();
    let wide = |number: usize| {
        let value = format!("pod-{number}");
        let mut labels = vec![("__name__", "load"), ("pod", value.as_str())];
        labels.extend(names.iter().map(|name| (name.as_str(), value.as_str())));
        series(&labels, &[(T0 + 60_000, 1.0)])
    };
    let response = send(&varve.write_url(), "anonymous", body((0..1200).map(wide).collect()));
    assert_eq!(response.status / 100, 2, "{}", response.body);
    let blocks = varve.ship();
    let query = |varve: &Varve, pod: &str| {
        let [samples, series, ..] = request_all(varve, &format!("load{{pod=\"{pod}\"}}"));
        (count(&samples), count(&series), samples.blocks_read + series.blocks_read > 0.0)
    };
    assert_eq!((query(&varve, "pod-7"), query(&varve, "none")), ((1, 1, true), (0, 0, false)));

    for id in blocks {
        let file = varve.data_dir().join("bucket/anonymous/blocks").join(id).join("filter.bin");
        std::fs::remove_file(file).expect("remove the filter file");
    }
    varve.rebuild_catalog();
    assert_eq!((query(&varve, "pod-7"), query(&varve, "none")), ((1, 1, true), (0, 0, true)));
}
