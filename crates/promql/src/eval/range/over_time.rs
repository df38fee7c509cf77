//! The `*_over_time` functions.

use std::sync::Arc;
use varve_model::{Error, nan_max, nan_min};

use super::super::histogram::range as histograms;
use super::{Output, Scope, Window};
use crate::annotations::Annotation;
use crate::eval::kahan::{Accumulator, Mean, Sum, sums};
use crate::eval::number;
use crate::number::NAN;
use crate::plan::RangeFn;

/// Returns whether the window contains both floats and histograms, and adds a warning if so.
fn is_mixed(scope: &Scope<'_>, window: &Window<'_>) -> bool {
    let mixed = !window.floats.is_empty() && !window.histograms.is_empty();
    if mixed {
        scope.annotate(Annotation::mixed_floats_histograms(scope.metric(), scope.span));
    }
    mixed
}

/// Returns the float values, if there are any, and adds an annotation if histograms are ignored.
pub(super) fn floats_only<'a>(scope: &Scope<'_>, window: &Window<'a>) -> Option<&'a [f64]> {
    if window.floats.is_empty() {
        return None;
    }
    if !window.histograms.is_empty() {
        scope.annotate(Annotation::histogram_ignored_in_range(scope.metric(), scope.span));
    }
    Some(window.floats.values)
}

pub(crate) fn sum(scope: &Scope<'_>, window: &Window<'_>) -> Result<Output, Error> {
    if is_mixed(scope, window) {
        return Ok(Output::Empty);
    }
    if window.floats.is_empty() {
        return Ok(histograms::sum(scope, window));
    }
    let [sum] = sums(window.floats.values.iter().map(|v| [*v]));
    Ok(Output::Float(if sum.sum.is_infinite() { sum.sum } else { sum.value() }))
}

pub(crate) fn avg(scope: &Scope<'_>, window: &Window<'_>) -> Result<Output, Error> {
    if is_mixed(scope, window) {
        return Ok(Output::Empty);
    }
    if window.floats.is_empty() {
        return Ok(histograms::avg(scope, window));
    }
    let ([sum], count) =
        (sums(window.floats.values.iter().map(|v| [*v])), window.floats.len() as f64);
    if sum.sum.is_finite() {
        return Ok(Output::Float(sum.sum / count + sum.c / count));
    }
    let mut mean = Mean::new(window.floats.values[0]);
    window.floats.values[1..].iter().for_each(|v| mean.add(*v));
    Ok(Output::Float(mean.value()))
}

/// Evaluates `min_over_time`, `max_over_time` or their `ts_of_*` variants.
pub(crate) fn extreme(scope: &Scope<'_>, window: &Window<'_>, func: RangeFn) -> Output {
    let Some(values) = floats_only(scope, window) else { return Output::Empty };
    let is_min = matches!(func, RangeFn::Min | RangeFn::TsOfMin);
    let best = if is_min { nan_min(values) } else { nan_max(values) };
    if matches!(func, RangeFn::Min | RangeFn::Max) {
        return Output::Float(best);
    }
    let last = values.iter().rposition(|v| *v == best).unwrap_or(values.len() - 1);
    Output::Float(window.floats.times[last] as f64 / 1000.0)
}

pub(crate) fn first(window: &Window<'_>) -> Output {
    let (f, h) = (&window.floats, &window.histograms);
    match h.values.first() {
        Some(v) if f.is_empty() || h.times[0] <= f.times[0] => Output::Histogram(Arc::clone(v)),
        _ => Output::Float(f.values[0]),
    }
}

pub(crate) fn last(window: &Window<'_>) -> Output {
    let (f, h) = (&window.floats, &window.histograms);
    match h.values.last() {
        Some(v) if f.times.last().is_none_or(|t| h.times[h.len() - 1] >= *t) => {
            Output::Histogram(Arc::clone(v))
        }
        _ => Output::Float(f.values[f.len() - 1]),
    }
}

pub(crate) fn ts_of_first(window: &Window<'_>) -> Output {
    let times = [window.floats.times.first(), window.histograms.times.first()];
    let first = times.into_iter().flatten().min().copied().unwrap_or(i64::MAX);
    Output::Float(first as f64 / 1000.0)
}

pub(crate) fn ts_of_last(window: &Window<'_>) -> Output {
    let times = [window.floats.times.last(), window.histograms.times.last()];
    let last = times.into_iter().flatten().max().copied().unwrap_or(0);
    Output::Float(last as f64 / 1000.0)
}

/// Computes the variance using Welford's algorithm with compensated sums, and applies `transform`
/// to it.
pub(crate) fn variance(
    scope: &Scope<'_>,
    window: &Window<'_>,
    transform: fn(f64) -> f64,
) -> Output {
    let Some(values) = floats_only(scope, window) else { return Output::Empty };
    let (mut mean, mut aux) = (Sum::default(), Sum::default());
    let mut count = 0.0;
    for v in values {
        count += 1.0;
        let delta = v - mean.value();
        mean.add(delta / count);
        aux.add(delta * (v - mean.value()));
    }
    Output::Float(transform(aux.value() / count))
}

pub(crate) fn quantile(
    scope: &Scope<'_>,
    window: &Window<'_>,
    q: f64,
    scratch: &mut Vec<f64>,
) -> Output {
    if window.floats.is_empty() {
        return Output::Empty;
    }
    if q.is_nan() || !(0.0..=1.0).contains(&q) {
        scope.annotate(Annotation::invalid_quantile(q, scope.span));
    }
    let Some(values) = floats_only(scope, window) else { return Output::Empty };
    scratch.clear();
    scratch.extend_from_slice(values);
    Output::Float(number::quantile(q, scratch))
}

/// Computes the median absolute deviation. The result is NaN if any value is NaN.
pub(crate) fn mad(scope: &Scope<'_>, window: &Window<'_>, scratch: &mut Vec<f64>) -> Output {
    let Some(values) = floats_only(scope, window) else { return Output::Empty };
    if values.iter().any(|v| v.is_nan()) {
        return Output::Float(NAN);
    }
    scratch.clear();
    scratch.extend_from_slice(values);
    let median = number::quantile(0.5, scratch);
    scratch.iter_mut().for_each(|v| *v = (*v - median).abs());
    Output::Float(number::quantile(0.5, scratch))
}
