//! Binary operators on native histograms.

use std::sync::Arc;

use varve_model::{Histogram, ResetHint};

use super::{FloatHistogram, IncompatibleSchemas};
use crate::annotations::HistogramOperation;
use crate::ast::BinaryOp;
use crate::eval::binary::Note;

/// Multiplies or divides a histogram by a float and removes empty buckets.
pub(crate) fn scaled_compact(h: &Histogram, op: BinaryOp, by: f64) -> Arc<Histogram> {
    let mut float = FloatHistogram::of(h);
    match op {
        BinaryOp::Div => float.divide(by),
        _ => float.multiply(by),
    }
    Arc::new(float.compact().to_model())
}

/// Applies a trim operator: `</` keeps the observations below `at`, and `>/` keeps those above.
/// `upper` selects `</`.
pub(crate) fn trimmed(h: &Histogram, at: f64, upper: bool) -> Arc<Histogram> {
    let mut float = FloatHistogram::of(h);
    float.trim(at, upper);
    Arc::new(float.to_model())
}

/// Adds or subtracts two histograms. Returns the result, if any, and a note to report as an
/// annotation.
pub(crate) fn combined(
    op: BinaryOp,
    a: &Histogram,
    b: &Histogram,
) -> (Option<Arc<Histogram>>, Option<Note>) {
    let (mut float, other) = (FloatHistogram::of(a), FloatHistogram::of(b));
    let (operation, outcome) = match op {
        BinaryOp::Sub => (HistogramOperation::Subtraction, float.subtract(&other)),
        _ => (HistogramOperation::Addition, float.add(&other)),
    };
    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(IncompatibleSchemas) => return (None, Some(Note::Layout)),
    };
    if op == BinaryOp::Sub {
        float.hint = ResetHint::Gauge;
    }
    if outcome.collision {
        return (None, Some(Note::Collision(operation)));
    }
    let note = outcome.reconciled.then_some(Note::Bounds(operation));
    (Some(Arc::new(float.compact().to_model())), note)
}
