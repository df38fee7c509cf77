//! The `deriv`, `predict_linear` and `double_exponential_smoothing` functions.
//!
//! Follows `linearRegression` in Prometheus' promql/functions.go.

use super::{Floats, Output, Scope, Window};
use crate::annotations::Annotation;
use crate::eval::kahan::{Sum, sums};
use crate::eval::row::vectorized;
use crate::number::NAN;
use varve_model::Error;

/// Returns the slope of the least-squares line and its value at `intercept_time`.
fn linear(f: &Floats<'_>, intercept_time: i64) -> (f64, f64) {
    let first = f.values[0];
    if f.values[1..].iter().all(|y| *y == first) {
        return if first.is_infinite() { (NAN, NAN) } else { (0.0, first) };
    }
    let n = f.len() as f64;
    let terms = f.times.iter().zip(f.values).map(|(t, y)| {
        let x = (t - intercept_time) as f64 / 1e3;
        [x, *y, x * x, x * y]
    });
    let [x, y, xx, xy] = vectorized(
        f.len(),
        #[inline(always)]
        || sums(terms),
    )
    .map(Sum::value);
    let covariance = xy - x * y / n;
    let variance = xx - x * x / n;
    let slope = covariance / variance;
    (slope, y / n - slope * x / n)
}

/// Returns whether the window has at least two floats, and adds an annotation if histograms are
/// ignored.
fn has_two_floats(scope: &Scope<'_>, window: &Window<'_>) -> bool {
    if !window.floats.is_empty() && !window.histograms.is_empty() {
        scope.annotate(Annotation::histogram_ignored_in_range(scope.metric(), scope.span));
    }
    window.floats.len() >= 2
}

pub(crate) fn deriv(scope: &Scope<'_>, window: &Window<'_>) -> Output {
    if !has_two_floats(scope, window) {
        return Output::Empty;
    }
    // An intercept time close to the samples avoids losing precision in the sums.
    Output::Float(linear(&window.floats, window.floats.times[0]).0)
}

pub(crate) fn predict_linear(scope: &Scope<'_>, window: &Window<'_>, duration: f64) -> Output {
    if !has_two_floats(scope, window) {
        return Output::Empty;
    }
    let (slope, intercept) = linear(&window.floats, window.time);
    Output::Float(slope * duration + intercept)
}

pub(crate) fn double_exponential(
    scope: &Scope<'_>,
    window: &Window<'_>,
    smoothing: f64,
    trend: f64,
) -> Result<Output, Error> {
    for (name, short, v) in [("smoothing", "sf", smoothing), ("trend", "tf", trend)] {
        if v <= 0.0 || v >= 1.0 {
            let got = if v.is_infinite() { crate::number::fixed(v) } else { format!("{v:.6}") };
            let message = format!("invalid {name} factor. Expected: 0 < {short} < 1, got: {got}");
            return Err(Error::execution(message));
        }
    }
    if !has_two_floats(scope, window) {
        return Ok(Output::Empty);
    }
    let values = window.floats.values;
    let (mut before, mut smoothed) = (0.0, values[0]);
    let mut b = values[1] - values[0];
    for (i, v) in values.iter().enumerate().skip(1) {
        let x = smoothing * v;
        if i > 1 {
            let x = trend * (smoothed - before);
            let y = (1.0 - trend) * b;
            b = x + y;
        }
        let y = (1.0 - smoothing) * (smoothed + b);
        (before, smoothed) = (smoothed, x + y);
    }
    Ok(Output::Float(smoothed))
}
