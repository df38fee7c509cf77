//! Range functions on native histograms.
//!
//! Follows `histogramRate`, `extendedHistogramRate` and `instantValue` in Prometheus'
//! promql/functions.go.

use std::sync::Arc;

use varve_model::{Histogram, ResetHint};

use super::aggregate::Total;
use super::interpolate::interpolate;
use super::reset::detect_reset_float;
use super::{CombineFlags, FloatHistogram, IncompatibleSchemas, detect_reset};
use crate::annotations::{Annotation, HistogramOperation};
use crate::eval::range::{
    Edges, Histograms, Output, RateKind, Scope, Window, is_start_reset, starts_overlap,
};

fn output(h: &FloatHistogram) -> Output {
    Output::Histogram(Arc::new(h.to_model()))
}

/// Adds the annotations for the outcome of combining two histograms. Returns `None` if they were
/// incompatible.
fn annotate_outcome(
    scope: &Scope<'_>,
    operation: HistogramOperation,
    outcome: Result<CombineFlags, IncompatibleSchemas>,
) -> Option<()> {
    match outcome {
        Ok(outcome) => {
            if outcome.reconciled {
                scope.annotate(Annotation::mismatched_custom_buckets(operation, scope.span));
            }
            Some(())
        }
        Err(IncompatibleSchemas) => {
            scope.annotate(Annotation::mixed_exponential_custom(scope.metric(), scope.span));
            None
        }
    }
}

/// Evaluates `rate`, `increase` or `delta` over a range without the `anchored` or `smoothed`
/// modifier.
pub(crate) fn extrapolated(
    scope: &Scope<'_>,
    window: &Window<'_>,
    starts: bool,
    kind: RateKind,
) -> Output {
    rate(scope, window, starts, kind).unwrap_or(Output::Empty)
}

fn rate(scope: &Scope<'_>, window: &Window<'_>, starts: bool, kind: RateKind) -> Option<Output> {
    let h = &window.histograms;
    let n = h.len();
    let start = if starts { h.start(0) } else { 0 };
    let range = (window.start, window.end);
    let edges = Edges::of(range, h.times, window.omitted.histograms, start);
    let mut result = match n {
        1 => None,
        _ => Some(difference(scope, h, starts, kind.counter)?),
    };
    if kind.counter && edges.starts_inside() {
        match &mut result {
            None => result = Some(FloatHistogram::of(&h.values[0])),
            Some(r) => {
                let outcome = r.add(&FloatHistogram::of(&h.values[0]));
                annotate_outcome(scope, HistogramOperation::Addition, outcome)?;
            }
        }
    }
    let first = h.values[0].count();
    let zero = result.as_ref().filter(|r| r.count.sum > 0.0 && first >= 0.0);
    let factor = edges.factor(scope.range_seconds, kind, zero.map(|r| first / r.count.sum))?;
    let mut result = result?;
    result.multiply(factor);
    Some(output(&result))
}

/// Returns the last histogram minus the first, corrected for counter resets.
///
/// If the bucket layouts are incompatible, the incompatibility is reported and all other
/// annotations are discarded.
fn difference(
    scope: &Scope<'_>,
    h: &Histograms<'_>,
    starts: bool,
    counter: bool,
) -> Option<FloatHistogram> {
    let mut annotations = Vec::new();
    let result = checked_difference(scope, h, starts, counter, &mut annotations);
    let mixed = || Annotation::mixed_exponential_custom(scope.metric(), scope.span);
    match result {
        Err(IncompatibleSchemas) => scope.annotate(mixed()),
        Ok(_) => annotations.into_iter().for_each(|a| scope.annotate(a)),
    }
    result.ok().flatten()
}

