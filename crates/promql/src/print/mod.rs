//! Formats expressions as text, the same way as Prometheus.
//!
//! Parsing the text produces an equivalent tree. `Display` writes a single line, and [`pretty`]
//! breaks long expressions into several lines.

mod duration;
mod json;
mod normalize;
mod pretty;

use std::fmt::{self, Display, Formatter, Write};

use varve_model::{METRIC_NAME, MatchOp, Matcher};

use self::duration::Offset;
use crate::ast::{
    Aggregate, At, Binary, BinaryOp, Cardinality, Expr, ExprKind, RangeModifier, RangeSelector,
    Shift, Subquery, UnaryOp, VectorMatching, VectorSelector,
};
use crate::names::Names;
use crate::number;
use crate::parse::{format_duration_ms, is_reserved_in_grouping, quote, quote_bytes};

pub use json::{equivalent, json};
pub use normalize::{normalize, normalize_selector};
pub use pretty::pretty;

impl Display for Expr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.kind {
            ExprKind::Number { value, duration } => write_number(f, *value, *duration),
            ExprKind::String(bytes) => f.write_str(&quote_bytes(bytes)),
            ExprKind::Selector(s) => Display::fmt(s, f),
            ExprKind::Range(r) => Display::fmt(r, f),
            ExprKind::Subquery(s) => write!(f, "{}{}", s.expr, Suffix(s)),
            ExprKind::Call(call) => {
                write!(f, "{}(", call.func.name)?;
                for (i, arg) in call.args.iter().enumerate() {
                    write!(f, "{}{arg}", if i == 0 { "" } else { ", " })?;
                }
                f.write_char(')')
            }
            ExprKind::Aggregate(a) => {
                write_aggregate_head(f, a)?;
                f.write_char('(')?;
                if let Some(param) = &a.param {
                    write!(f, "{param}, ")?;
                }
                write!(f, "{})", a.expr)
            }
            ExprKind::Binary(b) => {
                match is_infinite_base(b) {
                    true => f.write_str("(+Inf) ")?,
                    false => write!(f, "{} ", b.lhs)?,
                }
                write_operator(f, b)?;
                write!(f, " {}", b.rhs)
            }
            ExprKind::Unary(op, inner) => write!(f, "{}{inner}", sign(*op)),
            ExprKind::Paren(inner) => write!(f, "({inner})"),
        }
    }
}

fn sign(op: UnaryOp) -> &'static str {
    match op {
        UnaryOp::Plus => "+",
        UnaryOp::Minus => "-",
    }
}

fn write_number(f: &mut Formatter<'_>, value: f64, duration: bool) -> fmt::Result {
    if duration {
        // Prometheus omits the sign of `-0s`, but it matters in a division.
        let minus = if value == 0.0 && value.is_sign_negative() { "-" } else { "" };
        let shown = format_duration_ms((value * 1000.0).round() as i64);
        return write!(f, "{minus}{shown}");
    }
    match value {
        v if v.is_nan() => f.write_str("NaN"),
        f64::INFINITY => f.write_str("+Inf"),
        f64::NEG_INFINITY => f.write_str("-Inf"),
        v => f.write_str(&number::fixed(v)),
    }
}

/// Returns whether the operation is `^` with `+Inf` as its left operand. That operand must be
/// printed in parentheses, because `+Inf ^ 2` would parse as `+(Inf ^ 2)`.
fn is_infinite_base(b: &Binary) -> bool {
    b.op == BinaryOp::Pow && matches!(b.lhs.kind, ExprKind::Number { value: f64::INFINITY, .. })
}

/// Writes an aggregation operator and its grouping clause, if any, such as `sum by (a, b)`. A space
/// is written after the grouping clause.
fn write_aggregate_head(f: &mut Formatter<'_>, a: &Aggregate) -> fmt::Result {
    f.write_str(a.op.as_str())?;
    if a.without {
        write!(f, " without {} ", LabelList(&a.grouping, a.names))
    } else if !a.grouping.is_empty() {
        write!(f, " by {} ", LabelList(&a.grouping, a.names))
    } else {
        Ok(())
    }
}

/// Writes a binary operator with its modifiers, such as `+ on (a) group_left (b)`.
fn write_operator(f: &mut Formatter<'_>, b: &Binary) -> fmt::Result {
    f.write_str(b.op.as_str())?;
    if b.return_bool {
        f.write_str(" bool")?;
    }
    b.matching.as_ref().map_or(Ok(()), |m| write_matching(f, m))
}

