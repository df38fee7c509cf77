//! Compares query results with a script's expected values, using a relative tolerance of 1e-6.

use std::collections::HashSet;

use varve_model::{Histogram, Labels, is_stale};
use varve_promql::parse::SequenceValue;

use super::api_histogram::ApiHistogram;
use super::memory::buckets;
use super::result::{Point, ResultValue};
use super::script::{Eval, Expected};

const TOLERANCE: f64 = 1e-6;

/// The timestamps of an expected series' values, in milliseconds.
pub(crate) struct Times {
    pub(crate) start: i64,
    pub(crate) step: i64,
}

/// Checks `actual` against the values that `eval` expects.
pub(crate) fn compare(eval: &Eval, actual: &ResultValue, times: &Times) -> Result<(), String> {
    match (actual, &eval.expected) {
        (ResultValue::Scalar(value), Expected::Scalar(expected)) => {
            compare_float(*expected, *value)
        }
        (ResultValue::String(value), Expected::String(expected)) if value == expected => Ok(()),
        (ResultValue::Vector(all), Expected::Series(expected)) => {
            let mut seen = HashSet::new();
            for (i, (labels, value)) in all.iter().enumerate() {
                let Some(at) = expected.iter().rposition(|(l, _)| l == labels) else {
                    return Err(format!("unexpected {labels} with {value:?}"));
                };
                if eval.ordered && at != i {
                    return Err(format!("{labels} is at index {i}, expected index {at}"));
                }
                compare_point(&expected[at].1[0], value).map_err(|e| format!("{labels}: {e}"))?;
                seen.insert(at);
            }
            check_none_missing(expected, &seen)
        }
        (ResultValue::Matrix(_), _) if eval.ordered => {
            Err("an ordered result was expected, but got a matrix".to_owned())
        }
        (ResultValue::Matrix(all), Expected::Series(expected)) => {
            check_sorted(actual)?;
            let mut seen = HashSet::new();
            for (labels, points) in all {
                let Some(at) = expected.iter().rposition(|(l, _)| l == labels) else {
                    return Err(format!("unexpected {labels} with {points:?}"));
                };
                compare_series(&expected[at].1, points, times)
                    .map_err(|e| format!("{labels}: {e}; got {points:?}"))?;
                seen.insert(at);
            }
            check_none_missing(expected, &seen)
        }
        (actual, _) => Err(format!("result does not match the expected type or value: {actual:?}")),
    }
}

/// Checks that the value is a matrix sorted by labels.
pub(crate) fn check_sorted(actual: &ResultValue) -> Result<(), String> {
    match actual {
        ResultValue::Matrix(all) if !all.is_sorted_by(|a, b| a.0 <= b.0) => {
            Err("the matrix is not sorted by labels".to_owned())
        }
        ResultValue::Matrix(_) => Ok(()),
        other => Err(format!("expected a matrix, got {other:?}")),
    }
}

fn check_none_missing(
    expected: &[(Labels, Vec<SequenceValue>)],
    seen: &HashSet<usize>,
) -> Result<(), String> {
    let last = |i: usize| !expected[i + 1..].iter().any(|(l, _)| *l == expected[i].0);
    match (0..expected.len()).find(|i| !seen.contains(i) && last(*i)) {
        Some(i) => Err(format!("{} is missing", expected[i].0)),
        None => Ok(()),
    }
}

fn compare_series(
    expected: &[SequenceValue],
    points: &[(i64, Point)],
    times: &Times,
) -> Result<(), String> {
    let at = |(i, e)| (times.start + i as i64 * times.step, e);
    let is_present = |(_, e): &(i64, &SequenceValue)| !matches!(e, SequenceValue::Omitted);
    let expected: Vec<_> = expected.iter().enumerate().map(at).filter(is_present).collect();
    for ((t, e), (time, point)) in expected.iter().zip(points) {
        if t != time {
            return Err(format!("got a point at {time}, expected one at {t}"));
        }
        compare_point(e, point).map_err(|e| format!("at {t}: {e}"))?;
    }
    match expected.len() == points.len() {
        true => Ok(()),
        false => Err(format!("got {} points, expected {}", points.len(), expected.len())),
    }
}

fn compare_point(expected: &SequenceValue, got: &Point) -> Result<(), String> {
    let equal = match (expected, got) {
        (SequenceValue::Float(e), Point::Float(v)) => return compare_float(*e, *v),
        (SequenceValue::Histogram { histogram, hint_set }, Point::Histogram(h)) => {
            histograms_equal(histogram, h, *hint_set)
        }
        (SequenceValue::Histogram { histogram, .. }, Point::ApiHistogram(h)) => {
            ApiHistogram::from_histogram(histogram).equals(h)
        }
        _ => false,
    };
    if equal { Ok(()) } else { Err(format!("expected {expected:?}, got {got:?}")) }
}

fn compare_float(expected: f64, got: f64) -> Result<(), String> {
    match almost_equal(expected, got) {
        true => Ok(()),
        false => Err(format!("expected {expected}, got {got}")),
    }
}

/// Returns whether two floats are equal by the rules of Prometheus' test scripts.
pub(crate) fn almost_equal(a: f64, b: f64) -> bool {
    if is_stale(a) || is_stale(b) {
        return is_stale(a) && is_stale(b);
    }
    if a.is_nan() && b.is_nan() || a == b {
        return true;
    }
    let (sum, diff) = (a.abs() + b.abs(), (a - b).abs());
    if a == 0.0 || b == 0.0 || sum < f64::MIN_POSITIVE {
        return diff < TOLERANCE * f64::MIN_POSITIVE;
    }
    diff / sum.min(f64::MAX) < TOLERANCE
}

fn histograms_equal(e: &Histogram, g: &Histogram, hint: bool) -> bool {
    let (a, b) = (buckets(e), buckets(g));
    e.schema == g.schema
        && almost_equal(e.count(), g.count())
        && almost_equal(e.sum, g.sum)
        && e.custom_bounds == g.custom_bounds
        && e.zero_threshold == g.zero_threshold
        && almost_equal(e.zero_count(), g.zero_count())
        && a.len() == b.len()
        && a.iter().zip(&b).all(|(x, y)| (x.0, x.1) == (y.0, y.1) && almost_equal(x.2, y.2))
        && (!hint || e.reset_hint == g.reset_hint)
}
