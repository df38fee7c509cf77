//! Sine, cosine and tangent, bit-for-bit compatible with Go.
//!
//! The method and coefficients come from Moshier's Cephes library. Large angles use Payne-Hanek
//! range reduction.

use std::f64::consts::{FRAC_2_PI, FRAC_PI_4};

use super::exponential::horner;
use crate::number::NAN;

/// Coefficients of the sine and cosine approximations near zero, highest power first.
const SINE: [f64; 6] = [
    1.5896230157654656e-10,
    -2.5050747762857807e-8,
    2.7557313621385722e-6,
    -1.984126982958954e-4,
    8.333333333322118e-3,
    -0.1666666666666663,
];
const COSINE: [f64; 6] = [
    -1.1358536521387682e-11,
    2.087570084197473e-9,
    -2.755731417929674e-7,
    2.4801587288851704e-5,
    -1.3888888888873056e-3,
    4.1666666666666595e-2,
];
/// Numerator and denominator coefficients of the tangent approximation.
const TANGENT_NUMERATOR: [f64; 3] = [-13093.693918138379, 1153516.6483858742, -17956525.197648488];
const TANGENT_DENOMINATOR: [f64; 5] =
    [1.0, 13681.296347069296, -1320892.3444021097, 25008380.18233579, -53869575.592945464];

/// π/4 split into three terms. The first two have trailing zero bits, so that their products are
/// exact.
const PI_4_TERMS: [f64; 3] = [0.7853981256484985, 3.774894707930798e-8, 2.6951514290790595e-15];

/// The angle from which `PI_4_TERMS` is too imprecise and Payne-Hanek reduction is used.
const LARGE_ANGLE: f64 = (1 << 29) as f64;

/// The binary digits of 4/π. The first word is the integer part.
#[rustfmt::skip]
const FOUR_OVER_PI: [u64; 20] = [
    0x0000_0000_0000_0001, 0x45f3_06dc_9c88_2a53, 0xf84e_afa3_ea69_bb81, 0xb6c5_2b32_7887_2083,
    0xfca2_c757_bd77_8ac3, 0x6e48_dc74_849b_a5c0, 0x0c92_5dd4_13a3_2439, 0xfc3b_d639_6253_4e7d,
    0xd104_6bea_5d76_8909, 0xd338_e04d_68be_fc82, 0x7323_ac73_06a6_73e9, 0x3908_bf17_7bf2_5076,
    0x3ff1_2fff_bc0b_301f, 0xde5e_2316_b414_da3e, 0xda6c_fd9e_4f96_136e, 0x9e8c_7ecd_3cbf_d45a,
    0xea4f_758f_d7cb_e2f6, 0x7a0e_73ef_14a5_25d4, 0xd7f6_bf62_3f1a_ba10, 0xac06_608d_f8f6_d757,
];

/// Computes the sine like Go's `math.Sin`.
pub(crate) fn sin(x: f64) -> f64 {
    if x == 0.0 {
        return x;
    }
    let (quarter, remainder) = reduce(x.abs());
    let value = sin_reduced(quarter, remainder);
    if x < 0.0 { -value } else { value }
}

/// Computes the cosine like Go's `math.Cos`.
pub(crate) fn cos(x: f64) -> f64 {
    let (quarter, remainder) = reduce(x.abs());
    sin_reduced(quarter + 1, remainder)
}

/// Computes the tangent like Go's `math.Tan`.
pub(crate) fn tan(x: f64) -> f64 {
    if x == 0.0 {
        return x;
    }
    let (quarter, remainder) = reduce(x.abs());
    let square = remainder * remainder;
    let mut value = remainder;
    if square > 1e-14 {
        let ratio =
            square * horner(&TANGENT_NUMERATOR, square) / horner(&TANGENT_DENOMINATOR, square);
        value = remainder + remainder * ratio;
    }
    if quarter % 2 == 1 {
        value = -1.0 / value;
    }
    if x < 0.0 { -value } else { value }
}

