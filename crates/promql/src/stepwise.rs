//! Detection of stepwise expressions, whose value at a step does not depend on the start and end of
//! the query.
//!
//! A range query with a stepwise expression can be split into shorter ranges.

use crate::ast::{DurationExpr, Expr, ExprKind, Shift};

impl Expr {
    /// Returns whether the expression's value at each step is known to be independent of the start
    /// and end of the query.
    ///
    /// The expression must have no `@` modifier, no duration expression and no experimental
    /// feature, such as `start()`, `info` or `limitk`.
    pub fn is_stepwise(&self) -> bool {
        let is_literal = |duration: &DurationExpr| duration.literal_ms().is_some();
        let slides = |shift: &Shift| shift.at.is_none() && shift.offset.iter().all(is_literal);
        match &self.kind {
            ExprKind::Number { .. } | ExprKind::String(_) => true,
            ExprKind::Selector(selector) => slides(&selector.shift) && selector.extended.is_none(),
            ExprKind::Range(of) => {
                slides(&of.selector.shift)
                    && of.selector.extended.is_none()
                    && is_literal(&of.range)
            }
            ExprKind::Subquery(of) => {
                let mut durations = of.step.iter().chain([&of.range]);
                slides(&of.shift) && durations.all(is_literal) && of.expr.is_stepwise()
            }
            ExprKind::Call(call) => {
                !call.func.experimental && call.args.iter().all(Self::is_stepwise)
            }
            ExprKind::Aggregate(of) => {
                !of.op.is_experimental() && of.param.iter().chain([&of.expr]).all(Self::is_stepwise)
            }
            ExprKind::Binary(of) => of.lhs.is_stepwise() && of.rhs.is_stepwise(),
            ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => inner.is_stepwise(),
        }
    }
}
