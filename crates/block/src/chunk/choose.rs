//! Selects the transform (such as delta encoding) that compresses a sequence of integers best.
//!
//! The size of each candidate is estimated with `block::plan`, which the encoder also uses. Inputs
//! of up to 128 values are evaluated in full. For longer inputs, only three segments of 48 values
//! are evaluated.

use super::block;
use super::pack::BLOCK;

/// The number of fractional bits in a fixed-point slope.
pub(super) const SLOPE_BITS: u32 = 20;
/// The maximum input length that is evaluated in full.
const MAX_UNSAMPLED_LEN: usize = BLOCK;
/// The number of segments sampled from a longer input.
const SEGMENTS: usize = 3;
/// The length of each sampled segment.
const SEGMENT_LEN: usize = 48;

/// A transform that makes a sequence of integers smaller before it is bit-packed.
///
/// The inputs (*offsets*) are the differences between each value and the first value. The outputs
/// are called *residuals*.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transform {
    /// All offsets are zero.
    Constant,
    /// The offsets are stored unchanged (frame of reference).
    Plain,
    /// Differences between consecutive values.
    Delta,
    /// Delta of deltas, where `step` is the first delta.
    Delta2 { step: i64 },
    /// Differences from a straight line that passes through the first value. See `predict`.
    Linear { slope: i64 },
}

/// Predicts the value at `index` from a line with the fixed-point `slope`. The result is an offset
/// from the first value, which has index 0.
pub(super) fn predict(slope: i64, index: i64) -> i64 {
    rounded(slope.wrapping_mul(index))
}

/// Returns `scaled / 2^20`, rounded down.
///
/// Adding a bias first allows the use of a logical shift, which SIMD units support. An overflow
/// only makes the prediction less accurate.
#[inline(always)]
pub(super) fn rounded(scaled: i64) -> i64 {
    const BIAS: i64 = 1 << 62;
    (scaled.wrapping_add(BIAS) as u64 >> SLOPE_BITS) as i64 - (BIAS >> SLOPE_BITS)
}

impl Transform {
    /// Returns the transform's code in the stream header.
    pub(super) fn kind(self) -> u8 {
        match self {
            Self::Constant => 0,
            Self::Plain => 1,
            Self::Delta => 2,
            Self::Delta2 { .. } => 3,
            Self::Linear { .. } => 4,
        }
    }

    /// Converts offsets to residuals in place. Returns the number of leading residuals to skip
    /// because the stream header already holds them.
    pub(super) fn residuals(self, offsets: &mut [i64]) -> usize {
        match self {
            Self::Constant => offsets.len(),
            Self::Plain => 0,
            Self::Delta => {
                difference(offsets);
                0
            }
            Self::Delta2 { .. } => {
                difference(offsets);
                difference(offsets);
                1.min(offsets.len())
            }
            Self::Linear { slope } => {
                for (i, v) in offsets.iter_mut().enumerate() {
                    *v = v.wrapping_sub(predict(slope, i as i64 + 1));
                }
                0
            }
        }
    }
}

/// Replaces each value with its difference from the previous one. The first is relative to 0.
fn difference(values: &mut [i64]) {
    let mut last = 0i64;
    for v in values {
        (*v, last) = (v.wrapping_sub(last), *v);
    }
}

