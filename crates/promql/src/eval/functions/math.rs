//! Math functions that take a single number.

use crate::eval::{exponential, hyperbolic, inverse_hyperbolic, inverse_trig, trig};

/// Returns the implementation of the function `name`, if it maps one float to another.
pub(crate) fn simple(name: &str) -> Option<fn(f64) -> f64> {
    Some(match name {
        "abs" => f64::abs,
        "acos" => inverse_trig::acos,
        "acosh" => inverse_hyperbolic::acosh,
        "asin" => inverse_trig::asin,
        "asinh" => inverse_hyperbolic::asinh,
        "atan" => inverse_trig::atan,
        "atanh" => inverse_hyperbolic::atanh,
        "ceil" => f64::ceil,
        "cos" => trig::cos,
        "cosh" => hyperbolic::cosh,
        "deg" => f64::to_degrees,
        "exp" => exponential::exp,
        "floor" => f64::floor,
        "ln" => exponential::ln,
        "log10" => exponential::log10,
        "log2" => exponential::log2,
        "rad" => f64::to_radians,
        "sgn" => |v| {
            if v < 0.0 {
                -1.0
            } else if v > 0.0 {
                1.0
            } else {
                v
            }
        },
        "sin" => trig::sin,
        "sinh" => hyperbolic::sinh,
        "sqrt" => f64::sqrt,
        "tan" => trig::tan,
        "tanh" => hyperbolic::tanh,
        _ => return None,
    })
}

/// Clamps `v` to the given bounds. Returns `None` if `max` is less than `min`.
pub(crate) fn clamp(v: f64, min: f64, max: f64) -> Option<f64> {
    use crate::eval::number;
    if max < min { None } else { Some(number::max(min, number::min(max, v))) }
}

/// Rounds `v` to the nearest multiple of `to_nearest`. Ties round up.
pub(crate) fn round(v: f64, to_nearest: f64) -> f64 {
    let inverse = 1.0 / to_nearest;
    (v * inverse + 0.5).floor() / inverse
}
