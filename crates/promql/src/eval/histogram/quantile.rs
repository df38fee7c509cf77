//! Quantiles, fractions and variances of native histograms.
//!
//! Follows promql/quantile.go in Prometheus. Observations are assumed to be distributed
//! logarithmically within exponential buckets, and linearly within custom buckets and the zero
//! bucket.

use varve_model::Histogram;

use super::FloatHistogram;
use super::bounds::{Bucket, ascending_clipped};
use crate::annotations::Annotation;
use crate::ast::Span;
use crate::eval::context::Context;
use crate::eval::exponential::{exp2, log2};
use crate::eval::kahan::Sum;
use crate::number::NAN;

/// Estimates the variance, assuming that all observations are at the midpoint of their bucket.
pub(crate) fn variance(h: &Histogram) -> f64 {
    let custom = h.uses_custom_buckets();
    let mean = h.sum / h.count();
    let mut variance = Sum::default();
    for b in ascending_clipped(&FloatHistogram::of(h)).iter().filter(|b| b.count != 0.0) {
        let value = if custom {
            (b.upper + b.lower) / 2.0
        } else if b.lower <= 0.0 && b.upper >= 0.0 {
            0.0
        } else {
            let middle = (b.upper * b.lower).sqrt();
            if b.upper < 0.0 { -middle } else { middle }
        };
        let delta = value - mean;
        variance.add(b.count * delta * delta);
    }
    variance.value() / h.count()
}

/// Restricts the zero bucket to one side of zero if all other buckets are on that side.
fn one_sided(h: &FloatHistogram, b: &mut Bucket) {
    match (h.negative.is_empty(), h.positive.is_empty()) {
        (true, false) => b.lower = 0.0,
        (false, true) => b.upper = 0.0,
        _ => {}
    }
}

/// Estimates a quantile, and adds an annotation if NaN observations affect the result.
pub(crate) fn quantile(ctx: &Context<'_>, q: f64, h: &Histogram, name: &str, span: Span) -> f64 {
    if q < 0.0 {
        return f64::NEG_INFINITY;
    }
    if q > 1.0 {
        return f64::INFINITY;
    }
    let total = h.count();
    if total == 0.0 || q.is_nan() {
        return NAN;
    }
    let custom = h.uses_custom_buckets();
    let float = FloatHistogram::of(h);
    let mut buckets = ascending_clipped(&float);
    // NaN observations are part of the total count but belong to no bucket. If there are any, the
    // rank must be counted from the lowest bucket.
    let from_below = h.sum.is_nan() || q < 0.5;
    let mut rank = if from_below { q * total } else { (1.0 - q) * total };
    if !from_below {
        buckets.reverse();
    }
    let nothing = Bucket {
        lower: 0.0,
        upper: 0.0,
        count: 0.0,
        lower_inclusive: false,
        upper_inclusive: false,
    };
    let (mut bucket, mut count, mut seen) = (nothing, 0.0, 0);
    for b in &buckets {
        seen += 1;
        bucket = *b;
        if b.count == 0.0 {
            continue;
        }
        count += b.count;
        if count >= rank {
            break;
        }
    }
    if !custom && bucket.lower < 0.0 && bucket.upper > 0.0 {
        one_sided(&float, &mut bucket);
    } else if custom {
        if bucket.lower == f64::NEG_INFINITY {
            if bucket.upper <= 0.0 {
                return bucket.upper;
            }
            bucket.lower = 0.0;
        } else if bucket.upper == f64::INFINITY {
            return bucket.lower;
        }
    }
    if count > total {
        count = total;
    }
    if count < rank {
        if h.sum.is_nan() {
            ctx.annotate(Annotation::quantile_nan_result(name, span));
            return NAN;
        }
        return bucket.upper;
    }
    rank = if from_below { rank - (count - bucket.count) } else { count - rank };
    if h.sum.is_nan() {
        let rest = buckets[seen..].iter().map(|b| b.count);
        if rest.fold(count, |sum, more| sum + more) < total {
            ctx.annotate(Annotation::quantile_nan_skew(name, span));
        }
    }
    let fraction = rank / bucket.count;
    if custom || bucket.lower <= 0.0 && bucket.upper >= 0.0 {
        return bucket.lower + (bucket.upper - bucket.lower) * fraction;
    }
    let (lower, upper) = (log2(bucket.lower.abs()), log2(bucket.upper.abs()));
    match bucket.lower > 0.0 {
        true => exp2(lower + (upper - lower) * fraction),
        false => -exp2(upper + (lower - upper) * (1.0 - fraction)),
    }
}

/// Estimates the fraction of observations between `lower` and `upper`.
pub(crate) fn fraction(
    ctx: &Context<'_>,
    lower: f64,
    upper: f64,
    h: &Histogram,
    name: &str,
    span: Span,
) -> f64 {
    let total = h.count();
    if total == 0.0 || lower.is_nan() || upper.is_nan() {
        return NAN;
    }
    if lower >= upper {
        return 0.0;
    }
    let custom = h.uses_custom_buckets();
    let float = FloatHistogram::of(h);
    let buckets = ascending_clipped(&float);
    let (mut count, mut rank) = (0.0, 0.0);
    let (mut lower_rank, mut upper_rank) = (None, None);
    let mut seen = 0;
    for b in &buckets {
        seen += 1;
        let mut b = *b;
        count += b.count;
        let zero = !custom && b.lower <= 0.0 && b.upper >= 0.0;
        if zero {
            one_sided(&float, &mut b);
        } else if custom && b.lower == f64::NEG_INFINITY && b.upper > 0.0 {
            b.lower = 0.0;
        }
        let linear = custom || zero;
        let within = |v: f64| match linear && b.lower == f64::NEG_INFINITY {
            true => b.count,
            false => rank + b.count * b.below(v, linear),
        };
        for (bound, bound_rank) in [(lower, &mut lower_rank), (upper, &mut upper_rank)] {
            if bound_rank.is_none() && b.lower >= bound {
                *bound_rank = Some(rank);
            } else if bound_rank.is_none() && b.upper > bound {
                *bound_rank = Some(within(bound));
            }
        }
        if lower_rank.is_some() && upper_rank.is_some() {
            break;
        }
        rank += b.count;
    }
    if h.sum.is_nan() {
        count += buckets[seen..].iter().map(|b| b.count).sum::<f64>();
        if count < total {
            ctx.annotate(Annotation::fraction_nan(name, span));
        }
    } else {
        count = total;
    }
    let of = |rank: Option<f64>| rank.map_or(count, |r| if r > count { count } else { r });
    (of(upper_rank) - of(lower_rank)) / total
}
