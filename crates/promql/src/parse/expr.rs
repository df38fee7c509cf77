//! Parsing of expressions: operators, function calls, aggregations and literals.
//!
//! Operator precedence, from lowest to highest:
//!
//! 1. `or`
//! 2. `and`, `unless`
//! 3. comparison and trim operators
//! 4. `+`, `-`
//! 5. `*`, `/`, `%`, `atan2`, `bitand`, `bitor`, `bitxor` and signs
//! 6. `^` (right-associative)
//! 7. modifiers that follow an operand

use varve_model::compile_regex_within;

use super::number::{duration_ms, number};
use super::parser::{Context, Node, ParseResult, Parser, join};
use super::token::{Kind, Token};
use super::unquote::unquote;
use super::{quote, quote_bytes};
use crate::ast::{
    Aggregate, AggregateOp, Binary, BinaryOp, Call, Cardinality, Expr, ExprKind, Span, UnaryOp,
    VectorMatching,
};
use crate::functions;

const AGGREGATION: Context = Context::new("aggregation", "");
const GROUPING: Context = Context::new("grouping opts", "\"(\"");
const GROUPING_LABEL: Context = Context::new("grouping opts", "label");
const GROUPING_NEXT: Context = Context::new("grouping opts", "\",\" or \")\"");

/// Minimum precedence of the operators in the operand of a unary `+` or `-`. These unary operators
/// have the same precedence as `*`.
const SIGN_OPERAND: u8 = 6;

pub(crate) fn precedence(op: BinaryOp) -> u8 {
    match op {
        BinaryOp::Or => 1,
        BinaryOp::And | BinaryOp::Unless => 2,
        BinaryOp::Add | BinaryOp::Sub => 4,
        BinaryOp::Mul
        | BinaryOp::Div
        | BinaryOp::Mod
        | BinaryOp::Atan2
        | BinaryOp::BitAnd
        | BinaryOp::BitOr
        | BinaryOp::BitXor => 5,
        BinaryOp::Pow => 6,
        _ => 3,
    }
}

