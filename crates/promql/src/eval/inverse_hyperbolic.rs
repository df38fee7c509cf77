//! Inverse hyperbolic functions, bit-for-bit compatible with Go, even for arguments whose square
//! overflows.
//!
//! Like Go, this module uses the methods and coefficients of FreeBSD's msun.

use std::f64::consts::{FRAC_1_SQRT_2, LN_2};

use super::exponential::{LN_2_MSUN, frexp, horner, ln};
use crate::number::NAN;

/// The magnitude above which 1 is negligible compared with the square of the argument.
const LARGE: f64 = (1 << 28) as f64;
/// The magnitude below which two terms of the logarithm's series are sufficient.
const SMALL: f64 = 1.0 / (1 << 29) as f64;
/// √2 − 1. Smaller arguments of `ln_1p` need no range reduction.
const SQRT_2_MINUS_1: f64 = 0.41421356237309503;
/// 2^53. Floats of at least this magnitude are integers.
const TWO_POW_53: f64 = (1_u64 << 53) as f64;

/// Coefficients of the logarithm approximation, highest power first.
const SERIES: [f64; 7] = [
    0.14798198605116586,
    0.15313837699209373,
    0.1818357216161805,
    0.22222198432149784,
    0.2857142874366239,
    0.3999999999940942,
    0.6666666666666735,
];

/// Computes the inverse hyperbolic sine like Go's `math.Asinh`.
pub(crate) fn asinh(x: f64) -> f64 {
    let abs = x.abs();
    let value = if abs > LARGE {
        ln(abs) + LN_2
    } else if abs > 2.0 {
        ln(2.0 * abs + 1.0 / ((abs * abs + 1.0).sqrt() + abs))
    } else if abs < 1.0 / LARGE {
        abs
    } else {
        ln_1p(abs + abs * abs / (1.0 + (1.0 + abs * abs).sqrt()))
    };
    value.copysign(x)
}

/// Computes the inverse hyperbolic cosine like Go's `math.Acosh`.
pub(crate) fn acosh(x: f64) -> f64 {
    if x.is_nan() || x < 1.0 {
        NAN
    } else if x >= LARGE {
        ln(x) + LN_2
    } else if x > 2.0 {
        ln(2.0 * x - 1.0 / (x + (x * x - 1.0).sqrt()))
    } else {
        let more = x - 1.0;
        ln_1p(more + (2.0 * more + more * more).sqrt())
    }
}

/// Computes the inverse hyperbolic tangent like Go's `math.Atanh`.
pub(crate) fn atanh(x: f64) -> f64 {
    let abs = x.abs();
    let value = if abs.is_nan() || abs > 1.0 {
        return NAN;
    } else if abs < 1.0 / LARGE {
        abs
    } else if abs < 0.5 {
        let twice = abs + abs;
        0.5 * ln_1p(twice + twice * abs / (1.0 - abs))
    } else {
        0.5 * ln_1p((abs + abs) / (1.0 - abs))
    };
    value.copysign(x)
}

/// Computes ln(1 + x) like Go's `math.Log1p`. `x` must not be negative.
fn ln_1p(x: f64) -> f64 {
    if !x.is_finite() {
        return x;
    }
    if x < SMALL {
        return x - x * x * 0.5;
    }
    // Decompose 1 + x into a factor near 1, a power of two and a rounding error.
    let (f, exponent, error) = if x < SQRT_2_MINUS_1 {
        (x, 0.0, 0.0)
    } else {
        let sum = if x < TWO_POW_53 { 1.0 + x } else { x };
        let error = if x >= TWO_POW_53 {
            0.0
        } else if sum >= 2.0 {
            1.0 - (sum - x)
        } else {
            x - (sum - 1.0)
        };
        let (mantissa, exponent) = frexp(sum);
        let (near, exponent) = if mantissa < FRAC_1_SQRT_2 {
            (2.0 * mantissa, exponent - 1)
        } else {
            (mantissa, exponent)
        };
        (near - 1.0, exponent as f64, error / sum)
    };
    let square = 0.5 * f * f;
    let (less, more) = if f <= 0.0 && f > -2.0 * f64::EPSILON {
        (square * (1.0 - 2.0 / 3.0 * f), 0.0)
    } else {
        let s = f / (2.0 + f);
        (square, s * (square + s * s * horner(&SERIES, s * s)))
    };
    let [high, low] = LN_2_MSUN;
    exponent * high - (less - (more + (exponent * low + error)) - f)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inverse_hyperbolic_functions_match_go() {
        const INFINITY: u64 = f64::INFINITY.to_bits();
        for (name, function, x, bits) in [
            ("asinh", asinh as fn(f64) -> f64, 0.3, 0x3fd2ec4ea565fcc1_u64),
            ("asinh", asinh, -2.0, 0xbff719218313d087),
            ("asinh", asinh, 21.0, 0x400de7e84ab59e17),
            ("asinh", asinh, -1e308, 0xc0862f1d6695e8ec),
            ("asinh", asinh, f64::INFINITY, INFINITY),
            ("asinh", asinh, -0.0, 1 << 63),
            ("acosh", acosh, 1.0, 0),
            ("acosh", acosh, 1.0000000000000002, 0x3e56a09e667f3bcd),
            ("acosh", acosh, 1.5, 0x3feecc2caec5160a),
            ("acosh", acosh, 21.0, 0x400de595dc406bd4),
            ("acosh", acosh, 1e308, 0x40862f1d6695e8ec),
            ("atanh", atanh, 0.3, 0x3fd3cf2b50617c96),
            ("atanh", atanh, 0.41421356237309503, 0x3fdc34366179d426),
            ("atanh", atanh, 0.7, 0x3febc0ed0947fbe8),
            ("atanh", atanh, 0.9999999999999999, 0x4032b708872320e2),
            ("atanh", atanh, 1.0, INFINITY),
        ] {
            assert_eq!(function(x).to_bits(), bits, "{name} {x}");
        }
        for (function, x) in [(asinh as fn(f64) -> f64, f64::NAN), (acosh, 0.9), (atanh, -1.1)] {
            assert!(function(x).is_nan(), "{x}");
        }
    }
}
