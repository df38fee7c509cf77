//! Formats long expressions over several indented lines, for the `/format_query` endpoint.
//!
//! An expression of up to 100 bytes stays on one line.

use std::fmt::{self, Display, Formatter};

use super::{Suffix, is_infinite_base, sign, write_aggregate_head, write_operator};
use crate::ast::{Aggregate, Binary, Expr, ExprKind};

/// Maximum length of an expression that is printed on one line, in bytes.
const MAX_LINE: usize = 100;

/// Formats an expression, breaking it into several lines if it is long.
pub fn pretty(expr: &Expr) -> String {
    let mut out = String::new();
    push_expr(&mut out, expr, 0);
    out
}

struct Head<'a>(&'a Aggregate);

impl Display for Head<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_aggregate_head(f, self.0)
    }
}

struct Operator<'a>(&'a Binary);

impl Display for Operator<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_operator(f, self.0)
    }
}

/// Appends an expression at an indentation level, and returns whether the expression is long.
///
/// The expression is first written on several lines, and is rewritten if it turns out to be short.
/// Measuring it first would print each operand once per ancestor, which takes quadratic time.
fn push_expr(out: &mut String, expr: &Expr, level: usize) -> bool {
    let (start, indent) = (out.len(), "  ".repeat(level));
    let mut is_long = false;
    match &expr.kind {
        ExprKind::Unary(op, inner) => {
            out.extend([&indent, sign(*op)]);
            let operand = out.len();
            is_long = push_expr(out, inner, level);
            out.drain(operand..out.len() - out[operand..].trim_start().len());
            return is_long || expr.to_string().len() > MAX_LINE;
        }
        ExprKind::Subquery(s) => {
            is_long = push_expr(out, &s.expr, level);
            out.push_str(&Suffix(s).to_string());
        }
        ExprKind::Aggregate(a) => {
            is_long = push_arguments(out, Head(a), a.param.iter().chain([&a.expr]), level);
        }
        ExprKind::Call(call) => is_long = push_arguments(out, call.func.name, &call.args, level),
        ExprKind::Paren(inner) => is_long = push_arguments(out, "", [&**inner], level),
        ExprKind::Binary(b) => {
            match is_infinite_base(b) {
                true => out.extend([&indent, "  (+Inf)"]),
                false => is_long = push_expr(out, &b.lhs, level + 1),
            }
            out.push_str(&format!("\n{indent}{}\n", Operator(b)));
            is_long |= push_expr(out, &b.rhs, level + 1);
        }
        ExprKind::Number { .. }
        | ExprKind::String(_)
        | ExprKind::Selector(_)
        | ExprKind::Range(_) => {
            out.push_str(&format!("{indent}{expr}"));
            return out.len() - start - indent.len() > MAX_LINE;
        }
    }
    let line = (!is_long).then(|| expr.to_string()).filter(|line| line.len() <= MAX_LINE);
    let Some(line) = line else { return true };
    out.truncate(start);
    // As in Prometheus, a short subquery is not indented.
    if !matches!(expr.kind, ExprKind::Subquery(_)) {
        out.push_str(&indent);
    }
    out.push_str(&line);
    false
}

/// Appends `head(arguments)` with one argument per line, and returns whether an argument is long.
fn push_arguments<'a>(
    out: &mut String,
    head: impl Display,
    arguments: impl IntoIterator<Item = &'a Expr>,
    level: usize,
) -> bool {
    let (indent, mut is_long) = ("  ".repeat(level), false);
    out.push_str(&format!("{indent}{head}(\n"));
    for (i, argument) in arguments.into_iter().enumerate() {
        out.push_str(if i == 0 { "" } else { ",\n" });
        is_long |= push_expr(out, argument, level + 1);
    }
    out.extend(["\n", &indent, ")"]);
    is_long
}