impl Parser<'_> {
    pub(super) fn expression(&mut self) -> ParseResult<Node> {
        self.operators(0)
    }

    /// Parses an expression whose operators have at least the precedence `min_precedence`.
    fn operators(&mut self, min_precedence: u8) -> ParseResult<Node> {
        let mut left = self.operand()?;
        loop {
            let token = self.peek();
            let Kind::Op(op) = token.kind else { return Ok(left) };
            let op_precedence = precedence(op);
            if op_precedence < min_precedence {
                return Ok(left);
            }
            self.next();
            let (return_bool, matching) = self.binary_modifiers()?;
            // Only ^ is right-associative.
            let right_min_precedence =
                if op == BinaryOp::Pow { op_precedence } else { op_precedence + 1 };
            let right = self.nested(token.span, |p| p.operators(right_min_precedence))?;
            let span = join(left.expr.span, right.expr.span);
            let fills = matching.fill_left.is_some() || matching.fill_right.is_some();
            if fills && !self.options.binop_fill {
                return self.fail(span, "binop fill modifiers are experimental and not enabled");
            }
            let height = left.height.max(right.height);
            let kind = ExprKind::Binary(Box::new(Binary {
                op,
                lhs: left.expr,
                rhs: right.expr,
                return_bool,
                matching: Some(matching),
            }));
            left = self.node(Expr { span, kind }, height)?;
        }
    }

    /// Parses a sign and its operand, or a primary expression and its modifiers.
    fn operand(&mut self) -> ParseResult<Node> {
        let token = self.peek();
        let sign = match token.kind {
            Kind::Op(BinaryOp::Add) => UnaryOp::Plus,
            Kind::Op(BinaryOp::Sub) => UnaryOp::Minus,
            _ => {
                let primary = self.primary()?;
                return self.modifiers(primary);
            }
        };
        self.next();
        let mut inner = self.nested(token.span, |p| p.operators(SIGN_OPERAND))?;
        let span = join(token.span, inner.expr.span);
        if let ExprKind::Number { value, .. } = &mut inner.expr.kind {
            // Fold the sign into a number literal.
            if sign == UnaryOp::Minus {
                *value = -*value;
            }
            inner.expr.span = span;
            return Ok(inner);
        }
        let height = inner.height;
        let kind = ExprKind::Unary(sign, Box::new(inner.expr));
        self.node(Expr { span, kind }, height)
    }

    fn primary(&mut self) -> ParseResult<Node> {
        let token = self.next();
        let leaf = |kind| Ok(Node { expr: Expr { span: token.span, kind }, height: 1 });
        match token.kind {
            Kind::Number | Kind::Duration => {
                let value = self.number_or_duration(token)?;
                leaf(ExprKind::Number { value, duration: token.kind == Kind::Duration })
            }
            Kind::String => leaf(ExprKind::String(self.unquoted(token)?)),
            Kind::LeftParen => {
                let inner = self.nested(token.span, Self::expression)?;
                let close = self.expect(Kind::RightParen)?;
                let span = join(token.span, close.span);
                let height = inner.height;
                self.node(Expr { span, kind: ExprKind::Paren(Box::new(inner.expr)) }, height)
            }
            Kind::LeftBrace => self.selector_of_braces(token, None),
            Kind::Aggregate(op)
                if matches!(self.peek().kind, Kind::LeftParen | Kind::By | Kind::Without) =>
            {
                self.within(AGGREGATION, |p| p.aggregation(token, op))
            }
            kind if (kind == Kind::Identifier || kind.is_preprocessor())
                && self.peek().kind == Kind::LeftParen =>
            {
                self.call(token)
            }
            kind if kind.is_metric_name() => match self.eat(Kind::LeftBrace) {
                Some(brace) => self.selector_of_braces(brace, Some(token)),
                None => Ok(self.selector_of_name(token)),
            },
            _ => self.unexpected(token),
        }
    }

    /// Returns the value of a number token, or of a duration token in seconds.
    pub(super) fn number_or_duration(&self, token: Token) -> ParseResult<f64> {
        let text = self.text(token);
        let result = match token.kind {
            Kind::Duration => duration_ms(text).map(|ms| ms as f64 / 1000.0),
            _ => number(text),
        };
        result.or_else(|message| self.fail(token.span, message))
    }

    pub(super) fn unquoted(&self, token: Token) -> ParseResult<Vec<u8>> {
        let text = self.text(token);
        unquote(text).map_or_else(
            || {
                let message = format!("error unquoting string {}: invalid syntax", quote(text));
                self.fail(token.span, message)
            },
            Ok,
        )
    }

    /// Unquotes a string token that is a label name or value, and must therefore be valid UTF-8.
    pub(super) fn unquoted_text(&self, token: Token) -> ParseResult<String> {
        String::from_utf8(self.unquoted(token)?).or_else(|e| {
            let shown = quote_bytes(e.as_bytes());
            self.fail(token.span, format!("label name or value {shown} is not valid UTF-8"))
        })
    }

    fn call(&mut self, name: Token) -> ParseResult<Node> {
        let (args, height, close) = self.arguments()?;
        let text = self.text(name);
        let Some(func) = functions::lookup(text) else {
            return self.fail(name.span, format!("unknown function with name {}", quote(text)));
        };
        if func.experimental && !self.options.experimental_functions {
            return self.fail(name.span, format!("function {} is not enabled", quote(text)));
        }
        let span = join(name.span, close);
        if let ("label_replace", Some(pattern)) = (func.name, args.get(4)) {
            self.charge_regex(pattern)?;
        }
        let kind = ExprKind::Call(Box::new(Call { func, func_span: name.span, args }));
        self.node(Expr { span, kind }, height)
    }

    /// Charges the memory of a regular expression that the planner will compile. The planner also
    /// reports an invalid pattern.
    fn charge_regex(&self, pattern: &Expr) -> ParseResult<()> {
        match &pattern.kind {
            ExprKind::Paren(inner) => self.charge_regex(inner),
            ExprKind::String(text) if !self.memory.is_unlimited() => {
                let _ = compile_regex_within(&String::from_utf8_lossy(text), &self.memory);
                self.memory.check().or_else(|error| self.fail(pattern.span, error.message))
            }
            _ => Ok(()),
        }
    }

    /// Parses `(a, b, …)`. Returns the arguments, their maximum tree height and the span of the
    /// closing parenthesis.
    fn arguments(&mut self) -> ParseResult<(Vec<Expr>, u32, Span)> {
        let open = self.expect(Kind::LeftParen)?;
        let mut args = Vec::new();
        let mut height = 0;
        if let Some(close) = self.eat(Kind::RightParen) {
            return Ok((args, height, close.span));
        }
        loop {
            let arg = self.nested(open.span, Self::expression)?;
            height = height.max(arg.height);
            args.push(arg.expr);
            let token = self.next();
            match token.kind {
                Kind::RightParen => return Ok((args, height, token.span)),
                Kind::Comma => {
                    let next = self.peek();
                    if !starts_expression(next.kind) && next.kind != Kind::Error {
                        let message = "trailing commas not allowed in function call args";
                        return self.fail(token.span, message);
                    }
                }
                _ => return self.unexpected(token),
            }
        }
    }

    fn aggregation(&mut self, name: Token, op: AggregateOp) -> ParseResult<Node> {
        let mut modifier = self.grouping_modifier()?;
        let (mut args, height, close) = self.arguments()?;
        let mut span = join(name.span, close);
        if modifier.is_none() {
            modifier = self.grouping_modifier()?;
            span.end = modifier.as_ref().map_or(span.end, |(.., end)| *end);
        }
        // If there is no grouping clause, Prometheus' parser has read one more token at this point.
        // To report the same error, let a lexer error in that token take precedence over the errors
        // below.
        let bare = modifier.is_none();
        let (without, grouping, _) = modifier.unwrap_or_default();
        if bare && self.peek().kind == Kind::Error {
            let token = self.next();
            return self.unexpected(token);
        }
        if args.is_empty() {
            return self.fail(span, "no arguments for aggregate expression provided");
        }
        if op.is_experimental() && !self.options.experimental_functions {
            let message = format!(
                "{}() is experimental and must be enabled with --enable-feature=promql-experimental-functions",
                op.as_str()
            );
            return self.fail(span, message);
        }
        let expected = 1 + usize::from(op.has_param());
        let got = args.len();
        let (Some(expr), true) = (args.pop(), got == expected) else {
            let message = format!(
                "wrong number of arguments for aggregate expression provided, expected {expected}, got {got}"
            );
            return self.fail(span, message);
        };
        let (param, names) = (args.pop(), self.options.names);
        let aggregate = Aggregate { op, param, expr, without, grouping, names };
        self.node(Expr { span, kind: ExprKind::Aggregate(Box::new(aggregate)) }, height)
    }

    /// Parses an optional `by (…)` or `without (…)` clause. Returns whether it is `without`, the
    /// labels and the end offset.
    fn grouping_modifier(&mut self) -> ParseResult<Option<(bool, Vec<String>, u32)>> {
        let without = match self.peek().kind {
            Kind::By => false,
            Kind::Without => true,
            _ => return Ok(None),
        };
        self.next();
        let (labels, end) = self.grouping_labels()?;
        Ok(Some((without, labels, end)))
    }

    /// Parses a label list such as `(a, "b", …)`. Returns the labels and the end offset.
    fn grouping_labels(&mut self) -> ParseResult<(Vec<String>, u32)> {
        let open = self.next();
        if open.kind != Kind::LeftParen {
            return self.unexpected_in(open, GROUPING);
        }
        let mut labels = Vec::new();
        loop {
            let token = self.next();
            let label = match token.kind {
                Kind::RightParen => return Ok((labels, token.span.end)),
                Kind::String => self.unquoted(token)?,
                kind if kind.is_grouping_label() => self.text(token).into(),
                _ => return self.unexpected_in(token, GROUPING_LABEL),
            };
            match str::from_utf8(&label) {
                Ok(name) if !name.is_empty() => labels.push(name.to_owned()),
                _ => {
                    let shown = quote_bytes(&label);
                    let message = format!("invalid label name for grouping: {shown}");
                    return self.fail(token.span, message);
                }
            }
            let token = self.next();
            match token.kind {
                Kind::RightParen => return Ok((labels, token.span.end)),
                Kind::Comma => {}
                _ => return self.unexpected_in(token, GROUPING_NEXT),
            }
        }
    }

    /// Parses the modifiers between a binary operator and its right operand.
    fn binary_modifiers(&mut self) -> ParseResult<(bool, VectorMatching)> {
        let mut matching = VectorMatching {
            card: Cardinality::OneToOne,
            on: false,
            explicit: false,
            labels: Vec::new(),
            include: Vec::new(),
            fill_left: None,
            fill_right: None,
            names: self.options.names,
        };
        let return_bool = self.eat(Kind::Bool).is_some();
        if matches!(self.peek().kind, Kind::On | Kind::Ignoring) {
            matching.on = self.next().kind == Kind::On;
            matching.labels = self.grouping_labels()?.0;
            matching.card = match self.peek().kind {
                Kind::GroupLeft => Cardinality::ManyToOne,
                Kind::GroupRight => Cardinality::OneToMany,
                _ => Cardinality::OneToOne,
            };
            if matching.card != Cardinality::OneToOne {
                self.next();
                let next = self.peek();
                if next.kind == Kind::LeftParen {
                    matching.include = self.grouping_labels()?.0;
                } else if !starts_expression(next.kind) {
                    return self.unexpected_in(next, GROUPING);
                }
            }
            matching.explicit = matching.on
                || !matching.labels.is_empty()
                || matching.card != Cardinality::OneToOne;
        }
        match self.peek().kind {
            Kind::Fill => {
                matching.fill_left = Some(self.fill_value()?);
                matching.fill_right = matching.fill_left;
            }
            Kind::FillLeft => {
                matching.fill_left = Some(self.fill_value()?);
                if self.peek().kind == Kind::FillRight {
                    matching.fill_right = Some(self.fill_value()?);
                }
            }
            Kind::FillRight => {
                matching.fill_right = Some(self.fill_value()?);
                if self.peek().kind == Kind::FillLeft {
                    matching.fill_left = Some(self.fill_value()?);
                }
            }
            _ => {}
        }
        Ok((return_bool, matching))
    }

    /// Parses `fill(x)`, `fill_left(x)` or `fill_right(x)` and returns `x`.
    fn fill_value(&mut self) -> ParseResult<f64> {
        self.next();
        self.expect(Kind::LeftParen)?;
        let value = self.signed_number()?;
        self.expect(Kind::RightParen)?;
        Ok(value)
    }

    /// Parses a number or duration with an optional sign.
    pub(super) fn signed_number(&mut self) -> ParseResult<f64> {
        let mut token = self.next();
        let negative = token.kind == Kind::Op(BinaryOp::Sub);
        if negative || token.kind == Kind::Op(BinaryOp::Add) {
            token = self.next();
        }
        if !matches!(token.kind, Kind::Number | Kind::Duration) {
            return self.unexpected(token);
        }
        let value = self.number_or_duration(token)?;
        Ok(if negative { -value } else { value })
    }
}

fn starts_expression(kind: Kind) -> bool {
    match kind {
        Kind::Number | Kind::Duration | Kind::String | Kind::LeftParen | Kind::LeftBrace => true,
        Kind::Op(BinaryOp::Add | BinaryOp::Sub) => true,
        kind => kind.is_metric_name(),
    }
}