fn checked_difference(
    scope: &Scope<'_>,
    h: &Histograms<'_>,
    starts: bool,
    counter: bool,
    annotations: &mut Vec<Annotation>,
) -> Result<Option<FloatHistogram>, IncompatibleSchemas> {
    let n = h.len();
    let reconciled = |operation| Annotation::mismatched_custom_buckets(operation, scope.span);
    let gauge = |h: &Histogram| h.reset_hint == ResetHint::Gauge;
    let last = &h.values[n - 1];
    let mut before = FloatHistogram::of(&h.values[0]);
    if counter && (gauge(&h.values[0]) || gauge(last)) {
        annotations.push(Annotation::histogram_not_counter(scope.metric(), scope.span));
    }
    let reset_at =
        |i: usize| starts && is_start_reset(h.start(i - 1), h.times[i - 1], h.start(i), h.times[i]);
    // If the counter resets between the first and second sample, treat the first sample as zero.
    if counter && (reset_at(1) || detect_reset(&h.values[1], &h.values[0])) {
        before = FloatHistogram::empty_like(&FloatHistogram::of(&h.values[1]));
    }
    let custom = before.is_custom();
    if last.uses_custom_buckets() != custom {
        annotations.push(Annotation::mixed_exponential_custom(scope.metric(), scope.span));
        return Ok(None);
    }
    let mut schema = last.schema.min(before.schema);
    if counter {
        for h in &h.values[1..n - 1] {
            if gauge(h) {
                annotations.push(Annotation::histogram_not_counter(scope.metric(), scope.span));
            }
            schema = schema.min(h.schema);
            if h.uses_custom_buckets() != custom {
                return Err(IncompatibleSchemas);
            }
        }
    }
    let mut result = FloatHistogram::of(last);
    result.reduce(schema);
    if result.subtract(&before)?.reconciled {
        annotations.push(reconciled(HistogramOperation::Subtraction));
    }
    if counter {
        let mut overlap_reported = false;
        for i in 1..n {
            let overlap = starts && starts_overlap(h.start(i - 1), h.times[i - 1], h.start(i));
            if overlap && !overlap_reported {
                overlap_reported = true;
                annotations.push(Annotation::start_time_overlap(scope.metric(), scope.span));
            }
            // Most histograms have a hint that rules out a reset.
            let not_reset = h.values[i].reset_hint == ResetHint::NotCounterReset;
            let now = if not_reset { None } else { Some(FloatHistogram::of(&h.values[i])) };
            let reset =
                reset_at(i) || now.as_ref().is_some_and(|now| detect_reset_float(now, &before));
            if reset && result.add(&before)?.reconciled {
                annotations.push(reconciled(HistogramOperation::Addition));
            }
            if i + 1 < n {
                before = now.unwrap_or_else(|| FloatHistogram::of(&h.values[i]));
            }
        }
    } else if !gauge(&h.values[0]) || !gauge(last) {
        annotations.push(Annotation::histogram_not_gauge(scope.metric(), scope.span));
    }
    result.hint = ResetHint::Gauge;
    Ok(Some(result.compact()))
}

/// Evaluates `irate` or `idelta`. The last two samples must be histograms.
pub(crate) fn instant(scope: &Scope<'_>, window: &Window<'_>, rate: bool, starts: bool) -> Output {
    let h = &window.histograms;
    let (a, b) = (h.len() - 2, h.len() - 1);
    let interval = h.times[b] - h.times[a];
    if interval == 0 {
        return Output::Empty;
    }
    let gauge = |i: usize| h.values[i].reset_hint == ResetHint::Gauge;
    if rate && (gauge(a) || gauge(b)) {
        scope.annotate(Annotation::histogram_not_counter(scope.metric(), scope.span));
    }
    if !rate && (!gauge(a) || !gauge(b)) {
        scope.annotate(Annotation::histogram_not_gauge(scope.metric(), scope.span));
    }
    let mut result = FloatHistogram::of(&h.values[b]);
    let reset = rate
        && (starts && is_start_reset(h.start(a), h.times[a], h.start(b), h.times[b])
            || detect_reset(&h.values[b], &h.values[a]));
    if !reset {
        let outcome = result.subtract(&FloatHistogram::of(&h.values[a]));
        if annotate_outcome(scope, HistogramOperation::Subtraction, outcome).is_none() {
            return Output::Empty;
        }
    }
    result.hint = ResetHint::Gauge;
    let mut result = result.compact();
    if rate {
        result.divide(interval as f64 / 1000.0);
    }
    output(&result)
}

/// Evaluates `rate`, `increase` or `delta` over an anchored or smoothed range.
pub(crate) fn extended(
    scope: &Scope<'_>,
    window: &Window<'_>,
    smoothed: bool,
    kind: RateKind,
) -> Output {
    extended_rate(scope, window, smoothed, kind).unwrap_or(Output::Empty)
}

