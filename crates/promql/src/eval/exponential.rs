//! Exponentials and logarithms, bit-for-bit compatible with Go's amd64 implementation.
//!
//! Exact compatibility matters because rounding, remainders and comparisons can expose a difference
//! in the last bit. The algorithms come from Shibata's SLEEF (`exp`) and FreeBSD's msun.

use std::f64::consts::{FRAC_1_SQRT_2, LOG2_E, LOG10_E};

use crate::number::NAN;

/// ln 2 split into a high and a low term, as in SLEEF and msun. Products with the high term are
/// exact.
const LN_2_SLEEF: [f64; 2] = [0.693147180559663, 2.8235290563031577e-13];
pub(super) const LN_2_MSUN: [f64; 2] = [0.6931471803691238, 1.9082149292705877e-10];

/// The Taylor coefficients 1/8!, 1/7!, … 1/1!.
const TAYLOR: [f64; 8] = [
    2.48015873015873e-5,
    1.984126984126984e-4,
    1.388888888888889e-3,
    8.333333333333333e-3,
    4.1666666666666664e-2,
    0.16666666666666666,
    0.5,
    1.0,
];

/// Coefficients of the `exp2` approximation, highest power first.
const REMEZ: [f64; 5] = [
    4.1381367970572385e-8,
    -1.6533902205465252e-6,
    6.613756321437934e-5,
    -2.7777777777015593e-3,
    0.16666666666666602,
];

/// Odd and even coefficients of the logarithm approximation, highest power first.
const ODD: [f64; 4] =
    [0.14798198605116586, 0.1818357216161805, 0.2857142874366239, 0.6666666666666735];
const EVEN: [f64; 3] = [0.15313837699209373, 0.22222198432149784, 0.3999999999940942];

/// The smallest binary exponent for which Go returns infinity, even if the true result is still
/// finite.
const OVERFLOW_EXPONENT: f64 = 1024.0;

/// Computes e^x like Go's `math.Exp` on a CPU with fused multiply-add.
pub(crate) fn exp(x: f64) -> f64 {
    let log2_scale = (x * LOG2_E).round_ties_even();
    if x.is_nan() {
        return x;
    }
    if log2_scale >= OVERFLOW_EXPONENT {
        return f64::INFINITY;
    }
    if log2_scale < -1075.0 {
        return 0.0;
    }
    let [high, low] = LN_2_SLEEF;
    let x = (-log2_scale).mul_add(low, (-log2_scale).mul_add(high, x)) * 0.0625;
    let mut exp_m1 = x * TAYLOR.iter().skip(1).fold(TAYLOR[0], |sum, c| sum.mul_add(x, *c));
    for _ in 0..3 {
        exp_m1 *= exp_m1 + 2.0;
    }
    ldexp((exp_m1 + 2.0).mul_add(exp_m1, 1.0), log2_scale as i64)
}

/// Computes 2^x like Go's `math.Exp2`.
pub(crate) fn exp2(x: f64) -> f64 {
    if x.is_nan() {
        return x;
    }
    if x >= OVERFLOW_EXPONENT {
        return f64::INFINITY;
    }
    if x < -1074.0 {
        return 0.0;
    }
    let log2_scale = (x + 0.5_f64.copysign(x)).trunc();
    let rest = x - log2_scale;
    let [high, low] = LN_2_MSUN.map(|term| rest * term);
    let r = high + low;
    let square = r * r;
    let c = r - square * horner(&REMEZ, square);
    ldexp(1.0 - ((-low - r * c / (2.0 - c)) - high), log2_scale as i64)
}

/// Computes the natural logarithm like Go's `math.Log`, which treats subnormal numbers as if they
/// had an implicit leading bit.
pub(crate) fn ln(x: f64) -> f64 {
    if x == 0.0 {
        return f64::NEG_INFINITY;
    }
    if x < 0.0 {
        return NAN;
    }
    if !x.is_finite() {
        return x;
    }
    let (mut mantissa, mut log2_scale) = (mantissa(x), (x.to_bits() >> 52) as f64 - 1022.0);
    if mantissa <= FRAC_1_SQRT_2 {
        (mantissa, log2_scale) = (mantissa * 2.0, log2_scale - 1.0);
    }
    let f = mantissa - 1.0;
    let s = f / (2.0 + f);
    let (second, fourth) = (s * s, s * s * (s * s));
    let series = second * horner(&ODD, fourth) + fourth * horner(&EVEN, fourth);
    let square = 0.5 * f * f;
    let [high, low] = LN_2_MSUN;
    log2_scale * high - (square - (s * (square + series) + log2_scale * low) - f)
}

/// Computes the decimal logarithm like Go's `math.Log10`.
pub(crate) fn log10(x: f64) -> f64 {
    ln(x) * LOG10_E
}

