//! Detection of step-invariant subexpressions, which have the same value at every step.
//!
//! Follows `preprocessExprHelper` in Prometheus' promql/engine.go. As in Prometheus, an aggregation
//! is step-invariant if its input is, regardless of its parameter.

use super::info::reference;
use super::time::QueryTimes;
use crate::ast::{Call, Expr, ExprKind, VectorSelector};

/// Functions whose result depends on the evaluation time.
const TIME_DEPENDENT_FUNCTIONS: &[&str] = &[
    "day_of_month",
    "day_of_week",
    "day_of_year",
    "days_in_month",
    "hour",
    "minute",
    "month",
    "predict_linear",
    "time",
    "timestamp",
    "year",
];

/// Returns whether an expression has the same value at every step.
pub(super) fn is_invariant(expr: &Expr, times: &QueryTimes) -> bool {
    match &expr.kind {
        ExprKind::Number { .. } | ExprKind::String(_) => true,
        ExprKind::Selector(s) => pinned(s),
        ExprKind::Range(r) => pinned(&r.selector),
        ExprKind::Subquery(s) => s.shift.at.is_some(),
        ExprKind::Call(c) => call(c, times),
        ExprKind::Aggregate(a) => is_invariant(&a.expr, times),
        ExprKind::Binary(b) => is_invariant(&b.lhs, times) && is_invariant(&b.rhs, times),
        ExprKind::Unary(_, e) | ExprKind::Paren(e) => is_invariant(e, times),
    }
}

/// Returns whether an expression is step-invariant and benefits from being evaluated once. Returns
/// false for literals and range vectors.
pub(super) fn should_evaluate_once(expr: &Expr, times: &QueryTimes) -> bool {
    match &expr.kind {
        ExprKind::Number { .. }
        | ExprKind::String(_)
        | ExprKind::Range(_)
        | ExprKind::Subquery(_) => false,
        ExprKind::Paren(e) | ExprKind::Unary(_, e) => should_evaluate_once(e, times),
        ExprKind::Selector(_)
        | ExprKind::Call(_)
        | ExprKind::Aggregate(_)
        | ExprKind::Binary(_) => is_invariant(expr, times),
    }
}

fn pinned(s: &VectorSelector) -> bool {
    s.shift.at.is_some()
}

fn call(c: &Call, times: &QueryTimes) -> bool {
    match c.func.name {
        // The planner folds these functions into constants.
        "start" | "end" | "range" | "step" => true,
        "timestamp" => matches!(&unwrapped(&c.args[0]).kind, ExprKind::Selector(s) if pinned(s)),
        "info" => {
            let arg = c.args.first();
            arg.is_some_and(|a| is_invariant(a, times) && reference(a, times).is_some())
        }
        name => {
            !TIME_DEPENDENT_FUNCTIONS.contains(&name)
                && c.args.iter().all(|a| is_invariant(a, times))
        }
    }
}

/// Returns the expression without its enclosing parentheses.
pub(super) fn unwrapped(mut expr: &Expr) -> &Expr {
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}
