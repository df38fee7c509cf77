//! Tests for immediate metric name removal, which is the Prometheus default, and for delayed name
//! removal.

use varve_promql::engine::Query;
use varve_promql::value::{QueryValue, Value};

use crate::store::{engine, run_unlimited, series};

const DUPLICATE_LABELS: &str = "vector cannot contain metrics with the same labelset";

/// Returns the labels and values of an instant query, or its error.
fn run(delayed: bool, text: &str) -> Result<Vec<(String, f64)>, String> {
    let data = series(&["a 1+1x10", "b 2+2x10", "c{x=\"1\"} 3x10", "late _x5 7x10"]);
    let query = Query::instant(text, 300_000);
    let output = run_unlimited(&engine(delayed), data, &query).map_err(|e| e.message)?;
    let QueryValue::Vector(samples) = output.value else {
        return Err("expected a vector".to_owned());
    };
    let pair = |s: varve_promql::value::InstantSample| match s.value {
        Value::Float(v) => (s.labels.to_string(), v),
        Value::Histogram(_) => (s.labels.to_string(), f64::NAN),
    };
    Ok(samples.into_iter().map(pair).collect())
}

#[test]
fn dropping_names_can_create_duplicate_series() {
    for text in
        ["abs({__name__=~\"a|b\"})", "rate({__name__=~\"a|b\"}[5m])", "-{__name__=~\"a|b\"}"]
    {
        assert_eq!(run(false, text), Err(DUPLICATE_LABELS.to_owned()), "{text}");
        assert_eq!(run(true, text), Err(DUPLICATE_LABELS.to_owned()), "{text}");
        let sum = format!("count({text})");
        assert_eq!(run(false, &sum), Err(DUPLICATE_LABELS.to_owned()), "{sum}");
        assert_eq!(run(true, &sum), Ok(vec![("{}".to_owned(), 2.0)]), "{sum}");
    }
}

#[test]
fn delayed_removal_keeps_names_available_to_outer_expressions() {
    let by = "sum by (__name__) (abs({__name__=~\"a|b\"}))";
    assert_eq!(run(true, by), Err(DUPLICATE_LABELS.to_owned()));
    let kept = "label_replace(abs({__name__=~\"a|b\"}), \"n\", \"$1\", \"__name__\", \"(.+)\")";
    let mut got = run(true, kept).expect("the query succeeds");
    got.sort_by(|a, b| a.0.cmp(&b.0));
    let pair = |l: &str, v| (l.to_owned(), v);
    assert_eq!(got, [pair("{n=\"a\"}", 6.0), pair("{n=\"b\"}", 12.0)]);
}

#[test]
fn non_overlapping_series_merge_after_name_removal() {
    let data = series(&["a 1 2 3 stale", "b _ _ _ _ 5 6"]);
    let query = Query::range("abs({__name__=~\"a|b\"})", 0, 300_000, 60_000);
    for delayed in [false, true] {
        let output =
            run_unlimited(&engine(delayed), data.clone(), &query).expect("the query succeeds");
        let QueryValue::Matrix(all) = output.value else { panic!("expected a matrix") };
        assert_eq!(all.len(), 1);
        assert_eq!(all[0].floats.values, [1.0, 2.0, 3.0, 5.0, 6.0]);
    }
    for delayed in [false, true] {
        let rate = |range: &str| {
            let text = format!("rate({{__name__=~\"a|b\"}}[{range}])");
            let query = Query::range(text, 0, 300_000, 60_000);
            run_unlimited(&engine(delayed), data.clone(), &query).map_err(|e| e.message)
        };
        let QueryValue::Matrix(all) = rate("2m").expect("the query succeeds").value else {
            panic!()
        };
        assert_eq!(all.len(), 1);
        assert_eq!(all[0].floats.times, [60_000, 120_000, 300_000]);
        // Both series have samples in the last window, so they cannot be merged.
        assert_eq!(rate("5m").map(|o| o.value), Err(DUPLICATE_LABELS.to_owned()));
    }
}