fn write_matching(f: &mut Formatter<'_>, m: &VectorMatching) -> fmt::Result {
    let group = match m.card {
        Cardinality::ManyToOne => Some("left"),
        Cardinality::OneToMany => Some("right"),
        _ => None,
    };
    if !m.labels.is_empty() || m.on || group.is_some() {
        let word = if m.on { "on" } else { "ignoring" };
        write!(f, " {word} {}", LabelList(&m.labels, m.names))?;
    }
    if let Some(side) = group {
        write!(f, " group_{side} {}", LabelList(&m.include, m.names))?;
    }
    match (m.fill_left, m.fill_right) {
        (Some(left), Some(right)) if left == right => write!(f, " fill ({})", Fill(left)),
        (left, right) => {
            if let Some(left) = left {
                write!(f, " fill_left ({})", Fill(left))?;
            }
            if let Some(right) = right {
                write!(f, " fill_right ({})", Fill(right))?;
            }
            Ok(())
        }
    }
}

/// A fill value, formatted like Go's `%v`: with an exponent if it is below 1e-4 or at least 1e6.
struct Fill(f64);

impl Display for Fill {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&number::general(self.0))
    }
}

/// A list of label names, formatted as `(a, "b.c")`.
struct LabelList<'a>(&'a [String], Names);

impl Display for LabelList<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_char('(')?;
        for (i, label) in self.0.iter().enumerate() {
            if i > 0 {
                f.write_str(", ")?;
            }
            match is_reserved_in_grouping(label) {
                true => f.write_str(&quote(label))?,
                false => write_label_name(f, label, self.1)?,
            }
        }
        f.write_char(')')
    }
}

/// Writes a label name, quoting it unless it is valid under the naming scheme `names`.
fn write_label_name(f: &mut Formatter<'_>, name: &str, names: Names) -> fmt::Result {
    if names.is_valid_unquoted(name) { f.write_str(name) } else { f.write_str(&quote(name)) }
}

struct MatcherDisplay<'a>(&'a Matcher, Names);

impl Display for MatcherDisplay<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_label_name(f, self.0.name(), self.1)?;
        write!(f, "{}{}", self.0.op().as_str(), quote(self.0.value()))
    }
}

fn write_matchers(f: &mut Formatter<'_>, s: &VectorSelector) -> fmt::Result {
    let name = if s.names.is_valid_unquoted_metric(&s.name) { &*s.name } else { "" };
    f.write_str(name)?;
    let is_name = |m: &&Matcher| {
        m.name() == METRIC_NAME
            && m.op() == MatchOp::Equal
            && m.value() == name
            && !m.value().is_empty()
    };
    let shown = s.matchers.iter().filter(|m| !is_name(m));
    let mut shown: Vec<String> = shown.map(|m| MatcherDisplay(m, s.names).to_string()).collect();
    if shown.is_empty() {
        return Ok(());
    }
    shown.sort_unstable();
    write!(f, "{{{}}}", shown.join(","))
}

fn write_at(f: &mut Formatter<'_>, shift: &Shift) -> fmt::Result {
    match shift.at {
        None => Ok(()),
        Some(At::Time(ms)) => write!(f, " @ {:.3}", ms as f64 / 1000.0),
        Some(At::Start) => f.write_str(" @ start()"),
        Some(At::End) => f.write_str(" @ end()"),
    }
}

/// Writes the `offset` modifier and calls `others` to write the remaining modifiers.
///
/// Like Prometheus, this function normally writes `offset` last. It writes `offset` first if a
/// binary operator after the selector would otherwise be parsed as part of the duration.
fn write_offset(
    f: &mut Formatter<'_>,
    shift: &Shift,
    others: impl FnOnce(&mut Formatter<'_>) -> fmt::Result,
) -> fmt::Result {
    match shift.offset.as_ref().map(Offset) {
        None => others(f),
        Some(offset) if offset.is_open() => {
            write!(f, " offset {offset}")?;
            others(f)
        }
        Some(offset) => {
            others(f)?;
            write!(f, " offset {offset}")
        }
    }
}

fn write_extended(f: &mut Formatter<'_>, extended: Option<RangeModifier>) -> fmt::Result {
    match extended {
        None => Ok(()),
        Some(RangeModifier::Anchored) => f.write_str(" anchored"),
        Some(RangeModifier::Smoothed) => f.write_str(" smoothed"),
    }
}

impl Display for VectorSelector {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_matchers(f, self)?;
        write_offset(f, &self.shift, |f| {
            write_at(f, &self.shift)?;
            write_extended(f, self.extended)
        })
    }
}

impl Display for RangeSelector {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_matchers(f, &self.selector)?;
        write!(f, "[{}]", self.range)?;
        write_offset(f, &self.selector.shift, |f| {
            write_extended(f, self.selector.extended)?;
            write_at(f, &self.selector.shift)
        })
    }
}

/// The suffix of a subquery: `[range:step] @ t offset d`.
struct Suffix<'a>(&'a Subquery);

impl Display for Suffix<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "[{}:", self.0.range)?;
        if let Some(step) = &self.0.step {
            write!(f, "{step}")?;
        }
        f.write_char(']')?;
        write_offset(f, &self.0.shift, |f| write_at(f, &self.0.shift))
    }
}
