//! Compares a result computed from rollups with the result computed from raw samples.
//!
//! Functions that use only the raw samples kept in a rollup must match bit for bit. Any other
//! result is accepted in these cases:
//!
//! - It is within a relative error of 1e-12.
//! - It differs by no more than the raw result itself changes when the samples are perturbed by one
//!   unit in the last place.
//! - It is a slope or deviation that is at least as close to the exact value as the raw result.

use std::collections::BTreeMap;

use varve_model::rollup::{Resolution, Rollup};
use varve_model::{Counts, Error, Histogram, Series};
use varve_promql::value::{QueryOutput, QueryValue, Value};

use super::cases::Case;

/// Functions that read the sum columns of rollups.
const SUMS: &[&str] = &["sum_", "avg_", "std", "deriv", "predict_"];

/// Functions that correct for counter resets. A rollup window with many resets stores only their
/// total correction, which may be rounded differently.
const COUNTER_FUNCTIONS: &[&str] = &["rate(", "increase("];

/// The linear regression functions, and the larger relative tolerance used for them.
///
/// Prometheus squares the age of each sample, which loses precision for old samples that are close
/// together. Perturbing the sample values does not reveal that error.
const REGRESSIONS: (&[&str], f64) = (&["deriv", "predict_"], 1e-8);

/// Functions whose exact result does not change if a constant is added to all samples.
const SHIFT_INVARIANT: &[&str] = &["deriv", "std"];

/// Maximum relative difference between numbers that count as equal.
const RELATIVE_TOLERANCE: f64 = 1e-12;

/// Number of perturbation patterns to try.
const PERTURBATIONS: u64 = 8;

/// All numbers in a result, keyed by series, time and histogram field.
pub(crate) type Numbers = BTreeMap<(String, i64, String), f64>;

/// Compares two query outputs, and describes the first difference as an error.
pub(crate) fn outputs(
    case: &Case,
    raw: &Result<QueryOutput, Error>,
    rolled_up: &Result<QueryOutput, Error>,
) -> Result<(), String> {
    let (raw, rolled_up) = match (raw, rolled_up) {
        (Ok(raw), Ok(rolled_up)) => (raw, rolled_up),
        (Err(raw), Err(rolled_up)) if raw.message == rolled_up.message => return Ok(()),
        _ => return Err(format!("raw: {raw:?}\n  rollups: {rolled_up:?}")),
    };
    for render in [QueryOutput::warnings, QueryOutput::infos] {
        let [raw, rolled_up] = [raw, rolled_up].map(|output| render(output, &case.query.text));
        if raw != rolled_up {
            return Err(format!("raw annotations: {raw:?}\n  rollup annotations: {rolled_up:?}"));
        }
    }
    let reads = |names: &[&str]| names.iter().any(|name| case.query.text.contains(name));
    let is_summed =
        reads(SUMS) || (reads(COUNTER_FUNCTIONS) && case.series.iter().any(has_hidden_decreases));
    let exact = !is_summed;
    let (expected, actual) = (numbers(&raw.value), numbers(&rolled_up.value));
    if !expected.keys().eq(actual.keys()) {
        return Err(format!("raw: {expected:?}\n  rollups: {actual:?}"));
    }
    let mut perturbed: Option<Vec<Numbers>> = None;
    for (key, raw) in &expected {
        let rolled_up = actual[key];
        let close = |a: f64, tolerance: f64| {
            (a - rolled_up).abs() <= tolerance * a.abs().max(rolled_up.abs())
        };
        let equal = raw.to_bits() == rolled_up.to_bits() || raw.is_nan() && rolled_up.is_nan();
        if equal
            || !exact
                && close(
                    *raw,
                    if reads(REGRESSIONS.0) { REGRESSIONS.1 } else { RELATIVE_TOLERANCE },
                )
        {
            continue;
        }
        let is_nearer = |exact: &f64| (rolled_up - exact).abs() <= (raw - exact).abs();
        if reads(SHIFT_INVARIANT)
            && run_transformed(case, near_zero).get(key).is_some_and(is_nearer)
        {
            continue;
        }
        let all = || {
            (0..PERTURBATIONS)
                .map(|pattern| run_transformed(case, |s| perturb(s, pattern)))
                .collect()
        };
        let perturbed = perturbed.get_or_insert_with(all);
        let spread = perturbed.iter().filter_map(|m| m.get(key)).copied().chain([*raw]);
        let (low, high) = spread
            .fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), v| (low.min(v), high.max(v)));
        let width = high - low;
        if exact || !(low - width..=high + width).contains(&rolled_up) {
            return Err(format!("{key:?}: {raw} from raw samples, {rolled_up} from rollups"));
        }
    }
    Ok(())
}

