//! Resolves the durations and `@` times in a query to milliseconds.
//!
//! The arithmetic and the errors follow promql/durations.go in Prometheus.

use serde::{Deserialize, Serialize};

use super::Lookup;
use crate::ast::{At, BinaryOp, DurationExpr, DurationKind, Shift, Span, UnaryOp};
use crate::engine::Query;
use varve_model::Error;

/// The start, end and step of a query, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct QueryTimes {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) step: i64,
}

impl QueryTimes {
    pub(super) fn new(query: &Query) -> Self {
        Self { start: query.start_ms, end: query.end_ms, step: query.step_ms }
    }

    /// Returns the value of `step()`, which is 0 in an instant query.
    pub(super) fn step_seconds(&self) -> f64 {
        self.step as f64 / 1000.0
    }

    /// Returns the value of `range()`.
    pub(super) fn range_seconds(&self) -> f64 {
        (self.end.saturating_sub(self.start)) as f64 / 1000.0
    }

    /// Resolves the `offset` and `@` modifiers to milliseconds.
    pub(super) fn lookup(&self, shift: &Shift) -> Result<Lookup, Error> {
        let Shift { offset, at } = shift;
        let at = at.map(|at| match at {
            At::Time(t) => t,
            At::Start => self.start,
            At::End => self.end,
        });
        let offset = match offset {
            Some(d) => self.duration(d, true)?,
            None => 0,
        };
        Ok(Lookup { at, offset })
    }

    /// Evaluates a duration expression to milliseconds. A computed duration must be positive unless
    /// `allow_negative` is set, as it is for offsets.
    pub(super) fn duration(&self, expr: &DurationExpr, allow_negative: bool) -> Result<i64, Error> {
        let fail = |reason: &str| {
            let position = position(expr);
            let message = format!("{}:{}: {reason}", position.start, position.end);
            Err(Error::invalid(message))
        };
        if let Some(ms) = expr.literal_ms() {
            return Ok(ms);
        }
        let seconds = self.seconds(expr)?;
        if !seconds.is_finite() {
            return fail("duration is NaN or infinite");
        }
        if seconds <= 0.0 && !allow_negative {
            return fail("duration must be greater than 0");
        }
        let limit = 9_223_372_036_854_775_808.0 / 1e9;
        if seconds > limit || seconds < -limit {
            return fail("duration is out of range");
        }
        Ok((seconds * 1000.0) as i64)
    }

    fn seconds(&self, expr: &DurationExpr) -> Result<f64, Error> {
        let fail = |reason: &str| {
            let position = position(expr);
            let message = format!("{}:{}: {reason}", position.start, position.end);
            Err(Error::invalid(message))
        };
        Ok(match &expr.kind {
            DurationKind::Literal { seconds, unit: _ } => *seconds,
            DurationKind::Step => self.step_seconds(),
            DurationKind::Range => self.range_seconds(),
            DurationKind::Min(a, b) => {
                crate::eval::number::min_of(self.seconds(a)?, self.seconds(b)?)
            }
            DurationKind::Max(a, b) => {
                crate::eval::number::max_of(self.seconds(a)?, self.seconds(b)?)
            }
            DurationKind::Unary(UnaryOp::Plus, a) => self.seconds(a)?,
            DurationKind::Unary(UnaryOp::Minus, a) => -self.seconds(a)?,
            DurationKind::Paren(a) => self.seconds(a)?,
            DurationKind::Binary(op, a, b) => {
                let (a, b) = (self.seconds(a)?, self.seconds(b)?);
                match op {
                    BinaryOp::Add => a + b,
                    BinaryOp::Sub => a - b,
                    BinaryOp::Mul => a * b,
                    BinaryOp::Div if b == 0.0 => return fail("division by zero"),
                    BinaryOp::Div => a / b,
                    BinaryOp::Mod if b == 0.0 => return fail("modulo by zero"),
                    BinaryOp::Mod => a % b,
                    BinaryOp::Pow => crate::eval::power::pow(a, b),
                    BinaryOp::Atan2
                    | BinaryOp::BitAnd
                    | BinaryOp::BitOr
                    | BinaryOp::BitXor
                    | BinaryOp::Eq
                    | BinaryOp::Ne
                    | BinaryOp::Lt
                    | BinaryOp::Le
                    | BinaryOp::Gt
                    | BinaryOp::Ge
                    | BinaryOp::And
                    | BinaryOp::Or
                    | BinaryOp::Unless
                    | BinaryOp::TrimUpper
                    | BinaryOp::TrimLower => {
                        let op = op.as_str();
                        return fail(&format!("unexpected duration expression operator {op:?}"));
                    }
                }
            }
        })
    }
}

/// Returns the position that Prometheus reports for a duration.
///
/// Parentheses are excluded, except for the opening parenthesis of a literal. A binary operation
/// extends from its first operand to its second.
fn position(expr: &DurationExpr) -> Span {
    match &expr.kind {
        DurationKind::Literal { .. }
        | DurationKind::Step
        | DurationKind::Range
        | DurationKind::Min(..)
        | DurationKind::Max(..) => expr.span,
        DurationKind::Paren(inner) => match inner.kind {
            DurationKind::Literal { .. } => Span { end: inner.span.end, ..expr.span },
            _ => position(inner),
        },
        DurationKind::Unary(op, operand) => match (op, &operand.kind) {
            (UnaryOp::Plus, DurationKind::Paren(inner)) => position(inner),
            _ => Span { end: position(operand).end, ..expr.span },
        },
        DurationKind::Binary(_, a, b) => Span { start: position(a).start, end: position(b).end },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ast::ExprKind;
    use crate::parse::{Options, parse_expr};

    #[test]
    fn duration_error_positions_match_prometheus() {
        let times = QueryTimes { start: 0, end: 60_000, step: 15_000 };
        for (text, position) in [
            ("foo offset (NaN)", "11:15"),
            ("foo offset -(NaN)", "11:16"),
            ("foo offset +(NaN)", "13:16"),
            ("foo offset +min_of(NaN,NaN)", "11:27"),
            ("foo offset (5m) - NaN", "11:21"),
            ("foo offset (5m) * -NaN", "11:22"),
            ("foo offset min_of(NaN,NaN)", "11:26"),
            ("fuzz_small offset (max_of(step(), 45)) ^ 1000", "19:45"),
        ] {
            let expr = parse_expr(text, &Options::all()).expect(text);
            let ExprKind::Selector(selector) = expr.kind else { panic!("{text}") };
            let error = times.lookup(&selector.shift).expect_err(text);
            assert_eq!(error.message, format!("{position}: duration is NaN or infinite"), "{text}");
        }
    }
}