/// Returns the sine of an angle given as a number of quarter turns and a remainder.
fn sin_reduced(quarter: u64, remainder: f64) -> f64 {
    let square = remainder * remainder;
    let value = match quarter % 2 {
        0 => remainder + remainder * square * horner(&SINE, square),
        _ => 1.0 - 0.5 * square + square * square * horner(&COSINE, square),
    };
    if quarter & 2 == 2 { -value } else { value }
}

/// Reduces an angle to the nearest number of quarter turns and a remainder within ±π/4.
fn reduce(x: f64) -> (u64, f64) {
    if !x.is_finite() {
        return (0, NAN);
    }
    if x >= LARGE_ANGLE {
        return reduce_large(x);
    }
    let eighths = (x * (2.0 * FRAC_2_PI)) as u64;
    let quarters = eighths.div_ceil(2);
    let eighths = (2 * quarters) as f64;
    let [first, second, third] = PI_4_TERMS;
    (quarters, ((x - eighths * first) - eighths * second) - eighths * third)
}

/// Reduces a large angle like [`reduce`], by multiplying it with the relevant digits of 4/π.
fn reduce_large(x: f64) -> (u64, f64) {
    let digits = u128::from(x.to_bits() << 12 >> 12 | 1 << 52);
    let bit_offset = (x.to_bits() >> 52) as usize - 1014;
    let (word, shift) = (bit_offset / 64, bit_offset % 64);
    let pair = |i: usize| u128::from(FOUR_OVER_PI[i]) << 64 | u128::from(FOUR_OVER_PI[i + 1]);
    let factor = |i: usize| (pair(word + i) << shift) >> 64;
    let product = ((factor(0) * digits) << 64)
        .wrapping_add(factor(1) * digits)
        .wrapping_add((factor(2) * digits) >> 64);
    let eighths = (product >> 125) as u64;
    // For compatibility with Go, the lower 64 bits are not shifted.
    let fraction = product << 3 >> 64 << 64 | u128::from(product as u64);
    let zeros = ((fraction >> 64) as u64).leading_zeros();
    let significant = (fraction << (zeros + 1) >> 64) as u64;
    let remainder = f64::from_bits(significant >> 12 | u64::from(1022 - zeros) << 52);
    let odd = eighths % 2 == 1;
    (eighths.div_ceil(2), if odd { remainder - 1.0 } else { remainder } * FRAC_PI_4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trig_functions_match_go() {
        for (name, function, x, bits) in [
            ("sin", sin as fn(f64) -> f64, 0.3, 0x3fd2e9cd95baba33_u64),
            ("sin", sin, 1.0, 0x3feaed548f090cee),
            ("sin", sin, -2.0, 0xbfed18f6ead1b445),
            ("sin", sin, 536870912.0, 0x3fd4e67c0e2622df),
            ("sin", sin, 1e22, 0xbfeb453ab76bf398),
            ("sin", sin, -1e308, 0xbfdd0472b6b4d937),
            ("sin", sin, -0.0, 1 << 63),
            ("cos", cos, 0.0, 0x3ff0000000000000),
            ("cos", cos, 1.5, 0x3fb21bd54fc5f9a7),
            ("cos", cos, -2.0, 0xbfdaa22657537205),
            ("cos", cos, 1e308, 0xbfec859a523ff228),
            ("tan", tan, 0.3, 0x3fd3cc2a44e29998),
            ("tan", tan, -2.0, 0x40017af62e0950f8),
            ("tan", tan, 1e22, 0xbffa0f79c1b6b259),
        ] {
            assert_eq!(function(x).to_bits(), bits, "{name} {x}");
        }
        for function in [sin, cos, tan] {
            assert!(function(f64::NAN).is_nan() && function(f64::NEG_INFINITY).is_nan());
        }
    }
}
