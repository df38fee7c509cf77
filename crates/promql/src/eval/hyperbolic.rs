//! Hyperbolic functions, bit-for-bit compatible with Go.
//!
//! They are computed from exponentials. Near zero, `sinh` uses the approximation by Hart and
//! Cheney, and `tanh` uses the one from Moshier's Cephes library.

use super::exponential::{exp, horner};

/// Numerator and denominator coefficients of the `sinh` approximation, highest power first.
const SINH_NUMERATOR: [f64; 4] =
    [-26.30563213397497, -2894.211355989564, -89912.72022039509, -630767.3640497717];
const SINH_DENOMINATOR: [f64; 4] = [1.0, -173.6789535582337, 15215.17378790019, -630767.3640497717];
/// Numerator and denominator coefficients of the `tanh` approximation, with a common factor
/// removed.
const TANH_NUMERATOR: [f64; 3] = [-0.9643991794250523, -99.28772310019185, -1614.6876844170845];
const TANH_DENOMINATOR: [f64; 4] = [1.0, 112.81167849163293, 2235.4883906010045, 4844.063053251255];

/// The magnitude above which the smaller of e^x and e^−x is negligible.
const LARGE: f64 = 21.0;
/// ln(2^127) / 2. Go's `tanh` returns 1 for larger arguments.
const TANH_SATURATION: f64 = 44.014845965556525;

/// Computes the hyperbolic sine like Go's `math.Sinh`.
pub(crate) fn sinh(x: f64) -> f64 {
    let abs = x.abs();
    let value = if abs > LARGE {
        exp(abs) * 0.5
    } else if abs > 0.5 {
        let e = exp(abs);
        (e - 1.0 / e) * 0.5
    } else {
        let square = abs * abs;
        horner(&SINH_NUMERATOR, square) * abs / horner(&SINH_DENOMINATOR, square)
    };
    value.copysign(x)
}

/// Computes the hyperbolic cosine like Go's `math.Cosh`.
pub(crate) fn cosh(x: f64) -> f64 {
    let e = exp(x.abs());
    if x.abs() > LARGE { e * 0.5 } else { (e + 1.0 / e) * 0.5 }
}

/// Computes the hyperbolic tangent like Go's `math.Tanh`.
pub(crate) fn tanh(x: f64) -> f64 {
    let abs = x.abs();
    if abs > TANH_SATURATION {
        1.0_f64.copysign(x)
    } else if abs >= 0.625 {
        (1.0 - 2.0 / (exp(2.0 * abs) + 1.0)).copysign(x)
    } else if x == 0.0 {
        x
    } else {
        let square = x * x;
        x + x * square * horner(&TANH_NUMERATOR, square) / horner(&TANH_DENOMINATOR, square)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hyperbolic_functions_match_go() {
        for (name, function, x, bits) in [
            ("sinh", sinh as fn(f64) -> f64, 0.3, 0x3fd37d42af54b926_u64),
            ("sinh", sinh, -0.3, 0xbfd37d42af54b926),
            ("sinh", sinh, 0.7, 0x3fe8465153d5bdbe),
            ("sinh", sinh, -5.5, 0xc05e9602d48d0661),
            ("sinh", sinh, 25.0, 0x4220c3d3920962c9),
            ("sinh", sinh, 709.5, f64::INFINITY.to_bits()),
            ("sinh", sinh, -0.0, 1 << 63),
            ("cosh", cosh, 0.0, 0x3ff0000000000000),
            ("cosh", cosh, 0.3, 0x3ff0b9b4e0b6ec4c),
            ("cosh", cosh, -5.5, 0x405e9645c9b6718b),
            ("cosh", cosh, 25.0, 0x4220c3d3920962c9),
            ("cosh", cosh, 437.3, 0x674da975574c4033),
            ("cosh", cosh, 709.3, 0x7fd3bf571fa16920),
            ("cosh", cosh, f64::NEG_INFINITY, f64::INFINITY.to_bits()),
            ("tanh", tanh, 0.3, 0x3fd2a4dda7d914fa),
            ("tanh", tanh, -0.7, 0xbfe356fb17af2e91),
            ("tanh", tanh, 5.5, 0x3fefffb9f2fc1e91),
            ("tanh", tanh, -50.0, 0xbff0000000000000),
            ("tanh", tanh, -0.0, 1 << 63),
        ] {
            assert_eq!(function(x).to_bits(), bits, "{name} {x}");
        }
        assert!([sinh, cosh, tanh].iter().all(|f| f(f64::NAN).is_nan()));
    }
}
