//! Compares the result of a sharded query with the result of the same query without shards.

use varve_model::{Counts, Error, Histogram, Labels, Series};
use varve_promql::engine::{Engine, Query};
use varve_promql::value::{QueryOutput, QueryStats, QueryValue, Value};

use super::fleet::{Fleet, Run};

/// One sample: a description of everything that must be identical, and the numbers that may differ
/// by rounding.
type Point = (String, Vec<f64>);

fn float(labels: &Labels, time: i64, value: f64) -> Point {
    (format!("{labels} {time}"), vec![value])
}

fn histogram(labels: &Labels, time: i64, h: &Histogram) -> Point {
    let h = h.to_float();
    let Counts::Float { count, zero, positive, negative } = &h.counts else { unreachable!() };
    let buckets = (&h.positive_spans, &h.negative_spans, &h.custom_bounds);
    let layout = (h.schema, h.zero_threshold, h.reset_hint, buckets);
    let numbers = [&[h.sum, *count, *zero][..], positive, negative].concat();
    (format!("{labels} {time} {layout:?}"), numbers)
}

fn points(value: &QueryValue) -> Vec<Point> {
    let mut all = Vec::new();
    match value {
        QueryValue::Vector(samples) => all.extend(samples.iter().map(|s| match &s.value {
            Value::Float(v) => float(&s.labels, s.time_ms, *v),
            Value::Histogram(h) => histogram(&s.labels, s.time_ms, h),
        })),
        QueryValue::Matrix(series) => {
            for s in series {
                let floats = s.floats.times.iter().zip(&s.floats.values);
                all.extend(floats.map(|(time, v)| float(&s.labels, *time, *v)));
                let histograms = s.histograms.times.iter().zip(&s.histograms.values);
                all.extend(histograms.map(|(time, h)| histogram(&s.labels, *time, h)));
            }
        }
        QueryValue::Scalar { time_ms, value } => {
            all.push(float(&Labels::empty(), *time_ms, *value));
        }
        QueryValue::String { .. } => {}
    }
    all
}

/// Returns whether two numbers are equal by the rules in docs/design/queries.md.
fn is_close(a: f64, b: f64) -> bool {
    a == b || (a.is_nan() && b.is_nan()) || (a - b).abs() <= 1e-12 * a.abs().min(b.abs())
}

/// Returns the first difference between two results, if any.
pub(crate) fn difference(
    expected: &Result<QueryOutput, Error>,
    actual: &Result<QueryOutput, Error>,
    is_ordered: bool,
) -> Option<String> {
    let (expected, actual) = match (expected, actual) {
        (Ok(expected), Ok(actual)) => (expected, actual),
        (Err(expected), Err(actual)) if expected == actual => return None,
        _ => return Some(format!("expected {expected:?}, got {actual:?}")),
    };
    let details = |output: &QueryOutput| {
        let stats = QueryStats { peak_samples: 0, ..output.stats.clone() };
        // With a single line of any text, the columns are the byte offsets of the annotations.
        let line = " ".repeat(1 << 16);
        (output.warnings(&line), output.infos(&line), stats)
    };
    if details(expected) != details(actual) {
        return Some(format!("expected {:?}, got {:?}", details(expected), details(actual)));
    }
    let [mut expected, mut actual] = [expected, actual].map(|output| points(&output.value));
    if !is_ordered {
        expected.sort_by(|a, b| a.0.cmp(&b.0));
        actual.sort_by(|a, b| a.0.cmp(&b.0));
    }
    let is_equal =
        |a: &Point, b: &Point| a.0 == b.0 && a.1.iter().zip(&b.1).all(|(a, b)| is_close(*a, *b));
    match expected.iter().zip(&actual).find(|(a, b)| !is_equal(a, b)) {
        Some((a, b)) => Some(format!("expected {a:?}, got {b:?}")),
        None => (expected.len() != actual.len())
            .then(|| format!("expected {} samples, got {}", expected.len(), actual.len())),
    }
}

/// Runs a query on `fleet`, and asserts that its result equals the unsharded result.
#[track_caller]
pub(super) fn check(fleet: &Fleet, query: &Query) -> Run {
    let query = Query { exact_series_count: true, ..query.clone() };
    let (expected, actual) = (fleet.with_shards(0).run(&query), fleet.run(&query));
    // An unsharded join orders its result by match group.
    let is_ordered = !query.text.contains("group_");
    if let Some(difference) = difference(&expected.result, &actual.result, is_ordered) {
        panic!("{} with {} shards: {difference}", query.text, fleet.shards);
    }
    actual
}

/// Asserts that parts have the same results if they share hash ranges and days.
pub(crate) fn check_together(engine: &Engine, series: Vec<Series>, parts: &[Query]) {
    let fleet = Fleet::new(engine, series);
    // The results cache may lack more steps of one part than of another.
    let shortened = |(at, part): (usize, &Query)| match part.steps() {
        steps @ 8.. => part.for_steps((at + part.text.len()) % 3 * steps / 3..steps),
        _ => part.clone(),
    };
    let parts: Vec<_> = parts.iter().enumerate().map(shortened).collect();
    let expected: Vec<_> = parts.iter().map(|part| fleet.run(part).result).collect();
    for (shards, split_interval_ms) in [(2, 400_000), (8, 600_000)] {
        let fleet = fleet.with_shards(shards).with_split_interval(split_interval_ms);
        let context = format!("{} with {shards} shards", parts[0].text);
        match fleet.run_together(&parts) {
            Ok(outputs) => {
                for (expected, actual) in expected.iter().zip(outputs) {
                    assert_eq!(difference(expected, &Ok(actual), false), None, "{context}");
                }
            }
            Err(error) => assert!(expected.contains(&Err(error.clone())), "{context}: {error}"),
        }
    }
}
