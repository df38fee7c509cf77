//! Parsing of duration expressions, which appear in brackets and after `offset`.
//!
//! After `offset`, the duration normally ends after one literal, `step()`, `range()`, `min_of()` or
//! `max_of()`. For example, `foo offset 5m + bar` is parsed as `(foo offset 5m) + bar`.

use super::parser::{ParseResult, Parser, join};
use super::token::{Kind, Token};
use crate::ast::{BinaryOp, DurationExpr, DurationKind, UnaryOp};

/// The longest duration that fits in Go's 64-bit nanoseconds, in seconds.
const MAX_SECONDS: f64 = 9_223_372_036.854_776;

/// Maximum number of operators in one duration. Durations are traversed recursively, so they add to
/// the stack depth of the enclosing expression.
const MAX_OPERATORS: u32 = 128;

/// Minimum precedence of the operators in the operand of a unary `+` or `-`. These unary operators
/// have the same precedence as `*`.
const SIGN_OPERAND: u8 = 3;

impl Parser<'_> {
    /// Parses a duration and rejects literals that are not greater than zero.
    pub(super) fn positive_duration(&mut self) -> ParseResult<DurationExpr> {
        self.duration_operators = 0;
        let duration = self.duration(0)?;
        if matches!(duration.kind, DurationKind::Literal { seconds, .. } if seconds <= 0.0) {
            return self.fail_after_lookahead(duration.span, "duration must be greater than 0");
        }
        Ok(duration)
    }

    /// Parses the duration after `offset`. A NaN literal is rejected, because Go's conversion of
    /// NaN to an integer depends on the CPU.
    pub(super) fn offset_duration(&mut self) -> ParseResult<DurationExpr> {
        self.duration_operators = 0;
        let token = self.peek();
        let duration = self.offset_operand()?;
        match duration.kind {
            DurationKind::Literal { seconds, .. } if seconds.is_nan() => {
                self.fail(token.span, "duration out of range")
            }
            _ => Ok(duration),
        }
    }

    fn offset_operand(&mut self) -> ParseResult<DurationExpr> {
        let token = self.peek();
        let Some(first) = sign(token.kind) else {
            return match token.kind {
                // If the duration starts with `(`, subsequent operators are part of the duration.
                Kind::LeftParen => self.duration(0),
                _ => self.duration_atom(),
            };
        };
        self.next();
        if sign(self.peek().kind).is_some() {
            // If the duration starts with two signs, subsequent operators are part of the duration.
            let operand = self.nested(token.span, |p| p.duration(SIGN_OPERAND))?;
            let signed = self.signed(token, first, operand)?;
            return self.duration_operations(signed, 0);
        }
        let next = self.peek();
        if matches!(next.kind, Kind::Number | Kind::Duration) {
            // An out-of-range literal is reported at the position of its sign.
            self.next();
            let seconds = self.number_or_duration(next)?;
            let kind = DurationKind::Literal { seconds, unit: next.kind == Kind::Duration };
            return self.signed(token, first, DurationExpr { span: next.span, kind });
        }
        let operand = self.duration_atom()?;
        // Preserve a unary plus after `offset`, although it is dropped in other durations.
        let span = join(token.span, operand.span);
        Ok(DurationExpr { span, kind: DurationKind::Unary(first, Box::new(operand)) })
    }

    /// Parses a duration whose operators have at least the precedence `min_precedence`.
    fn duration(&mut self, min_precedence: u8) -> ParseResult<DurationExpr> {
        let token = self.peek();
        let left = match sign(token.kind) {
            Some(sign) => {
                self.next();
                let operand = self.nested(token.span, |p| p.duration(SIGN_OPERAND))?;
                self.signed(token, sign, operand)?
            }
            None => self.duration_atom()?,
        };
        self.duration_operations(left, min_precedence)
    }

    /// Parses the operators after `left` that have at least the precedence `min_precedence`.
    fn duration_operations(
        &mut self,
        mut left: DurationExpr,
        min_precedence: u8,
    ) -> ParseResult<DurationExpr> {
        loop {
            let token = self.peek();
            let Kind::Op(op) = token.kind else { return Ok(left) };
            let op_precedence = match op {
                BinaryOp::Add | BinaryOp::Sub => 1,
                BinaryOp::Mul | BinaryOp::Div | BinaryOp::Mod => 2,
                BinaryOp::Pow => 3,
                _ => return Ok(left),
            };
            if op_precedence < min_precedence {
                return Ok(left);
            }
            self.next();
            if self.duration_operators == MAX_OPERATORS {
                let message =
                    format!("duration expression exceeds the limit of {MAX_OPERATORS} operators");
                return self.fail(token.span, message);
            }
            self.duration_operators += 1;
            let right_min_precedence =
                if op == BinaryOp::Pow { op_precedence } else { op_precedence + 1 };
            let right = self.nested(token.span, |p| p.duration(right_min_precedence))?;
            let zero =
                matches!(right.kind, DurationKind::Literal { seconds, .. } if seconds == 0.0);
            match op {
                BinaryOp::Div if zero => {
                    return self.fail_after_lookahead(token.span, "division by zero");
                }
                BinaryOp::Mod if zero => {
                    return self.fail_after_lookahead(token.span, "modulo by zero");
                }
                _ => {}
            }
            let span = join(left.span, right.span);
            let kind = DurationKind::Binary(op, Box::new(left), Box::new(right));
            left = DurationExpr { span, kind };
        }
    }

    /// Parses a literal, a function call or a parenthesized duration.
    fn duration_atom(&mut self) -> ParseResult<DurationExpr> {
        let token = self.next();
        match token.kind {
            Kind::Number | Kind::Duration => {
                let seconds = self.number_or_duration(token)?;
                let unit = token.kind == Kind::Duration;
                let kind = DurationKind::Literal { seconds, unit };
                self.in_range(token, DurationExpr { span: token.span, kind })
            }
            Kind::Step | Kind::Range => {
                self.expect(Kind::LeftParen)?;
                let close = self.expect(Kind::RightParen)?;
                let kind = match token.kind {
                    Kind::Step => DurationKind::Step,
                    _ => DurationKind::Range,
                };
                Ok(DurationExpr { span: join(token.span, close.span), kind })
            }
            Kind::MinOf | Kind::MaxOf => {
                self.expect(Kind::LeftParen)?;
                let a = Box::new(self.nested(token.span, |p| p.duration(0))?);
                self.expect(Kind::Comma)?;
                let b = Box::new(self.nested(token.span, |p| p.duration(0))?);
                let close = self.expect(Kind::RightParen)?;
                let kind = match token.kind {
                    Kind::MinOf => DurationKind::Min(a, b),
                    _ => DurationKind::Max(a, b),
                };
                Ok(DurationExpr { span: join(token.span, close.span), kind })
            }
            Kind::LeftParen => {
                let inner = self.nested(token.span, |p| p.duration(0))?;
                let close = self.expect(Kind::RightParen)?;
                // Collapse nested parentheses into one pair.
                let kind = match inner.kind {
                    paren @ DurationKind::Paren(_) => paren,
                    _ => DurationKind::Paren(Box::new(inner)),
                };
                Ok(DurationExpr { span: join(token.span, close.span), kind })
            }
            _ => self.unexpected(token),
        }
    }

    /// Applies a unary `+` or `-` to a duration. The sign is folded into a literal operand. A `+`
    /// before any other operand is dropped.
    fn signed(
        &self,
        token: Token,
        sign: UnaryOp,
        mut operand: DurationExpr,
    ) -> ParseResult<DurationExpr> {
        let span = join(token.span, operand.span);
        if let DurationKind::Literal { seconds, .. } = &mut operand.kind {
            if sign == UnaryOp::Minus {
                *seconds = -*seconds;
            }
            operand.span = span;
            return self.in_range(token, operand);
        }
        Ok(match sign {
            UnaryOp::Plus => operand,
            UnaryOp::Minus => {
                DurationExpr { span, kind: DurationKind::Unary(sign, Box::new(operand)) }
            }
        })
    }

    fn in_range(&self, at: Token, literal: DurationExpr) -> ParseResult<DurationExpr> {
        match literal.kind {
            DurationKind::Literal { seconds, .. } if seconds.abs() > MAX_SECONDS => {
                self.fail(at.span, "duration out of range")
            }
            _ => Ok(literal),
        }
    }
}

fn sign(kind: Kind) -> Option<UnaryOp> {
    match kind {
        Kind::Op(BinaryOp::Add) => Some(UnaryOp::Plus),
        Kind::Op(BinaryOp::Sub) => Some(UnaryOp::Minus),
        _ => None,
    }
}
