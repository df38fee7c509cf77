//! Tests which subexpressions the clusters evaluate.

use varve_promql::engine::Query;

use super::clusters::{Clusters, Request};
use crate::store::{engine, series};

const DATA: &[&str] = &[
    "m{a=\"eu\", pod=\"1\"} 1+1x20",
    "m{a=\"eu\", pod=\"2\"} 1+2x20",
    "m{a=\"us\", pod=\"1\"} 1+3x20",
    "m{a=\"us\", pod=\"3\", original_a=\"x\"} 1+5x20",
    "owner{a=\"eu\", pod=\"1\", app=\"x\"} 1x20",
    "owner{a=\"us\", pod=\"3\", app=\"y\"} 1x20",
    "twice{a=\"us\", pod=\"1\", copy=\"1\"} 1x20",
    "twice{a=\"us\", pod=\"1\", copy=\"2\"} 1x20",
    "lone{a=\"eu\", pod=\"1\"} 1x20",
    "huge{a=\"eu\", n=\"1\"} 1e100x20",
    "huge{a=\"eu\", n=\"2\"} 2x20",
    "huge{a=\"us\", n=\"1\"} -1e100x20",
];

fn requests(text: &str) -> Vec<Request> {
    let clusters = Clusters::new(&engine(false), series(DATA));
    clusters.check(&Query::instant(text, 600_000));
    clusters.check(&Query::range(text, 300_000, 900_000, 60_000))
}

/// Asserts that each cluster receives one request, with the given parts.
#[track_caller]
fn assert_parts(text: &str, parts: &[&str]) {
    let parts: Vec<String> = parts.iter().map(|part| (*part).to_owned()).collect();
    assert_eq!(requests(text), ["eu", "us"].map(|value| (value.to_owned(), parts.clone())));
}

#[test]
fn subexpressions_that_stay_within_a_cluster_are_pushed_down() {
    for text in [
        "rate(m[5m])",
        "m * on (a, pod) group_left (app) owner",
        "m / ignoring (app) owner",
        "m unless on (a, pod) owner",
        "label_replace(m, \"id\", \"$1\", \"a\", \"(.*)\")",
        "max_over_time(sum by (a) (rate(m[2m]))[5m:1m])",
        "quantile by (a) (0.9, m)",
        "stddev without (pod) (m)",
        "m{original_a=\"x\"}",
        "sum by (original_a, a) (m)",
    ] {
        assert_parts(text, &[text]);
    }
}

#[test]
fn aggregations_across_clusters_merge_partial_results() {
    for text in [
        "sum by (app) (m * on (a, pod) group_left (app) owner)",
        "sum(label_replace(m, \"id\", \"$1\", \"pod\", \"(.*)\"))",
        "max(avg_over_time(rate(m[2m])[5m:1m]))",
        "count_values(\"value\", m)",
        "topk(2, m)",
        "avg(m)",
    ] {
        assert_parts(text, &[text]);
    }

    assert_parts("max_over_time(sum(m)[5m:1m])", &["sum(m)"]);
    assert_parts(
        "sum(m @ end()) / scalar(count(m)) + sum(owner)",
        &["sum(m @ end())", "count(m)", "sum(owner)"],
    );
}

#[test]
fn operators_that_can_combine_clusters_are_not_pushed_down() {
    assert_parts("m * on (pod) group_left (app) owner", &["m", "owner"]);
    assert_parts("m and ignoring (a, app) owner", &["m", "owner"]);
    assert_parts("quantile(0.5, rate(m[5m]))", &["rate(m[5m])"]);
    assert_parts("sum by (a) (label_replace(m, \"a\", \"all\", \"pod\", \"2|3\"))", &["m"]);
    assert_parts("absent(m)", &["m"]);
    assert_parts("m / scalar(max(m))", &["m", "max(m)"]);
    assert_parts(
        "m * on (a, pod) group_left () owner * on (pod) group_left () owner",
        &["m * on (a, pod) group_left () owner", "owner"],
    );
}

#[test]
fn query_of_one_cluster_runs_there_entirely() {
    for text in [
        "quantile(0.5, m{a=\"us\"} * on (pod) group_left () owner{a=\"us\"}) or vector(0)",
        "m{a=\"us\"} / scalar(sum(m{a=~\"u.\"}))",
        "absent(lone{a=\"us\"}) or m{a=\"us\"} or m{a=\"nowhere\"}",
        "sort_desc(m{a!=\"eu\"})",
        "twice{a=\"us\"} * on (pod) twice{a=\"us\"}",
    ] {
        assert_eq!(requests(text), [("us".to_owned(), vec![text.to_owned()])]);
    }
}

#[test]
fn duplicates_fail_a_join_even_if_their_cluster_has_nothing_to_match() {
    let all = requests("lone * on (a, pod) group_left () twice");
    assert_eq!(all[all.len() - 1].1, ["lone", "twice"]);
}

#[test]
fn sum_whose_partial_sums_cancel_is_computed_from_its_series() {
    let all = requests("sum(huge)");
    assert_eq!(all[all.len() - 1].1, ["huge"]);
}