fn extended_rate(
    scope: &Scope<'_>,
    window: &Window<'_>,
    smoothed: bool,
    kind: RateKind,
) -> Option<Output> {
    let h = &window.histograms;
    let mut last = h.len() - 1;
    let first = h.times[..last].partition_point(|t| *t <= window.start).saturating_sub(1);
    if smoothed {
        last = h.times[..last].partition_point(|t| *t < window.end);
    }
    if h.times[last] <= window.start || smoothed && h.times[first] > window.end {
        return None;
    }
    let custom = h.values[first].uses_custom_buckets();
    for v in &h.values[first..=last.max(first)] {
        if v.uses_custom_buckets() != custom {
            scope.annotate(Annotation::mixed_exponential_custom(scope.metric(), scope.span));
            return None;
        }
        if kind.counter && v.reset_hint == ResetHint::Gauge {
            scope.annotate(Annotation::histogram_not_counter(scope.metric(), scope.span));
        }
    }
    let at = |i: usize, t: i64| {
        let point = |i: usize| (h.times[i], &*h.values[i]);
        let annotate = |a| scope.annotate(a);
        let outcome = interpolate(&annotate, scope.span, point(i), point(i + 1), t, kind.counter);
        if outcome.is_err() {
            scope.annotate(Annotation::mixed_exponential_custom(scope.metric(), scope.span));
        }
        outcome.ok()
    };
    let left = match smoothed && h.times[first] < window.start {
        true => at(first, window.start)?,
        false => FloatHistogram::of(&h.values[first]),
    };
    let right = match smoothed && last > 0 && h.times[last] > window.end {
        true => at(last - 1, window.end)?,
        false => FloatHistogram::of(&h.values[last]),
    };
    if !kind.counter && (left.hint != ResetHint::Gauge || right.hint != ResetHint::Gauge) {
        scope.annotate(Annotation::histogram_not_gauge(scope.metric(), scope.span));
    }
    let mut result = right.clone();
    annotate_outcome(scope, HistogramOperation::Subtraction, result.subtract(&left))?;
    if kind.counter {
        let bounds = (first, last, window.start);
        if let Some(total_correction) = correction(scope, h, bounds, left, &right, smoothed)? {
            annotate_outcome(scope, HistogramOperation::Addition, result.add(&total_correction))?;
        }
    }
    if kind.per_second {
        result.divide(scope.range_seconds);
    }
    result.hint = ResetHint::Gauge;
    Some(output(&result.compact()))
}

/// Returns the correction for counter resets between the two boundaries of a range.
///
/// Returns `Some(None)` if there was no reset, and `None` if the histograms are incompatible.
fn correction(
    scope: &Scope<'_>,
    h: &Histograms<'_>,
    (first, last, start): (usize, usize, i64),
    left: FloatHistogram,
    right: &FloatHistogram,
    smoothed: bool,
) -> Option<Option<FloatHistogram>> {
    let mut from = first + 1;
    let mut before = left;
    let spans_reset =
        smoothed && h.times[first] < start && detect_reset(&h.values[first + 1], &h.values[first]);
    if spans_reset {
        // The interpolated left boundary already accounts for this reset.
        before = FloatHistogram::of(&h.values[first + 1]);
        from += 1;
    }
    if from > last {
        return Some(None);
    }
    let mut total_correction: Option<FloatHistogram> = None;
    let mut add_correction = |before: &FloatHistogram| match &mut total_correction {
        None => {
            total_correction = Some(before.clone());
            Some(())
        }
        Some(total_correction) => {
            annotate_outcome(scope, HistogramOperation::Addition, total_correction.add(before))
        }
    };
    for v in &h.values[from..last] {
        let now = FloatHistogram::of(v);
        if detect_reset_float(&now, &before) {
            add_correction(&before)?;
        }
        before = now;
    }
    if detect_reset_float(right, &before) {
        add_correction(&before)?;
    }
    Some(total_correction)
}

fn total(scope: &Scope<'_>, window: &Window<'_>, average: bool) -> Output {
    let h = &window.histograms;
    let mut total = Total::new(&h.values[0], average);
    for v in &h.values[1..] {
        total.add(v);
    }
    total.add_count(window.omitted.histograms);
    match total.finish(&|a| scope.annotate(a), scope.span, scope.metric()) {
        Some(h) => output(&h),
        None => Output::Empty,
    }
}

/// Evaluates `sum_over_time`.
pub(crate) fn sum(scope: &Scope<'_>, window: &Window<'_>) -> Output {
    total(scope, window, false)
}

/// Evaluates `avg_over_time`.
pub(crate) fn avg(scope: &Scope<'_>, window: &Window<'_>) -> Output {
    total(scope, window, true)
}
