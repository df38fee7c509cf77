//! Tests a backlog over each protocol, and the meaning of `out_of_order_window`.

use serde_json::{Value, json};
use varve_model::{Counts, DAY_MS, Exemplar, Histogram, Labels, ResetHint, Series};
use varve_tests::http;
use varve_tests::remote_write::write_v2;
use varve_tests::varve::Varve;
use varve_wire::prompb::RequestV2;

use super::{DAY, EDGE, LIVE, START_MS, assert_value, overtaking, time_ms};
use crate::BINARY;

/// Asserts that the histogram `size` has each scrape of the day. Its count is the scrape's number.
fn assert_histograms(varve: &Varve) {
    assert_value(varve, "count_over_time(size[1d])", DAY);
    assert_value(varve, "histogram_count(sum_over_time(size[1d]))", (0..DAY).sum());
}

/// Asserts that the counter has an exemplar for each scrape of the day.
fn assert_exemplars(varve: &Varve) {
    let [start, end] = [START_MS, START_MS + DAY_MS].map(|ms| (ms / 1000).to_string());
    let params = [("query", "jobs_total"), ("start", &*start), ("end", &*end)];
    let found = http::get(&varve.url("/api/v1/query_exemplars"), &params).json();
    assert_eq!(found["data"][0]["exemplars"].as_array().map(Vec::len), Some(DAY as usize));
}

#[test]
fn remote_write_1_backlog_is_interleaved_with_live_samples() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    // The replay takes 20 hours, so its last requests are sent long after the outage.
    for (hour, request) in (0..).zip(overtaking(0..DAY, 72).into_iter().rev()) {
        EDGE.write(&varve, DAY + hour * 60..DAY + (hour + 1) * 60);
        EDGE.write(&varve, request);
    }
    EDGE.assert_complete(&varve);
}

#[test]
fn remote_write_2_backlog_keeps_histograms_and_exemplars() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let labels = |pairs: &[(&str, &str)]| Labels::from_pairs(pairs.to_vec()).expect("valid labels");
    let histogram = |count: u64| Histogram {
        schema: 0,
        zero_threshold: 0.5,
        sum: 0.0,
        reset_hint: ResetHint::Unknown,
        positive_spans: Vec::new(),
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Int { count, zero: count, positive: Vec::new(), negative: Vec::new() },
    };
    LIVE.write(&varve, DAY..DAY + 1);
    for scrapes in overtaking(0..DAY, 20) {
        let [mut jobs, mut size] = ["jobs_total", "size"].map(|name| Series {
            labels: labels(&[("__name__", name), ("cluster", "edge")]),
            ..Series::default()
        });
        let mut exemplars = Vec::new();
        for scrape in scrapes {
            let (timestamp, value) = (time_ms(scrape), scrape as f64);
            jobs.floats.push(timestamp, value, 0);
            size.histograms.push(timestamp, histogram(scrape as u64).into(), 0);
            exemplars.push(Exemplar { labels: labels(&[("trace_id", "1")]), value, timestamp });
        }
        let mut request = RequestV2::new();
        request.push(&jobs, &exemplars, None);
        request.push(&size, &[], None);
        write_v2(&varve.write_url(), request);
    }
    EDGE.assert_complete(&varve);
    assert_histograms(&varve);
    assert_exemplars(&varve);
}

#[test]
fn otlp_backlog_keeps_histograms_and_exemplars() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let nanoseconds = |scrape: i64| (time_ms(scrape) * 1_000_000).to_string();
    let attributes = json!([{"key": "cluster", "value": {"stringValue": "edge"}}]);
    let job = |n: i64| {
        let exemplar =
            json!({"timeUnixNano": nanoseconds(n), "asInt": n, "spanId": "00000000000000ff"});
        json!({"timeUnixNano": nanoseconds(n), "asInt": n, "attributes": attributes, "exemplars": [exemplar]})
    };
    let size =
        |n: i64| json!({"timeUnixNano": nanoseconds(n), "count": n, "zeroCount": n, "sum": 0});
    LIVE.write(&varve, DAY..DAY + 1);
    for scrapes in overtaking(0..DAY, 20) {
        let (jobs, sizes): (Value, Value) =
            (scrapes.clone().map(job).collect(), scrapes.map(size).collect());
        let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [
            {"name": "jobs", "sum": {"aggregationTemporality": 2, "isMonotonic": true, "dataPoints": jobs}},
            {"name": "size", "exponentialHistogram": {"aggregationTemporality": 2, "dataPoints": sizes}},
        ]}]}]});
        let request = http::client().post(varve.url("/v1/metrics"));
        let response =
            http::send(request.header("Content-Type", "application/json").body(body.to_string()));
        assert!(
            response.status == 200 && !response.body.contains("partialSuccess"),
            "{response:?}"
        );
    }
    EDGE.assert_complete(&varve);
    assert_histograms(&varve);
    assert_exemplars(&varve);
}

#[test]
fn configured_window_is_measured_from_the_newest_sample_of_the_tenant() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "limits: {inline: {defaults: {out_of_order_window: 1h}}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    LIVE.write(&varve, DAY..DAY + 1);
    // Samples in order are accepted at any age.
    EDGE.write(&varve, 0..1);
    EDGE.write(&varve, DAY - 1..DAY);
    EDGE.write(&varve, DAY - 59..DAY - 58);
    let refused = EDGE.try_write(&varve, DAY - 61..DAY - 60);
    assert!(refused.status == 400 && refused.body.contains("out_of_order_window"), "{refused:?}");
}