/// Returns the transform with the smallest estimated encoding. `offsets` holds the difference
/// between each later value and the first value.
pub(super) fn transform(offsets: &[i64]) -> Transform {
    let Some(&step) = offsets.first() else { return Transform::Constant };
    if step == 0 && offsets.iter().all(|o| *o == 0) {
        return Transform::Constant;
    }
    let slope = slope(offsets);
    // Candidates are ordered by decoding speed. Each is paired with its extra header size in bits.
    let candidates = [
        (Transform::Plain, 0),
        (Transform::Delta, 0),
        (Transform::Linear { slope }, 24),
        (Transform::Delta2 { step }, 8),
    ];
    let mut costs = candidates.map(|(_, cost)| cost);
    if slope == 0 {
        costs[2] = u64::MAX;
    }
    let mut scratch = [[0i64; BLOCK]; 4];
    sample(offsets.len(), |start, len| {
        let [plain, delta, linear, delta2] = &mut scratch;
        plain[..len].copy_from_slice(&offsets[start..start + len]);
        let before = |back: usize| (start + 1).checked_sub(back).map_or(0, |i| offset(offsets, i));
        let (mut last, mut last_step) = (before(1), before(1).wrapping_sub(before(2)));
        for (i, &v) in plain[..len].iter().enumerate() {
            let step = v.wrapping_sub(last);
            delta[i] = step;
            delta2[i] = step.wrapping_sub(last_step);
            linear[i] = v.wrapping_sub(predict(slope, (start + i) as i64 + 1));
            (last, last_step) = (v, step);
        }
        if start == 0 {
            // The first delta is stored in the header.
            delta2[0] = 0;
        }
        let widths = [0, 1, 2, 3].map(|k| block::core_width(&scratch[k][..len]));
        let min_width = widths.iter().min().copied().unwrap_or(0);
        for ((cost, residuals), width) in costs.iter_mut().zip(&scratch).zip(widths) {
            // A rough cost is enough for a candidate that is clearly worse.
            let far = width > min_width + 3;
            let rough = len as u64 * u64::from(width);
            let bits = if far { rough } else { block::plan(&residuals[..len]).bits };
            *cost = cost.saturating_add(bits);
        }
    });
    let mut best = 0;
    for (k, cost) in costs.iter().enumerate() {
        if *cost < costs[best] {
            best = k;
        }
    }
    candidates[best].0
}

/// Returns the offset of value `i` from the first value. `offsets` starts at value 1.
fn offset(offsets: &[i64], i: usize) -> i64 {
    if i == 0 { 0 } else { offsets[i - 1] }
}

/// Calls `visit` with the start and length (at most 128) of each segment to evaluate.
fn sample(len: usize, mut visit: impl FnMut(usize, usize)) {
    if len <= MAX_UNSAMPLED_LEN {
        return visit(0, len);
    }
    for i in 0..SEGMENTS {
        visit((len - SEGMENT_LEN) * i / (SEGMENTS - 1), SEGMENT_LEN);
    }
}

/// Returns the fixed-point slope for [`predict`] from a least-squares fit of up to 128 values.
/// Returns 0 if a line is not worth trying.
fn slope(offsets: &[i64]) -> i64 {
    if offsets.len() < 4 {
        return 0;
    }
    let stride = offsets.len().div_ceil(128);
    let n = offsets.len().div_ceil(stride) as f64;
    // Center on the middle index so that the indices sum to zero.
    let middle = (n - 1.0) / 2.0;
    let (mut sum, mut index) = (0.0, -middle);
    for &v in offsets.iter().step_by(stride) {
        sum += index * v as f64;
        index += 1.0;
    }
    let slope = sum * 12.0 / (n * (n * n - 1.0)) / stride as f64;
    let scaled = slope * f64::from(1u32 << SLOPE_BITS);
    if slope.abs() < 1.0 / offsets.len() as f64 || scaled.abs() > 1e13 {
        return 0;
    }
    scaled.round() as i64
}

/// Returns the greatest common divisor of `offsets`, which are the differences between `values` and
/// `first`. Returns 1 if computing any of these differences overflowed.
pub(super) fn divisor(first: i64, values: &[i64], offsets: &[i64]) -> i64 {
    let mut divisor = 0u64;
    for offset in offsets {
        let offset = offset.unsigned_abs();
        if divisor == 0 || offset % divisor != 0 {
            divisor = gcd(offset, divisor);
            if divisor == 1 {
                return 1;
            }
        }
    }
    let wrapped = values.iter().any(|v| v.checked_sub(first).is_none());
    match i64::try_from(divisor) {
        Ok(divisor) if divisor > 1 && !wrapped => divisor,
        _ => 1,
    }
}

fn gcd(mut a: u64, mut b: u64) -> u64 {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}
