//! Linear interpolation between two histogram samples.

use varve_model::Histogram;

use super::reset::detect_reset_float;
use super::{FloatHistogram, IncompatibleSchemas};
use crate::annotations::{Annotation, HistogramOperation};
use crate::ast::Span;

/// Returns the histogram at time `t` between the samples `a` and `b`. If a counter was reset, it is
/// interpolated from zero.
pub(crate) fn interpolate(
    annotate: &dyn Fn(Annotation),
    span: Span,
    a: (i64, &Histogram),
    b: (i64, &Histogram),
    t: i64,
    counter: bool,
) -> Result<FloatHistogram, IncompatibleSchemas> {
    let (first, second) = (FloatHistogram::of(a.1), FloatHistogram::of(b.1));
    if t == a.0 {
        return Ok(first);
    }
    if t == b.0 {
        return Ok(second);
    }
    let fraction = (t - a.0) as f64 / (b.0 - a.0) as f64;
    let mut result = second;
    if counter && detect_reset_float(&result, &first) {
        result.multiply(fraction);
        return Ok(result);
    }
    if result.subtract(&first)?.reconciled {
        let operation = HistogramOperation::Subtraction;
        annotate(Annotation::mismatched_custom_buckets(operation, span));
    }
    result.multiply(fraction);
    if result.add(&first)?.reconciled {
        let operation = HistogramOperation::Addition;
        annotate(Annotation::mismatched_custom_buckets(operation, span));
    }
    Ok(result)
}
