//! Tracks which PromQL features the queries of a run used, and how often those queries returned
//! data.

use std::collections::BTreeMap;

use varve_promql::ast::{
    AggregateOp, At, BinaryOp, Cardinality, DurationExpr, DurationKind, Expr, ExprKind,
    RangeModifier, Shift, UnaryOp, VectorSelector,
};
use varve_promql::functions;

use super::query::subexpressions;

/// PromQL features other than functions, aggregations and binary operators.
const FORMS: [&str; 38] = [
    "number",
    "duration as number",
    "string",
    "selector",
    "range",
    "subquery",
    "subquery without step",
    "parentheses",
    "unary -",
    "unary +",
    "@ time",
    "@ start()",
    "@ end()",
    "offset",
    "anchored",
    "smoothed",
    "duration literal",
    "duration step()",
    "duration range()",
    "duration min_of",
    "duration max_of",
    "duration unary",
    "duration operator",
    "duration parentheses",
    "matcher =",
    "matcher !=",
    "matcher =~",
    "matcher !~",
    "by",
    "without",
    "bool",
    "on",
    "ignoring",
    "group_left",
    "group_right",
    "fill",
    "fill_left",
    "fill_right",
];

/// Query counts for each PromQL feature.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    counts: BTreeMap<String, Count>,
}

/// The query counts for one PromQL feature.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// The number of queries that used the feature.
    pub queries: u64,
    /// The number of queries that used the feature and returned data.
    pub with_data: u64,
}

impl Coverage {
    /// Returns the names of all functions, aggregations, operators and other syntax forms.
    pub fn all() -> Vec<String> {
        let functions = functions::all().iter().map(|f| format!("{}()", f.name));
        let aggregations = AggregateOp::ALL.iter().map(|op| op.as_str().to_owned());
        let operators = BinaryOp::ALL.iter().map(|op| op.as_str().to_owned());
        functions.chain(aggregations).chain(operators).chain(FORMS.map(str::to_owned)).collect()
    }

    /// Records the features that one query uses.
    pub fn add(&mut self, expr: &Expr, with_data: bool) {
        let mut features = FeatureCollector(Vec::new());
        subexpressions(expr).into_iter().for_each(|e| features.expr(e));
        features.0.sort_unstable();
        features.0.dedup();
        for name in features.0 {
            let count = self.counts.entry(name).or_default();
            count.queries += 1;
            count.with_data += u64::from(with_data);
        }
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (name, more) in &other.counts {
            let count = self.counts.entry(name.clone()).or_default();
            count.queries += more.queries;
            count.with_data += more.with_data;
        }
    }

    /// Returns the features that were used by fewer than `times` queries that returned data.
    pub fn uncovered(&self, times: u64) -> Vec<String> {
        let is_uncovered =
            |name: &String| self.counts.get(name).is_none_or(|c| c.with_data < times);
        Self::all().into_iter().filter(is_uncovered).collect()
    }

    /// Returns the `n` features with the lowest share of queries that returned data.
    pub fn least_covered(&self, n: usize) -> Vec<(String, Count)> {
        let mut all: Vec<_> = self.counts.iter().map(|(k, v)| (k.clone(), *v)).collect();
        all.sort_by(|a, b| {
            let share = |c: &Count| c.with_data as f64 / c.queries as f64;
            share(&a.1).total_cmp(&share(&b.1))
        });
        all.truncate(n);
        all
    }
}

/// Collects the names of the features that an expression uses.
struct FeatureCollector(Vec<String>);

impl FeatureCollector {
    fn record(&mut self, name: impl Into<String>) {
        self.0.push(name.into());
    }

    fn expr(&mut self, expr: &Expr) {
        match &expr.kind {
            ExprKind::Number { duration, .. } => {
                self.record(if *duration { "duration as number" } else { "number" });
            }
            ExprKind::String(_) => self.record("string"),
            ExprKind::Selector(s) => {
                self.record("selector");
                self.selector(s);
            }
            ExprKind::Range(r) => {
                self.record("range");
                self.selector(&r.selector);
                self.duration(&r.range);
            }
            ExprKind::Subquery(s) => {
                self.record(if s.step.is_some() { "subquery" } else { "subquery without step" });
                self.duration(&s.range);
                s.step.iter().for_each(|d| self.duration(d));
                self.shift(&s.shift);
            }
            ExprKind::Call(c) => self.record(format!("{}()", c.func.name)),
            ExprKind::Aggregate(a) => {
                self.record(a.op.as_str());
                if a.without {
                    self.record("without");
                } else if !a.grouping.is_empty() {
                    self.record("by");
                }
            }
            ExprKind::Binary(b) => {
                self.record(b.op.as_str());
                if b.return_bool {
                    self.record("bool");
                }
                if let Some(m) = &b.matching {
                    self.matching(m);
                }
            }
            ExprKind::Unary(UnaryOp::Minus, _) => self.record("unary -"),
            ExprKind::Unary(UnaryOp::Plus, _) => self.record("unary +"),
            ExprKind::Paren(_) => self.record("parentheses"),
        }
    }

    fn matching(&mut self, m: &varve_promql::ast::VectorMatching) {
        if m.explicit {
            self.record(if m.on { "on" } else { "ignoring" });
        }
        match m.card {
            Cardinality::ManyToOne => self.record("group_left"),
            Cardinality::OneToMany => self.record("group_right"),
            Cardinality::OneToOne | Cardinality::ManyToMany => {}
        }
        match (m.fill_left, m.fill_right) {
            (Some(l), Some(r)) if l.to_bits() == r.to_bits() => self.record("fill"),
            (l, r) => {
                l.iter().for_each(|_| self.record("fill_left"));
                r.iter().for_each(|_| self.record("fill_right"));
            }
        }
    }

    fn selector(&mut self, s: &VectorSelector) {
        s.matchers.iter().for_each(|m| self.record(format!("matcher {}", m.op().as_str())));
        self.shift(&s.shift);
        match s.extended {
            Some(RangeModifier::Anchored) => self.record("anchored"),
            Some(RangeModifier::Smoothed) => self.record("smoothed"),
            None => {}
        }
    }

    fn shift(&mut self, shift: &Shift) {
        match shift.at {
            Some(At::Time(_)) => self.record("@ time"),
            Some(At::Start) => self.record("@ start()"),
            Some(At::End) => self.record("@ end()"),
            None => {}
        }
        if let Some(offset) = &shift.offset {
            self.record("offset");
            self.duration(offset);
        }
    }

    fn duration(&mut self, d: &DurationExpr) {
        let (name, inner): (_, Vec<&DurationExpr>) = match &d.kind {
            DurationKind::Literal { .. } => ("literal", vec![]),
            DurationKind::Step => ("step()", vec![]),
            DurationKind::Range => ("range()", vec![]),
            DurationKind::Min(a, b) => ("min_of", vec![a, b]),
            DurationKind::Max(a, b) => ("max_of", vec![a, b]),
            DurationKind::Unary(_, a) => ("unary", vec![a]),
            DurationKind::Binary(_, a, b) => ("operator", vec![a, b]),
            DurationKind::Paren(a) => ("parentheses", vec![a]),
        };
        self.record(format!("duration {name}"));
        inner.into_iter().for_each(|d| self.duration(d));
    }
}