/// Returns whether any rollup window of the series has decreases that are not visible in its
/// kept samples.
fn has_hidden_decreases(s: &Series) -> bool {
    Resolution::ALL.into_iter().any(|resolution| {
        let mut rollup = Rollup::default();
        rollup.extend(resolution, &s.floats, &s.histograms);
        rollup.windows.decreases.iter().any(|n| *n > 0)
    })
}

/// Runs the query on raw samples transformed by `change`, and returns the numbers in its result.
fn run_transformed(case: &Case, change: impl Fn(Series) -> Series) -> Numbers {
    let series: Vec<Series> = case.series.iter().cloned().map(change).collect();
    case.run_query(&series, false).map(|output| numbers(&output.value)).unwrap_or_default()
}

/// Subtracts the first value from all floats, so that large values cause no loss of precision.
fn near_zero(mut s: Series) -> Series {
    let first = s.floats.values.iter().copied().find(|v| v.is_finite()).unwrap_or(0.0);
    s.floats.values.iter_mut().filter(|v| v.is_finite()).for_each(|v| *v -= first);
    s
}

fn perturb(mut s: Series, pattern: u64) -> Series {
    for (i, v) in s.floats.values.iter_mut().enumerate().filter(|(_, v)| v.is_finite()) {
        let up = match pattern {
            0 => true,
            1 => false,
            n => (i as u64 + 1).wrapping_mul(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) >> 63 == 0,
        };
        *v = if up { v.next_up() } else { v.next_down() };
    }
    s
}

/// Returns all numbers in a result.
pub(crate) fn numbers(value: &QueryValue) -> Numbers {
    let mut all = Numbers::new();
    match value {
        QueryValue::Vector(samples) => {
            for s in samples {
                match &s.value {
                    Value::Float(v) => add(&mut all, (&s.labels.to_string(), s.time_ms), *v),
                    Value::Histogram(h) => {
                        add_histogram(&mut all, (&s.labels.to_string(), s.time_ms), h);
                    }
                }
            }
        }
        QueryValue::Matrix(series) => {
            for s in series {
                let name = s.labels.to_string();
                let floats = s.floats.times.iter().zip(&s.floats.values);
                floats.for_each(|(t, v)| add(&mut all, (&name, *t), *v));
                let histograms = s.histograms.times.iter().zip(&s.histograms.values);
                histograms.for_each(|(t, h)| add_histogram(&mut all, (&name, *t), h));
            }
        }
        QueryValue::Scalar { value, time_ms } => add(&mut all, ("", *time_ms), *value),
        QueryValue::String { .. } => {}
    }
    all
}

fn add(all: &mut Numbers, (name, time): (&str, i64), v: f64) {
    all.insert((name.to_owned(), time, String::new()), v);
}

/// Adds all numbers of a histogram. Buckets are keyed by layout and index.
fn add_histogram(all: &mut Numbers, (name, time): (&str, i64), h: &Histogram) {
    let mut add = |field: String, v: f64| {
        all.insert((name.to_owned(), time, field), v);
    };
    let layout = format!("{} {:?}", h.schema, h.custom_bounds);
    add("count".to_owned(), h.count());
    add("sum".to_owned(), h.sum);
    add("zero".to_owned(), h.zero_count());
    add("threshold".to_owned(), h.zero_threshold);
    h.positive().for_each(|(i, count)| add(format!("{layout} +{i}"), count));
    h.negative().for_each(|(i, count)| add(format!("{layout} -{i}"), count));
    assert!(matches!(h.counts, Counts::Float { .. }));
}
