//! Bucket bounds of native histograms.

use varve_model::CUSTOM_BUCKETS_SCHEMA;

use super::{FloatHistogram, table};
use crate::eval::exponential::log2;

/// Returns the magnitude of the outer bound of an exponential bucket: 2^(index · 2^−schema).
///
/// If the bound is exactly 2^1024, which overflows an `f64`, returns `f64::MAX` instead. Larger
/// bounds are infinite.
pub(crate) fn exponential(index: i32, schema: i32) -> f64 {
    if schema < 0 {
        let exponent = i64::from(index) << -schema;
        return if exponent == 1024 { f64::MAX } else { power(exponent) };
    }
    let whole = i64::from(index >> schema);
    let sub_index = index & ((1 << schema) - 1);
    if sub_index == 0 && whole == 1024 {
        return f64::MAX;
    }
    // Apply the power of two as two factors, so that neither overflows or underflows.
    let fraction = 2.0 * table::fraction(sub_index.unsigned_abs(), schema.unsigned_abs());
    let half = whole / 2;
    fraction * power(half) * power(whole - half)
}

fn power(exponent: i64) -> f64 {
    (exponent.clamp(-5000, 5000) as f64).exp2()
}

/// Returns the upper bound of the bucket at `index`. For custom buckets, `index` is an index into
/// the bounds in `custom`, and the index −1 yields −Inf.
pub(crate) fn upper(index: i32, schema: i32, custom: &[f64]) -> f64 {
    if schema != CUSTOM_BUCKETS_SCHEMA {
        return exponential(index, schema);
    }
    match usize::try_from(index) {
        Err(_) => f64::NEG_INFINITY,
        Ok(i) => custom.get(i).copied().unwrap_or(f64::INFINITY),
    }
}

/// A bucket with its bounds and count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucket {
    pub(crate) lower: f64,
    pub(crate) upper: f64,
    pub(crate) count: f64,
    pub(crate) lower_inclusive: bool,
    pub(crate) upper_inclusive: bool,
}

impl Bucket {
    /// Returns the fraction of the bucket below `v`, interpolated on a linear or logarithmic scale.
    pub(crate) fn below(&self, v: f64, linear: bool) -> f64 {
        if linear {
            return (v - self.lower) / (self.upper - self.lower);
        }
        let lower = log2(self.lower.abs());
        let upper = log2(self.upper.abs());
        let v_log = log2(v.abs());
        match v > 0.0 {
            true => (v_log - lower) / (upper - lower),
            false => 1.0 - (v_log - upper) / (lower - upper),
        }
    }
}

/// Returns the positive or negative bucket at `index`.
pub(crate) fn bucket(h: &FloatHistogram, positive: bool, index: i32, count: f64) -> Bucket {
    let far = upper(index, h.schema, &h.bounds);
    let near = upper(index - 1, h.schema, &h.bounds);
    let (lower, upper) = if positive { (near, far) } else { (-far, -near) };
    let (lower_inclusive, upper_inclusive) = match h.is_custom() {
        true => (index == 0, true),
        false => (lower < 0.0, upper > 0.0),
    };
    Bucket { lower, upper, count, lower_inclusive, upper_inclusive }
}

/// Returns the zero bucket.
pub(crate) fn zero_bucket(h: &FloatHistogram) -> Bucket {
    Bucket {
        lower: -h.zero_threshold,
        upper: h.zero_threshold,
        count: h.zero.sum,
        lower_inclusive: true,
        upper_inclusive: true,
    }
}

/// Returns all buckets in ascending order, without clipping the buckets that overlap the zero
/// bucket.
fn ascending(h: &FloatHistogram) -> Vec<Bucket> {
    let mut all = Vec::with_capacity(h.negative.len() + h.positive.len() + 1);
    all.extend(h.negative.iter().rev().map(|(i, s)| bucket(h, false, *i, s.sum)));
    if h.zero.sum > 0.0 {
        all.push(zero_bucket(h));
    }
    all.extend(h.positive.iter().map(|(i, s)| bucket(h, true, *i, s.sum)));
    all
}

/// Returns all buckets in ascending order, clipped so that none overlaps the zero bucket.
pub(crate) fn ascending_clipped(h: &FloatHistogram) -> Vec<Bucket> {
    let mut all = ascending(h);
    for b in &mut all {
        if b.upper < 0.0 && b.upper > -h.zero_threshold {
            b.upper = -h.zero_threshold;
        } else if b.lower > 0.0 && b.lower < h.zero_threshold {
            b.lower = h.zero_threshold;
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exponential_bounds_are_powers_of_the_base() {
        assert_eq!(exponential(0, 0), 1.0);
        assert_eq!(exponential(3, 0), 8.0);
        assert_eq!(exponential(-3, 0), 0.125);
        assert_eq!(
            exponential(1, 1).to_bits(),
            "1.414213562373095".parse::<f64>().unwrap().to_bits()
        );
        assert_eq!(exponential(2, -2), 256.0);
        assert_eq!(exponential(1024, 0), f64::MAX);
        assert_eq!(exponential(1025, 0), f64::INFINITY);
        assert_eq!(exponential(64, -4), f64::MAX);
        assert_eq!(exponential(-1074, 0), 5e-324);
    }
}
