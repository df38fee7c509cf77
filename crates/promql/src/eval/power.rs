//! Exponentiation, bit-for-bit compatible with Go.
//!
//! Go uses repeated squaring, so a high power can be off by hundreds of units in the last place.
//! That is enough to change the result of a subsequent `%`.

use super::exponential::{exp, frexp, ldexp, ln};
use crate::number::NAN;

/// Exponents of at least this magnitude are even and can only produce 0, 1 or infinity.
const HUGE_EXPONENT: f64 = (1_u64 << 63) as f64;
/// Binary exponents beyond this magnitude always underflow to 0 or overflow to infinity.
const MAX_BINARY_EXPONENT: i64 = 1 << 12;

/// Computes `x` to the power of `y` like Go's `math.Pow`.
pub(crate) fn pow(x: f64, y: f64) -> f64 {
    // Rust and Go agree on zeros, infinities and NaN.
    if x == 0.0 || !x.is_finite() || !y.is_finite() || y.abs() >= HUGE_EXPONENT {
        return x.powf(y);
    }
    if y.abs() == 0.5 {
        return if y > 0.0 { x.sqrt() } else { 1.0 / x.sqrt() };
    }
    let (mut integer, mut fraction) = (y.abs().trunc(), y.abs().fract());
    if fraction != 0.0 && x < 0.0 {
        return NAN;
    }
    if fraction > 0.5 {
        (integer, fraction) = (integer + 1.0, fraction - 1.0);
    }
    let mut product = if fraction == 0.0 { 1.0 } else { exp(fraction * ln(x)) };
    let mut exponent = 0;
    let (mut square, mut square_exponent) = frexp(x);
    let mut remaining = integer as u64;
    while remaining != 0 {
        if square_exponent.abs() > MAX_BINARY_EXPONENT {
            exponent += square_exponent;
            break;
        }
        if remaining & 1 == 1 {
            product *= square;
            exponent += square_exponent;
        }
        square *= square;
        square_exponent *= 2;
        if square < 0.5 {
            square *= 2.0;
            square_exponent -= 1;
        }
        remaining >>= 1;
    }
    if y < 0.0 { ldexp(1.0 / product, -exponent) } else { ldexp(product, exponent) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pow_matches_go() {
        for (x, y, bits) in [
            (3.0, 5.0, 0x406e600000000000_u64),
            (1.0000001, 1e9, 0x48f349445a543ab1),
            (1.3, 1000.0, 0x5796cf79e936571b),
            (0.9, -2000.0, 0x52f0119a654fb661),
            (-1.7, 333.0, 0xcfde569ddb5f498e),
            (1e300, 0.3, 0x529f6b0f09295988),
            (1e300, -0.7, 0x14550a6110d6aa36),
            (2.0, 0.7, 0x3ff9fdf8bcce533d),
            (7.5, -3.25, 0x3f5777bc44e42a56),
            (123.456, 12.6, 0x45674fa8f04b0fd7),
            (5e-324, 0.3, 0x2cc125fbee250689),
            (7.0, -0.5, 0x3fd83091e6a7f7e6),
            // Subnormal results, underflow and overflow.
            (1e-5, 63.0, 0x0c1069cd),
            (10.0, -320.0, 0x07e8),
            (1e-300, 2.0, 0),
            (0.3, 1e18, 0),
            (2.0, 1e9, f64::INFINITY.to_bits()),
            (0.5, -1e300, f64::INFINITY.to_bits()),
            (-1.0, 1e300, 1.0_f64.to_bits()),
        ] {
            assert_eq!(pow(x, y).to_bits(), bits, "{x} {y}");
        }
        assert!(pow(-2.0, 0.3).is_nan() && pow(f64::NAN, 1.0).is_nan());
        assert_eq!(
            [pow(f64::NAN, 0.0), pow(1.0, f64::NAN), pow(0.0, -1.0)],
            [1.0, 1.0, f64::INFINITY]
        );
    }
}
