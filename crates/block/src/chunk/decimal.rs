//! Converts a column of floats to integers, which compress better.
//!
//! A decimal `v` with `e` decimal places and at most 15 digits is stored as the integer `round(v ×
//! 10^e)`. Dividing that integer by 10^e restores the exact bits, because both operands are exact
//! and division rounds correctly. The encoder verifies the result for each value.
//!
//! A counter that repeatedly adds decimals accumulates rounding errors, so its values are a few
//! units in the last place (ULPs) away from a short decimal. That distance is stored as a second,
//! small integer. Columns that fit neither case are stored as raw bits.

use super::bits::bit_length;
use super::kernels::{MAX_EXPONENT, POWERS};
use super::runs::{self, Run};
use varve_model::varint::zigzag;

/// The exclusive upper bound on a decimal after it is scaled to an integer. It limits decimals to
/// 15 digits.
const MAX_SCALED: f64 = 1e15;
/// The number of values that are examined to choose the number of decimal places.
const SAMPLE_LEN: usize = 32;
/// The maximum number of decimal places tried for `Form::Sums`.
const MAX_SUM_EXPONENT: u8 = 12;

/// The integer representation chosen for a column of floats.
#[derive(Clone, Debug)]
pub(super) enum Form {
    /// Each value is an integer divided by 10^exponent.
    Decimals { exponent: u8, scaled: Vec<i64> },
    /// Each value is a scaled decimal, as in `Decimals`, plus an error in units in the last place
    /// (ULPs).
    Sums { exponent: u8, scaled: Vec<i64>, errors: Vec<i64> },
    /// The raw bits of each value, mapped to order-preserving integers.
    Bits(Vec<i64>),
}

/// Maps the bits of a float to an integer with the same ordering.
#[inline(always)]
pub(super) fn ordered(v: f64) -> i64 {
    let bits = v.to_bits() as i64;
    bits ^ ((bits >> 63) as u64 >> 1) as i64
}

/// Converts an order-preserving integer back to its float. This is the inverse of [`ordered`].
#[inline(always)]
pub(super) fn from_ordered(i: i64) -> f64 {
    f64::from_bits((i ^ ((i >> 63) as u64 >> 1) as i64) as u64)
}

/// Chooses the integer representation for `values`. Also returns the *exceptions*: the values that
/// this representation cannot store, grouped into runs.
pub(super) fn detect_form(values: &[f64]) -> (Form, Vec<Run>) {
    if let Some(result) = integers(values) {
        return (result, Vec::new());
    }
    if let Some(result) = scale(values, 0, 0) {
        return result;
    }
    if let Some(likely) = exponent(values) {
        let mut exponent = likely;
        // `exponent` examined only a subset of the values, and others may have more decimal places.
        for _ in 0..3 {
            if let Some(result) = scale(values, exponent, 0) {
                return result;
            }
            match next_exponent(values, exponent) {
                Some(more) => exponent = more,
                None => break,
            }
        }
        if let Some(result) = scale(values, likely, values.len() / 32) {
            return result;
        }
    }
    match sum_exponent(values) {
        Some(exponent) => sums(values, exponent),
        None => (Form::Bits(values.iter().map(|v| ordered(*v)).collect()), Vec::new()),
    }
}

/// Converts the values to integers, or returns `None` if any value is not an integer. This is the
/// fast path for the most common case.
fn integers(values: &[f64]) -> Option<Form> {
    let mut scaled = Vec::with_capacity(values.len());
    for values in values.chunks(64) {
        let mut differ = 0;
        scaled.extend(values.iter().map(|v| {
            let i = *v as i64;
            differ |= (i as f64).to_bits() ^ v.to_bits();
            i
        }));
        if differ != 0 {
            return None;
        }
    }
    Some(Form::Decimals { exponent: 0, scaled })
}

/// Returns whether `v` is NaN, infinite or -0.0, which no decimal can represent.
fn is_special(v: f64) -> bool {
    !v.is_finite() || v.to_bits() == 1 << 63
}

/// Returns `v × power` as an integer if dividing by `power` restores the exact bits.
#[inline]
pub(super) fn scaled(v: f64, power: f64) -> Option<i64> {
    let product = v * power;
    if product.abs() >= MAX_SCALED && power != 1.0 {
        return None;
    }
    let i = round(product);
    ((i as f64 / power).to_bits() == v.to_bits()).then_some(i)
}

/// Rounds to the nearest integer, saturating. NaN becomes 0.
fn round(v: f64) -> i64 {
    // All floats of magnitude 2^52 or more are integers.
    if v.abs() < 4_503_599_627_370_496.0 { (v + 0.5f64.copysign(v)) as i64 } else { v as i64 }
}

/// Returns the smallest number of decimal places that represents `v` exactly.
fn places(v: f64) -> Option<u8> {
    (0..=MAX_EXPONENT)
        .take_while(|e| *e == 0 || (v * POWERS[usize::from(*e)]).abs() < MAX_SCALED)
        .find(|e| scaled(v, POWERS[usize::from(*e)]).is_some())
}

