//! Determines the time at which `info` selects its info series.
//!
//! `info` uses the `offset` and `@` modifiers of its first argument, if all selectors in that
//! argument have the same modifiers. Follows `infoSelectTimestampAndOffset` in Prometheus'
//! promql/info.go.

use super::Lookup;
use super::time::QueryTimes;
use crate::ast::{Expr, ExprKind, Shift, ValueType};

/// Returns the modifiers shared by all selectors in `expr`, or `None` if they differ.
pub(super) fn reference(expr: &Expr, times: &QueryTimes) -> Option<Lookup> {
    let mut state = SelectorTimes { first: None, uniform: true, has_other_vector: false };
    inspect(expr, times, &mut Vec::new(), &mut state);
    state.first.filter(|_| state.uniform && !state.has_other_vector)
}

struct SelectorTimes {
    first: Option<Lookup>,
    uniform: bool,
    /// Whether the expression contains a vector that does not come from a selector.
    has_other_vector: bool,
}

impl SelectorTimes {
    fn add(&mut self, lookup: Lookup) {
        match &self.first {
            None => self.first = Some(lookup),
            Some(first) => self.uniform &= same(first, &lookup),
        }
    }
}

fn same(a: &Lookup, b: &Lookup) -> bool {
    match (a.at, b.at) {
        (Some(x), Some(y)) => x.saturating_sub(a.offset) == y.saturating_sub(b.offset),
        (None, None) => a.offset == b.offset,
        _ => false,
    }
}

/// Records the modifiers of all selectors in `expr`, and returns whether there are any selectors.
fn inspect<'e>(
    expr: &'e Expr,
    times: &QueryTimes,
    outer: &mut Vec<&'e Shift>,
    state: &mut SelectorTimes,
) -> bool {
    if !matches!(super::build::value_type(expr), ValueType::Vector | ValueType::Matrix) {
        return false;
    }
    let selector = |shift: &Shift, outer: &[&Shift], state: &mut SelectorTimes| {
        let mut lookup = times.lookup(shift).unwrap_or_default();
        for shift in outer.iter().rev() {
            if lookup.at.is_some() {
                break;
            }
            let around = times.lookup(shift).unwrap_or_default();
            lookup.offset = lookup.offset.saturating_add(around.offset);
            lookup.at = around.at;
        }
        state.add(lookup);
        true
    };
    let any = match &expr.kind {
        ExprKind::Selector(s) => return selector(&s.shift, outer, state),
        ExprKind::Range(r) => return selector(&r.selector.shift, outer, state),
        ExprKind::Subquery(s) => {
            outer.push(&s.shift);
            let any = inspect(&s.expr, times, outer, state);
            outer.pop();
            any
        }
        ExprKind::Call(c) if c.func.name == "info" => {
            return inspect(&c.args[0], times, outer, state);
        }
        ExprKind::Call(c) => {
            let mut any = false;
            for arg in &c.args {
                any |= inspect(arg, times, outer, state);
            }
            any
        }
        ExprKind::Aggregate(a) => {
            let param = a.param.as_ref().is_some_and(|p| inspect(p, times, outer, state));
            inspect(&a.expr, times, outer, state) || param
        }
        ExprKind::Binary(b) => {
            let lhs = inspect(&b.lhs, times, outer, state);
            inspect(&b.rhs, times, outer, state) || lhs
        }
        ExprKind::Unary(_, e) | ExprKind::Paren(e) => inspect(e, times, outer, state),
        ExprKind::Number { .. } | ExprKind::String(_) => false,
    };
    state.has_other_vector |= !any;
    any
}