/// Computes the binary logarithm like Go's `math.Log2`, which is exact for powers of two.
pub(crate) fn log2(x: f64) -> f64 {
    if x <= 0.0 || !x.is_finite() {
        return ln(x);
    }
    match frexp(x) {
        (0.5, log2_scale) => (log2_scale - 1) as f64,
        (mantissa, log2_scale) => ln(mantissa) * LOG2_E + log2_scale as f64,
    }
}

/// Evaluates a polynomial at `x` using Horner's method. The coefficients start with the highest
/// power.
pub(crate) fn horner(coefficients: &[f64], x: f64) -> f64 {
    coefficients.iter().skip(1).fold(coefficients[0], |sum, c| sum * x + c)
}

/// Splits `x` into a mantissa in `[0.5, 1)` and a binary exponent.
pub(crate) fn frexp(x: f64) -> (f64, i64) {
    let (x, more) = if x.abs() < f64::MIN_POSITIVE { (x / f64::EPSILON, 52) } else { (x, 0) };
    let exponent = (x.to_bits() >> 52 & 0x7ff) as i64 - 1022;
    (mantissa(x), exponent - more)
}

/// Returns the mantissa of `x`, scaled to `[0.5, 1)`.
fn mantissa(x: f64) -> f64 {
    f64::from_bits(x.to_bits() & !(0x7ff << 52) | 1022 << 52)
}

/// Multiplies `x` by a power of two, rounding only once.
pub(crate) fn ldexp(x: f64, log2_scale: i64) -> f64 {
    let (mantissa, own) = frexp(x);
    let exponent = (own + log2_scale).clamp(-1100, 1025);
    let normal = exponent.clamp(-1021, 1024);
    let two = |n: i64| f64::from_bits(((1023 + n) as u64) << 52);
    mantissa * 2.0 * two(normal - 1) * two(exponent - normal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exponentials_and_logarithms_match_go() {
        type Cases<'a> = (fn(f64) -> f64, &'a [(f64, u64)]);
        const INFINITY: u64 = f64::INFINITY.to_bits();
        let all: [Cases<'_>; 5] = [
            (
                exp,
                &[
                    (1.0, 0x4005bf0a8b145769),
                    (-0.3, 0x3fe7b4c869c37c05),
                    (0.5, 0x3ffa61298e1e069c),
                    (100.25, 0x48f8c39b9134bac4),
                    (709.4, 0x7fe5d303de3ac8fd),
                    (709.5, INFINITY),
                    (f64::INFINITY, INFINITY),
                    (-700.125, 0x00ce8cfc0420616b),
                    (-740.5, 0x33),
                    (-745.2, 0),
                    (-1e300, 0),
                    (f64::NEG_INFINITY, 0),
                    (1e-20, 0x3ff0000000000000),
                ],
            ),
            (
                exp2,
                &[
                    (0.5, 0x3ff6a09e667f3bcc),
                    (3.0, 0x4020000000000000),
                    (-0.3, 0x3fe9fdf8bcce533e),
                    (10.7, 0x4099fdf8bcce533a),
                    (-1022.5, 0x000b504f333f9de6),
                    (-1074.0, 1),
                    (1023.9, 0x7feddb680117aa8e),
                    (1024.0, INFINITY),
                    (-1080.0, 0),
                    (0.0, 0x3ff0000000000000),
                ],
            ),
            (
                ln,
                &[
                    (1.0, 0),
                    (0.7, 0xbfd6d3c324e13f50),
                    (2.0, 0x3fe62e42fefa39ef),
                    (10.0, 0x40026bb1bbb55516),
                    (1e300, 0x4085963447f87fb5),
                    (5e-324, 0xc08628b76e3a7b61),
                    (1e-310, 0xc08628ae3f3c2ff6),
                    (123.456, 0x401343774f3e2362),
                    (0.0, f64::NEG_INFINITY.to_bits()),
                    (-1.0, NAN.to_bits()),
                    (f64::INFINITY, INFINITY),
                ],
            ),
            (
                log2,
                &[
                    (8.0, 0x4008000000000000),
                    (0.7, 0xbfe0776228967d13),
                    (10.0, 0x400a934f0979a371),
                    (5e-324, 0xc090c80000000000),
                    (1e-310, 0xc0901730dabca5f6),
                    (123.456, 0x401bca9a03b1083a),
                    (0.0, f64::NEG_INFINITY.to_bits()),
                ],
            ),
            (
                log10,
                &[
                    (1000.0, 0x4008000000000000),
                    (0.7, 0xbfc3d3d3d21ccf04),
                    (2.0, 0x3fd34413509f79ff),
                    (5e-324, 0xc0733f424bcb5221),
                    (123.456, 0x4000bb6abfc968ef),
                ],
            ),
        ];
        for (function, cases) in all {
            for (x, bits) in cases {
                assert_eq!(function(*x).to_bits(), *bits, "{x}");
            }
            assert!(function(f64::NAN).is_nan());
        }
    }
}
