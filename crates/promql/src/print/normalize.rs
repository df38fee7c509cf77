//! The normalized text of a query, which is the same for all ways of formatting the query.
//!
//! Printing a syntax tree already removes differences in whitespace, comments, quotes, the case of
//! keywords, the units of durations and the order of matchers. This module also removes redundant
//! parentheses, signs and matchers, sorts label lists, and moves the metric name out of the braces.

use std::mem;

use varve_model::{METRIC_NAME, MatchOp, Matcher};

use crate::ast::{BinaryOp, Expr, ExprKind, Shift, Span, UnaryOp, VectorSelector};
use crate::names::Names;
use crate::parse::precedence;

/// Returns the normalized text of an expression. One occurrence of each matcher in `without` is
/// removed from every selector.
pub fn normalize(expr: &Expr, without: &[Matcher]) -> String {
    let mut expr = expr.clone();
    rewrite(&mut expr, Position::Free, without);
    expr.to_string()
}

/// Returns the normalized text of a selector, like [`normalize`].
pub fn normalize_selector(matchers: &[Matcher], without: &[Matcher]) -> String {
    let mut selector = VectorSelector {
        name: String::new(),
        matchers: matchers.to_vec(),
        shift: Shift::default(),
        extended: None,
        allows_empty_matchers: true,
        names: Names::Ascii,
    };
    rewrite_selector(&mut selector, without);
    selector.to_string()
}

/// The position of an expression in its parent, which determines whether it needs parentheses.
#[derive(Clone, Copy)]
enum Position {
    /// The whole query, or an argument.
    Free,
    Left(BinaryOp),
    Right(BinaryOp),
    /// The operand of a minus sign.
    Negated,
    /// The expression of a subquery.
    Subquery,
}

impl Position {
    fn needs_parentheses(self, kind: &ExprKind) -> bool {
        match (self, kind) {
            (Self::Subquery, ExprKind::Binary(_) | ExprKind::Unary(..))
            | (Self::Left(BinaryOp::Pow), ExprKind::Binary(_) | ExprKind::Unary(..)) => true,
            (Self::Left(BinaryOp::Pow), ExprKind::Number { value, .. }) => value.is_sign_negative(),
            (Self::Left(op), ExprKind::Binary(inner)) => precedence(inner.op) < precedence(op),
            // `^` is right-associative, and binds more tightly than a sign.
            (Self::Right(_) | Self::Negated, ExprKind::Binary(inner))
                if inner.op == BinaryOp::Pow =>
            {
                false
            }
            (Self::Right(op), ExprKind::Binary(inner)) => precedence(inner.op) <= precedence(op),
            (Self::Negated, ExprKind::Binary(_)) => true,
            _ => false,
        }
    }
}

fn rewrite(expr: &mut Expr, position: Position, without: &[Matcher]) {
    while let ExprKind::Paren(inner) | ExprKind::Unary(UnaryOp::Plus, inner) = &mut expr.kind {
        expr.kind = take(inner);
    }
    match &mut expr.kind {
        ExprKind::Number { duration, .. } => *duration = false,
        ExprKind::String(_) => {}
        ExprKind::Selector(selector) => rewrite_selector(selector, without),
        ExprKind::Range(range) => rewrite_selector(&mut range.selector, without),
        ExprKind::Subquery(subquery) => rewrite(&mut subquery.expr, Position::Subquery, without),
        ExprKind::Call(call) => {
            call.args.iter_mut().for_each(|arg| rewrite(arg, Position::Free, without));
        }
        ExprKind::Aggregate(aggregate) => {
            aggregate.names = Names::Ascii;
            sort_labels(&mut aggregate.grouping);
            aggregate.param.iter_mut().for_each(|param| rewrite(param, Position::Free, without));
            rewrite(&mut aggregate.expr, Position::Free, without);
        }
        ExprKind::Binary(binary) => {
            if let Some(matching) = &mut binary.matching {
                matching.names = Names::Ascii;
                sort_labels(&mut matching.labels);
                sort_labels(&mut matching.include);
            }
            let op = binary.op;
            rewrite(&mut binary.lhs, Position::Left(op), without);
            rewrite(&mut binary.rhs, Position::Right(op), without);
        }
        ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => {
            rewrite(inner, Position::Negated, without);
        }
    }
    if position.needs_parentheses(&expr.kind) {
        expr.kind = ExprKind::Paren(Box::new(Expr { span: Span::default(), kind: take(expr) }));
    }
}

/// Moves the content out of an expression that is about to be replaced.
fn take(expr: &mut Expr) -> ExprKind {
    mem::replace(&mut expr.kind, ExprKind::String(Vec::new()))
}

fn sort_labels(labels: &mut Vec<String>) {
    labels.sort_unstable();
    labels.dedup();
}

fn rewrite_selector(selector: &mut VectorSelector, without: &[Matcher]) {
    let matchers = &mut selector.matchers;
    for added in without {
        if let Some(index) = matchers.iter().position(|matcher| matcher == added) {
            matchers.swap_remove(index);
        }
    }
    matchers.sort_by(|a, b| {
        (a.name(), a.op().as_str(), a.value()).cmp(&(b.name(), b.op().as_str(), b.value()))
    });
    matchers.dedup();
    let names: Vec<_> = matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME).collect();
    selector.name = match names[..] {
        [only]
            if only.op() == MatchOp::Equal
                && Names::Ascii.is_valid_unquoted_metric(only.value()) =>
        {
            only.value().to_owned()
        }
        _ => String::new(),
    };
    selector.names = Names::Ascii;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{Options, parse_expr};

    fn normalized(text: &str, without: &[Matcher]) -> String {
        normalize(&parse_expr(text, &Options::all()).expect(text), without)
    }

    #[test]
    fn formatting_does_not_change_the_normalized_text() {
        let expected = r#"sum by (a, b) (rate(job:x{i="1",j="2"}[5m])) / 2"#;
        for text in [
            expected,
            "SUM(rate(job:x{j='2', i=`1`,}[300s]))BY(b,a,a)/2.0 # comment",
            r#"((+sum by ("a", b) ((rate({"job:x", j="2", i="1", i="1"}[4m60s])))) / (0x2))"#,
            "sum by (a, b) (\n rate({__name__='job:x', i='1', j='2'}[300])\n) / 2",
        ] {
            assert_eq!(normalized(text, &[]), expected, "{text}");
        }
        assert_eq!(normalized("(a * b) + (c ^ (d ^ e))", &[]), "a * b + c ^ d ^ e");
        assert_eq!(normalized("a.b{c.d='e'}", &[]), r#"{"c.d"="e",__name__="a.b"}"#);
    }

    #[test]
    fn parentheses_that_change_the_meaning_are_kept() {
        for text in [
            "(a + b) * c",
            "a - (b - c)",
            "(a ^ b) ^ c",
            "a ^ (b * c)",
            "(-a) ^ b",
            "(-1) ^ a",
            "-(a * b)",
            "max_over_time((a + b)[5m:])",
        ] {
            assert_eq!(normalized(text, &[]), text);
        }
    }

    #[test]
    fn added_matchers_are_removed_once() {
        let added = [Matcher::equal("team", "a")];
        assert_eq!(normalized("x{team='a'} + y{team='a',team='a'}", &added), r#"x + y{team="a"}"#);
        let matchers = [Matcher::equal("team", "a"), Matcher::equal(METRIC_NAME, "up")];
        assert_eq!(normalize_selector(&matchers, &added), "up");
    }
}
