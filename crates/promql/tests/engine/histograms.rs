//! Tests for native histograms in expressions. Stored histograms lose their empty buckets and reset
//! hints, while computed histograms keep their empty buckets.

use varve_promql::engine::Query;
use varve_promql::value::QueryValue;

use crate::store::{engine, run_unlimited, series};

const MINUTE: i64 = 60_000;

/// Series with one sample per minute. The samples of `h` differ only in empty buckets, and the
/// `hinted` series have explicit reset hints.
const DATA: [&str; 5] = [
    "h {{schema:0 count:4 sum:4 z_bucket:2 z_bucket_w:0.5 buckets:[2]}} {{schema:0 count:4 sum:4 z_bucket:2 z_bucket_w:0.5 offset:-1 buckets:[0 2 0] n_buckets:[0]}}x2",
    "other {{schema:0 count:4 sum:4 z_bucket:2 z_bucket_w:0.5 offset:1 buckets:[2]}}x2",
    "hinted{x=\"1\"} {{schema:0 count:4 sum:4 buckets:[4]}} {{schema:0 count:5 sum:5 buckets:[5] counter_reset_hint:reset}}",
    "hinted{x=\"2\"} {{schema:0 count:4 sum:4 buckets:[4]}} {{schema:0 count:5 sum:5 buckets:[5] counter_reset_hint:not_reset}}",
    "gauge {{schema:0 count:4 sum:4 buckets:[4] counter_reset_hint:gauge}} {{schema:0 count:5 sum:5 buckets:[5]}} {{schema:-53 count:4 sum:4 custom_values:[1] buckets:[4]}} {{schema:0 count:5 sum:5 buckets:[5]}}",
];

/// Returns the number of series and the annotations of an instant query.
fn run(text: &str, time: i64) -> (usize, Vec<String>) {
    let query = Query::instant(text, time);
    let output = run_unlimited(&engine(true), series(&DATA), &query);
    let output = output.unwrap_or_else(|e| panic!("{text}: {}", e.message));
    let QueryValue::Vector(samples) = &output.value else { panic!("{text}: expected a vector") };
    (samples.len(), [output.warnings(text), output.infos(text)].concat())
}

#[test]
fn empty_buckets_of_stored_histograms_are_ignored() {
    for (text, series) in [
        ("h == h offset 1m", 1),
        ("h != h offset 1m", 0),
        ("changes(h[3m]) == 0", 1),
        ("changes(h[3m:1m] ) == 0", 1),
        // The negative buckets are all empty, so they are treated as absent.
        ("histogram_quantile(0.25, h) == 0.25", 1),
        // Arithmetic can produce empty buckets, and `*` removes them.
        ("-(h - h) == -(h - h)", 1),
        ("h * 0 == on () other * 0", 1),
        ("sum_over_time(h[2m:1m]) == sum_over_time(h[2m:1m] offset 1m)", 1),
    ] {
        assert_eq!(run(text, 2 * MINUTE), (series, vec![]), "{text}");
    }
}

#[test]
fn smoothed_selectors_ignore_stored_reset_hints() {
    assert_eq!(run("sum(hinted smoothed)", MINUTE / 2), (1, vec![]));
    assert_eq!(run("sum(hinted smoothed)", MINUTE), (1, vec![]));
}

#[test]
fn incompatible_buckets_suppress_other_annotations() {
    let (series, annotations) = run("rate(gauge[4m])", 3 * MINUTE);
    let mixed = "PromQL warning: vector contains a mix of histograms with exponential and custom buckets schemas for metric name \"gauge\" (1:6)";
    assert_eq!((series, annotations), (0, vec![mixed.to_owned()]));
}

#[test]
fn duplicate_annotations_report_the_last_evaluated_position() {
    let got = |q: &str, at: &str| {
        vec![format!("PromQL warning: quantile value should be between 0 and 1, got {q} ({at})")]
    };
    for (text, want) in [
        ("quantile(2, quantile(2, h))", got("2", "1:10")),
        ("quantile(2, h) or quantile(2, h)", got("2", "1:28")),
        ("(quantile(2, h) or h) or h", got("2", "1:11")),
        ("histogram_quantile(2, histogram_quantile(2, h) or h)", got("2", "1:20")),
    ] {
        let annotations: Vec<String> = run(text, MINUTE).1;
        let annotations: Vec<String> =
            annotations.into_iter().filter(|s| s.contains("quantile value")).collect();
        assert_eq!(annotations, want, "{text}");
    }
}
