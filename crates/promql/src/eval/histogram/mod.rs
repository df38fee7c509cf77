//! Native histogram support for the evaluator.
//!
//! Samples are stored as `varve_model::Histogram` and converted to `FloatHistogram` for arithmetic.
//! `FloatHistogram` has a Kahan compensation term for every count and for the sum, so it supports
//! both plain and compensated addition. The rules follow Prometheus
//! (model/histogram/float_histogram.go and promql/quantile.go).

pub(crate) mod aggregate;
mod arithmetic;
pub(crate) mod binary;
pub(crate) mod bounds;
mod float;
pub(crate) mod interpolate;
pub(crate) mod quantile;
pub(crate) mod range;
mod reset;
mod stats;
mod table;
mod text;
mod trim;
mod zero;

use std::sync::Arc;

use varve_model::{Counts, Histogram, ResetHint};

pub(crate) use self::arithmetic::{CombineFlags, IncompatibleSchemas};
pub(crate) use self::float::FloatHistogram;
pub(crate) use self::reset::detect_reset;
pub(crate) use self::stats::{stats, stripped};
pub(crate) use self::text::text;
use crate::ast::BinaryOp;

/// Returns whether two histograms are equal, ignoring the counter reset hint.
///
/// Empty buckets produced by an expression count as a difference. Stored histograms have no empty
/// buckets (see [`normalize_stored`]).
pub(crate) fn equal(a: &Histogram, b: &Histogram) -> bool {
    FloatHistogram::of(a).same(&FloatHistogram::of(b))
}

/// Normalizes a stored histogram for evaluation: converts counts to floats, removes empty buckets
/// and clears a `CounterReset` hint.
///
/// Empty buckets in storage carry no information. They exist because Prometheus gives all
/// histograms in a chunk the same set of buckets.
///
/// The stored hint refers to the previous stored sample, which the query may not use, so the engine
/// must detect resets itself. Prometheus' storage does not return this hint either.
pub(crate) fn normalize_stored(h: &Arc<Histogram>) -> Arc<Histogram> {
    let is_reset = h.reset_hint == ResetHint::CounterReset;
    let (float, empty) = match &h.counts {
        Counts::Float { positive, negative, .. } => {
            (true, positive.contains(&0.0) || negative.contains(&0.0))
        }
        Counts::Int { positive, negative, .. } => {
            (false, positive.contains(&0) || negative.contains(&0))
        }
    };
    if float && !empty && !is_reset {
        return Arc::clone(h);
    }
    let mut normalized = match empty {
        true => FloatHistogram::of(h).compact().to_model(),
        false => h.to_float(),
    };
    if is_reset {
        normalized.reset_hint = ResetHint::Unknown;
    }
    Arc::new(normalized)
}

/// Multiplies or divides a histogram by a float.
pub(crate) fn scaled(h: &Histogram, op: BinaryOp, by: f64) -> Arc<Histogram> {
    let mut float = FloatHistogram::of(h);
    match op {
        BinaryOp::Div => float.divide(by),
        _ => float.multiply(by),
    }
    Arc::new(float.to_model())
}
