//! Floating-point arithmetic with Go's semantics.

use crate::ast::BinaryOp;
use crate::number::NAN;

/// Returns the maximum like Go's `math.Max`: +Inf takes precedence over NaN, and NaN over all other
/// values.
pub(crate) fn max(a: f64, b: f64) -> f64 {
    if a == f64::INFINITY || b == f64::INFINITY {
        f64::INFINITY
    } else if a.is_nan() || b.is_nan() {
        NAN
    } else if a == 0.0 && b == 0.0 {
        if a.is_sign_negative() { b } else { a }
    } else if a > b {
        a
    } else {
        b
    }
}

/// Returns the minimum like Go's `math.Min`: -Inf takes precedence over NaN, and NaN over all other
/// values.
pub(crate) fn min(a: f64, b: f64) -> f64 {
    if a == f64::NEG_INFINITY || b == f64::NEG_INFINITY {
        f64::NEG_INFINITY
    } else if a.is_nan() || b.is_nan() {
        NAN
    } else if a == 0.0 && b == 0.0 {
        if a.is_sign_negative() { a } else { b }
    } else if a < b {
        a
    } else {
        b
    }
}

/// Evaluates `max_of`, which ignores a single NaN and returns `a` if the values are equal.
pub(crate) fn max_of(a: f64, b: f64) -> f64 {
    if a.is_nan() || b > a { b } else { a }
}

/// Evaluates `min_of`, which ignores a single NaN and returns `a` if the values are equal.
pub(crate) fn min_of(a: f64, b: f64) -> f64 {
    if a.is_nan() || b < a { b } else { a }
}

/// Applies a comparison operator. Returns `None` if `op` is not a comparison.
pub(crate) fn compare(op: BinaryOp, a: f64, b: f64) -> Option<bool> {
    Some(match op {
        BinaryOp::Eq => a == b,
        BinaryOp::Ne => a != b,
        BinaryOp::Lt => a < b,
        BinaryOp::Le => a <= b,
        BinaryOp::Gt => a > b,
        BinaryOp::Ge => a >= b,
        _ => return None,
    })
}

/// Applies an arithmetic operator. Returns `None` if `op` is not arithmetic.
#[inline(always)]
pub(crate) fn arithmetic(op: BinaryOp, a: f64, b: f64) -> Option<f64> {
    Some(match op {
        BinaryOp::Add => a + b,
        BinaryOp::Sub => a - b,
        BinaryOp::Mul => a * b,
        BinaryOp::Div => a / b,
        BinaryOp::Mod => a % b,
        BinaryOp::Pow => super::power::pow(a, b),
        BinaryOp::Atan2 => super::inverse_trig::atan2(a, b),
        BinaryOp::BitAnd => bitwise(a, b, |a, b| a & b),
        BinaryOp::BitOr => bitwise(a, b, |a, b| a | b),
        BinaryOp::BitXor => bitwise(a, b, |a, b| a ^ b),
        _ => return None,
    })
}

/// Applies a bitwise operation. Returns NaN unless both operands are integers from 0 to 2^53 − 1.
fn bitwise(a: f64, b: f64, operation: fn(u64, u64) -> u64) -> f64 {
    let integer =
        |v: f64| Some(v as u64).filter(|n| *n < 1 << f64::MANTISSA_DIGITS && *n as f64 == v);
    integer(a).zip(integer(b)).map_or(NAN, |(a, b)| operation(a, b) as f64)
}

/// Applies an operator to two scalars. Comparisons return 0 or 1.
pub(crate) fn binary(op: BinaryOp, a: f64, b: f64) -> f64 {
    match compare(op, a, b) {
        Some(is_true) => f64::from(u8::from(is_true)),
        None => arithmetic(op, a, b).unwrap_or(NAN),
    }
}

/// Returns the `q`-quantile of `values`, reordering them in the process. NaNs sort first.
pub(crate) fn quantile(q: f64, values: &mut [f64]) -> f64 {
    if values.is_empty() || q.is_nan() {
        return NAN;
    }
    if q < 0.0 {
        return f64::NEG_INFINITY;
    }
    if q > 1.0 {
        return f64::INFINITY;
    }
    let order = |a: &f64, b: &f64| a.partial_cmp(b).unwrap_or_else(|| b.is_nan().cmp(&a.is_nan()));
    let rank = q * (values.len() as f64 - 1.0);
    let weight = rank - rank.floor();
    // Go's sort is stable for up to 12 values, so use a stable sort too. The values 0 and -0
    // compare as equal, and their order determines the sign of the result.
    if values.len() <= 12 {
        values.sort_by(order);
    } else {
        values.select_nth_unstable_by(rank as usize, order);
    }
    let (lower, above) = (values[rank as usize], &values[rank as usize + 1..]);
    // The next value may be infinite, and multiplying it by a zero weight would give NaN.
    if weight == 0.0 {
        return lower;
    }
    let upper = above.iter().copied().min_by(order).unwrap_or(lower);
    // Interpolation between identical values could round or underflow.
    if lower.to_bits() == upper.to_bits() {
        return lower;
    }
    lower * (1.0 - weight) + upper * weight
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn min_and_max_match_go() {
        assert_eq!(max(f64::NAN, f64::INFINITY), f64::INFINITY);
        assert!(max(f64::NAN, 1.0).is_nan());
        assert_eq!(min(f64::NEG_INFINITY, f64::NAN), f64::NEG_INFINITY);
        assert!(min(-0.0, 0.0).is_sign_negative());
        assert!(max(-0.0, 0.0).is_sign_positive());
    }

    #[test]
    fn quantiles_are_interpolated() {
        assert_eq!(quantile(0.5, &mut [3.0, 1.0, 2.0]), 2.0);
        assert_eq!(quantile(0.25, &mut [0.0, 1.0, 2.0]), 0.5);
        assert_eq!(quantile(1.5, &mut [0.0]), f64::INFINITY);
        assert_eq!(quantile(0.5, &mut [1.0, f64::INFINITY, 2.0]), 2.0);
        assert_eq!(quantile(0.5, &mut [f64::INFINITY]), f64::INFINITY);
        assert!(quantile(0.5, &mut [f64::NEG_INFINITY, f64::INFINITY]).is_nan());
        assert!(quantile(0.0, &mut [1.0, f64::NAN]).is_nan());
    }
}