/// Returns an evenly spaced subset of the values, skipping NaNs, infinities and -0.0.
fn sample_values(values: &[f64]) -> impl Iterator<Item = f64> {
    let step = values.len().div_ceil(SAMPLE_LEN).max(1);
    values.iter().step_by(step).copied().filter(|v| !is_special(*v))
}

/// Returns the maximum number of decimal places in a subset of the values. Returns `None` if more
/// than two values in the subset are not decimals.
fn exponent(values: &[f64]) -> Option<u8> {
    let (mut most, mut inexact) = (0, 0);
    for v in sample_values(values) {
        match places(v) {
            Some(e) => most = most.max(e),
            None => inexact += 1,
        }
        if inexact > 2 {
            return None;
        }
    }
    Some(most)
}

/// Scales all values by 10^exponent and records those without an exact result as exceptions.
/// Returns `None` if there are more than `allowed` exceptions, not counting NaNs, infinities and
/// -0.0.
fn scale(values: &[f64], exponent: u8, allowed: usize) -> Option<(Form, Vec<Run>)> {
    let power = POWERS[usize::from(exponent)];
    let mut integers = Vec::with_capacity(values.len());
    let mut exceptions = Vec::new();
    let (mut last, mut inexact) = (None, 0);
    for (i, &v) in values.iter().enumerate() {
        let fit = if exponent == 0 { exact_integer(v) } else { scaled(v, power) };
        if fit.is_some() {
            last = fit;
        } else {
            inexact += usize::from(!is_special(v));
            if inexact > allowed {
                return None;
            }
            runs::push(&mut exceptions, i, v.to_bits());
        }
        integers.push(last.unwrap_or(0));
    }
    fill_front(&mut integers, &exceptions);
    Some((Form::Decimals { exponent, scaled: integers }, exceptions))
}

/// Returns `v` as an integer if the conversion is exact.
#[inline]
pub(super) fn exact_integer(v: f64) -> Option<i64> {
    let i = v as i64;
    ((i as f64).to_bits() == v.to_bits()).then_some(i)
}

/// Overwrites the placeholder integers of leading exceptions with the first regular value, so that
/// the placeholders do not hurt compression.
fn fill_front(integers: &mut [i64], exceptions: &[Run]) {
    let mut front = 0;
    for run in exceptions {
        if run.start != front {
            break;
        }
        front += run.len;
    }
    if let Some(&value) = integers.get(front) {
        integers[..front].fill(value);
    }
}

/// Returns a larger exponent to try after some values could not be represented with `exponent`.
fn next_exponent(values: &[f64], exponent: u8) -> Option<u8> {
    let power = POWERS[usize::from(exponent)];
    let mut most = None;
    let inexact = values.iter().filter(|v| !is_special(**v) && scaled(**v, power).is_none());
    for v in inexact.take(SAMPLE_LEN) {
        most = most.max(Some(places(*v).filter(|e| *e > exponent)?));
    }
    most
}

/// Returns the best number of decimal places for storing the values as `Form::Sums`. Returns `None`
/// if that form would not be smaller than the raw bits.
fn sum_exponent(values: &[f64]) -> Option<u8> {
    let middle = (values.len() - values.len().min(SAMPLE_LEN)) / 2;
    let near = &values[middle..values.len().min(middle + SAMPLE_LEN)];
    let near: Vec<f64> = near.iter().copied().filter(|v| !is_special(*v)).collect();
    let length = |i: i64| u64::from(bit_length(zigzag(i)));
    let steps = |f: &dyn Fn(f64) -> i64| -> u64 {
        near.windows(2).map(|w| length(f(w[1]).wrapping_sub(f(w[0])))).sum()
    };
    let bits = steps(&ordered);
    let cost = |exponent: u8| -> u64 {
        let power = POWERS[usize::from(exponent)];
        let errors: u64 = near.iter().map(|v| length(error(*v, power).1)).sum();
        errors + steps(&|v| round(v * power))
    };
    let (cost, exponent) = (0..=MAX_SUM_EXPONENT).map(|e| (cost(e), e)).min()?;
    (cost < bits).then_some(exponent)
}

/// Returns the scaled decimal nearest to `v`, and the distance between the two in units in the last
/// place (ULPs).
fn error(v: f64, power: f64) -> (i64, i64) {
    let near = round(v * power);
    (near, ordered(v).wrapping_sub(ordered(near as f64 / power)))
}

/// Represents the values as scaled decimals plus errors in ULPs.
fn sums(values: &[f64], exponent: u8) -> (Form, Vec<Run>) {
    let power = POWERS[usize::from(exponent)];
    let mut scaled = Vec::with_capacity(values.len());
    let mut errors = Vec::with_capacity(values.len());
    let mut exceptions = Vec::new();
    let mut last = (0, 0);
    for (i, &v) in values.iter().enumerate() {
        if is_special(v) {
            runs::push(&mut exceptions, i, v.to_bits());
        } else {
            last = error(v, power);
        }
        scaled.push(last.0);
        errors.push(last.1);
    }
    fill_front(&mut scaled, &exceptions);
    fill_front(&mut errors, &exceptions);
    (Form::Sums { exponent, scaled, errors }, exceptions)
}
