//! Inverse trigonometric functions, bit-for-bit compatible with Go.
//!
//! A difference in the last bit can change a query result. For example, the arctangents of
//! different large arguments may differ only in the last bit, which then affects counts and
//! differences. Go's arccosine also has few correct digits for arguments near 1, so a more accurate
//! method would give visibly different results.
//!
//! Like Go, this module uses the method and coefficients of Moshier's Cephes library.

use std::f64::consts::{FRAC_PI_2, FRAC_PI_4, PI};

use crate::number::NAN;

/// Numerator and denominator coefficients of the arctangent approximation near zero, highest power
/// first.
const NUMERATOR: [f64; 5] = [
    -8.750_608_600_031_904e-1,
    -1.615_753_718_733_365_2e1,
    -7.500_855_792_314_705e1,
    -1.228_866_684_490_136_1e2,
    -6.485_021_904_942_025e1,
];
const DENOMINATOR: [f64; 6] = [
    1.0,
    2.485_846_490_142_306_3e1,
    1.650_270_098_316_988_6e2,
    4.328_810_604_912_902_7e2,
    4.853_903_996_359_137e2,
    1.945_506_571_482_614e2,
];

/// The largest argument that needs no range reduction.
const MAX_UNREDUCED: f64 = 0.66;
/// tan(3π/8). Larger arguments are reduced with atan(x) = π/2 − atan(1/x).
const TAN_3_PI_8: f64 = 2.414_213_562_373_095;
/// The difference between π/2 and the nearest `f64`.
const PI_2_LOW_BITS: f64 = 6.123_233_995_736_766e-17;

/// Computes the arctangent like Go's `math.Atan`.
pub(crate) fn atan(x: f64) -> f64 {
    let abs = x.abs();
    let angle = if abs <= MAX_UNREDUCED {
        atan_near_zero(abs)
    } else if abs > TAN_3_PI_8 {
        FRAC_PI_2 - atan_near_zero(1.0 / abs) + PI_2_LOW_BITS
    } else {
        FRAC_PI_4 + atan_near_zero((abs - 1.0) / (abs + 1.0)) + 0.5 * PI_2_LOW_BITS
    };
    angle.copysign(x)
}

/// Computes the arcsine like Go's `math.Asin`.
pub(crate) fn asin(x: f64) -> f64 {
    let abs = x.abs();
    if x == 0.0 {
        return x;
    }
    if abs.is_nan() || abs > 1.0 {
        return NAN;
    }
    let other = (1.0 - abs * abs).sqrt();
    let angle = match abs > 0.7 {
        true => FRAC_PI_2 - atan(other / abs),
        false => atan(abs / other),
    };
    angle.copysign(x)
}

/// Computes the arccosine like Go's `math.Acos`.
pub(crate) fn acos(x: f64) -> f64 {
    FRAC_PI_2 - asin(x)
}

/// Computes the arctangent of `y / x` like Go's `math.Atan2`.
pub(crate) fn atan2(y: f64, x: f64) -> f64 {
    // Rust and Go agree on zeros, infinities and NaN.
    if y == 0.0 || x == 0.0 || !y.is_finite() || !x.is_finite() {
        return y.atan2(x);
    }
    let angle = atan(y / x);
    if x > 0.0 {
        angle
    } else if angle <= 0.0 {
        angle + PI
    } else {
        angle - PI
    }
}

fn atan_near_zero(x: f64) -> f64 {
    let square = x * x;
    let sum = |of: &[f64]| of.iter().fold(0.0, |sum, c| sum * square + c);
    x * (square * sum(&NUMERATOR) / sum(&DENOMINATOR)) + x
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn atan_matches_go() {
        for (x, bits) in [
            (0.1, 0x3fb983e282e2cc4d_u64),
            (0.5, 0x3fddac670561bb4f),
            (0.66, 0x3fe2aafdde4d0c9f),
            (0.67, 0x3fe2e3caf996421e),
            (1.0, 0x3fe921fb54442d18),
            (2.0, 0x3ff1b6e192ebbe44),
            (2.5, 0x3ff30b6d796a4da8),
            (1000.0, 0x3ff91de2c0e658bc),
            (1.7e9, 0x3ff921fb541bc0c0),
            (1e300, 0x3ff921fb54442d18),
            (-0.3, 0xbfd2a73a661eaf06),
            (-0.6384348030404873, 0xbfe22eb5ffadc0f7),
            (-3.0, 0xbff3fc176b7a8560),
            (5e-324, 1),
            (-0.0, 1 << 63),
            (f64::NEG_INFINITY, 0xbff921fb54442d18),
        ] {
            assert_eq!(atan(x).to_bits(), bits, "{x}");
        }
        assert!(atan(f64::NAN).is_nan() && atan2(f64::NAN, 1.0).is_nan());
    }

    #[test]
    fn asin_and_acos_match_go() {
        for (function, x, bits) in [
            (asin as fn(f64) -> f64, 0.3, 0x3fd380159e14f6ff_u64),
            (asin, 0.999999999, 0x3ff921cc6f77ca98),
            (asin, 0.40742493929939727, 0x3fdadb429ce90287),
            (asin, -1.0, 0xbff921fb54442d18),
            (asin, -0.0, 1 << 63),
            (asin, 1.1, NAN.to_bits()),
            (acos, 0.3, 0x3ff441f5ecbeef58),
            (acos, 0.9999999999999999, 0x3e50000000000000),
            (acos, -1.0, 0x400921fb54442d18),
        ] {
            assert_eq!(function(x).to_bits(), bits, "{x}");
        }
    }

    #[test]
    fn atan2_matches_go() {
        for (y, x, bits) in [
            (1.0, 2.0, 0x3fddac670561bb4f_u64),
            (1.7e9, 3.0, 0x3ff921fb53cae80f),
            (-1.0, 2.0, 0xbfddac670561bb4f),
            (1.0, -2.0, 0x40056c6e7397f5ae),
            (-1.0, -2.0, 0xc0056c6e7397f5ae),
            (2.0, 0.3, 0x3ff6c020e7493378),
            (1e300, 1e-300, 0x3ff921fb54442d18),
            (3.0, -1e-300, 0x3ff921fb54442d18),
            (0.0, -1.0, 0x400921fb54442d18),
        ] {
            assert_eq!(atan2(y, x).to_bits(), bits, "{y} {x}");
        }
    }
}
