//! Applies a binary operator to two samples.

use std::sync::Arc;

use varve_model::Histogram;

use crate::annotations::{Annotation, HistogramOperation};
use crate::ast::{BinaryOp, Span};
use crate::eval::histogram::{self, binary as histograms};
use crate::eval::number;
use crate::eval::row::{Cell, absent, is_absent, vectorized};

/// The value produced by an operator.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Float(f64),
    Histogram(Arc<Histogram>),
}

/// A problem found while applying an operator to two samples. It is reported as an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    /// The operator does not support the sample types of the left and right operand.
    Types(&'static str, &'static str),
    /// One histogram has exponential buckets and the other has custom buckets.
    Layout,
    /// The histograms have conflicting counter reset hints.
    Collision(HistogramOperation),
    /// The histograms have different custom buckets, which were merged to the bounds that both
    /// have.
    Bounds(HistogramOperation),
}

impl Note {
    /// Returns the annotation for the operator `op` at `span`.
    pub(super) fn annotation(self, op: BinaryOp, span: Span) -> Annotation {
        match self {
            Self::Types(l, r) => Annotation::incompatible_types(l, op.as_str(), r, span),
            Self::Layout => Annotation::incompatible_bucket_layout(op.as_str(), span),
            Self::Collision(operation) => Annotation::counter_reset_collision(operation, span),
            Self::Bounds(operation) => Annotation::mismatched_custom_buckets(operation, span),
        }
    }
}

/// The result of applying an operator to two samples.
#[derive(Clone, Debug)]
pub(super) struct OpResult {
    /// The resulting value, if any. For a comparison, this is the left operand.
    pub(super) outcome: Option<Outcome>,
    /// Whether the comparison is true. Always true for other operators that produce a value.
    pub(super) keep: bool,
    pub(super) note: Option<Note>,
}

impl OpResult {
    fn new(outcome: Outcome) -> Self {
        Self { outcome: Some(outcome), keep: true, note: None }
    }

    fn rejected(note: Note) -> Self {
        Self { outcome: None, keep: false, note: Some(note) }
    }
}

/// Applies an operator to two samples. `op` must not be a set operator.
pub(super) fn apply(op: BinaryOp, lhs: Cell<'_>, rhs: Cell<'_>) -> OpResult {
    let kind = |c: Cell<'_>| if matches!(c, Cell::Histogram(_)) { "histogram" } else { "float" };
    let reject = || OpResult::rejected(Note::Types(kind(lhs), kind(rhs)));
    let histogram = |h: Arc<Histogram>| OpResult::new(Outcome::Histogram(h));
    match (lhs, rhs) {
        (Cell::Float(a), Cell::Float(b)) => {
            if let Some(keep) = number::compare(op, a, b) {
                return OpResult { outcome: Some(Outcome::Float(a)), keep, note: None };
            }
            number::arithmetic(op, a, b).map_or_else(reject, |v| OpResult::new(Outcome::Float(v)))
        }
        (Cell::Float(a), Cell::Histogram(b)) => match op {
            BinaryOp::Mul => histogram(histograms::scaled_compact(b, op, a)),
            _ => reject(),
        },
        (Cell::Histogram(a), Cell::Float(b)) => match op {
            BinaryOp::Mul | BinaryOp::Div => histogram(histograms::scaled_compact(a, op, b)),
            BinaryOp::TrimUpper => histogram(histograms::trimmed(a, b, true)),
            BinaryOp::TrimLower => histogram(histograms::trimmed(a, b, false)),
            _ => reject(),
        },
        (Cell::Histogram(a), Cell::Histogram(b)) => match op {
            BinaryOp::Add | BinaryOp::Sub => match histograms::combined(op, a, b) {
                (Some(h), note) => OpResult { note, ..histogram(h) },
                (None, note) => OpResult { outcome: None, keep: false, note },
            },
            BinaryOp::Eq | BinaryOp::Ne => {
                let keep = histogram::equal(a, b) == (op == BinaryOp::Eq);
                OpResult { keep, ..histogram(Arc::clone(a)) }
            }
            _ => reject(),
        },
        (Cell::Absent, _) | (_, Cell::Absent) => {
            OpResult { outcome: None, keep: false, note: None }
        }
    }
}

/// Returns whether [`apply_floats`] supports the operator.
pub(super) fn is_plain(op: BinaryOp) -> bool {
    matches!(op, BinaryOp::Add | BinaryOp::Sub | BinaryOp::Mul | BinaryOp::Div)
}

/// Applies an operator to the floats of all steps. `cells` holds the left operands, or the right
/// operands if `swapped` is set, and receives the results.
pub(super) fn apply_floats(op: BinaryOp, swapped: bool, cells: &mut [f64], others: &[f64]) {
    #[inline(always)]
    fn run(op: BinaryOp, swapped: bool, cells: &mut [f64], others: &[f64]) {
        for (cell, other) in cells.iter_mut().zip(others) {
            let (a, b) = if swapped { (*other, *cell) } else { (*cell, *other) };
            let result = number::arithmetic(op, a, b).filter(|_| !is_absent(a) & !is_absent(b));
            *cell = result.unwrap_or_else(absent);
        }
    }
    // Each constant operator gets its own vectorized loop.
    vectorized(
        cells.len(),
        #[inline(always)]
        || match op {
            BinaryOp::Add => run(BinaryOp::Add, swapped, cells, others),
            BinaryOp::Sub => run(BinaryOp::Sub, swapped, cells, others),
            BinaryOp::Mul => run(BinaryOp::Mul, swapped, cells, others),
            _ => run(BinaryOp::Div, swapped, cells, others),
        },
    );
}
