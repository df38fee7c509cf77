//! Generates random queries that cover all of PromQL, for the data of one seed.
//!
//! The grammar is typed. Each production has a result type (scalar, instant vector or range vector)
//! and generates operands of suitable types. As a result, nearly all queries are valid and most
//! return data.
//!
//! Functions come from the table in [`varve_promql::functions`], and aggregations and operators
//! come from the lists in the AST. New ones are therefore covered automatically.

mod call;
mod expr;
mod mutate;
mod selector;
mod sources;

use varve_promql::ast::{Expr, ExprKind};
use varve_promql::parse::Options;

use super::data::Data;
use super::random::Random;

/// A PromQL query and its evaluation times.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// The PromQL expression.
    pub text: String,
    /// The first evaluation time in milliseconds, and the only one for an instant query.
    pub start: i64,
    /// The inclusive end of the query range, in milliseconds.
    pub end: i64,
    /// The step in milliseconds, or 0 for an instant query.
    pub step: i64,
    /// The lookback delta in milliseconds, or `None` for the default.
    pub lookback: Option<i64>,
}

impl Query {
    /// Generates the query with the given number for a seed's data.
    pub fn random(data: &Data, seed: u64, number: u64, options: &Options) -> Self {
        let random = Random::new(seed, 1000 + number);
        let mut g = Generator {
            random,
            single_time_modifier: false,
            at_disabled: false,
            options: options.clone(),
            start: data.start,
            end: data.end,
            grid: None,
            is_distributed: data.source_label.is_some(),
            source_matcher: None,
        };
        g.choose_source_matcher();
        if data.aligns_queries {
            g.grid = g.random.choose(&[None, Some(300_000), Some(3_600_000), Some(3_600_000)]);
        }
        let depth = 1 + g.random.weighted(&[3, 4, 3, 1]) as u32;
        let instant = g.random.percent(45);
        let text = match g.random.weighted(&[80, 8, 6, 1]) {
            0 => g.vector(depth, None).text,
            1 => g.scalar(depth).text,
            2 if instant => g.matrix(depth, None, &[]),
            2 => g.vector(depth, None).text,
            _ => g.string(),
        };
        let text = if g.random.percent(6) { g.vary_whitespace(&text) } else { text };
        let text = match data.source_label {
            Some(label) => sources::rename_label(&text, label),
            None => text,
        };
        let (start, end, step) = g.times(instant);
        let lookback = g.random.percent(5).then(|| g.random.choose(&[1, 30_000, 600_000]));
        Self { text, start, end, step, lookback }
    }

    /// Generates a query with random mistakes, which is usually invalid.
    pub fn broken(data: &Data, seed: u64, number: u64, options: &Options) -> Self {
        let valid = Self::random(data, seed, number, options);
        let mut random = Random::new(seed, 2_000_000 + number);
        Self { text: mutate::mutate(&mut random, &valid.text), ..valid }
    }

    /// Returns the HTTP API path and parameters for this query.
    pub fn request(&self) -> (&'static str, Vec<(&'static str, String)>) {
        let seconds = |ms: i64| format!("{:.3}", ms as f64 / 1000.0);
        let mut params = vec![("query", self.text.clone())];
        let path = if self.step == 0 {
            params.push(("time", seconds(self.start)));
            "/api/v1/query"
        } else {
            params.push(("start", seconds(self.start)));
            params.push(("end", seconds(self.end)));
            params.push(("step", seconds(self.step)));
            "/api/v1/query_range"
        };
        if let Some(lookback) = self.lookback {
            params.push(("lookback_delta", seconds(lookback)));
        }
        (path, params)
    }
}

/// Whether a subexpression needs parentheses when it is used as an operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Precedence {
    /// A selector, call, number or parenthesized expression.
    Atom,
    /// An operator expression, such as `-x` or `a + b`.
    Operator,
}

/// The text of a generated subexpression.
#[derive(Clone, Debug)]
struct Fragment {
    text: String,
    precedence: Precedence,
}

impl Fragment {
    fn atom(text: impl Into<String>) -> Self {
        Self { text: text.into(), precedence: Precedence::Atom }
    }

    fn operator(text: impl Into<String>) -> Self {
        Self { text: text.into(), precedence: Precedence::Operator }
    }

    /// Returns the text, in parentheses unless it is an atom.
    fn parenthesized(self) -> String {
        if self.precedence == Precedence::Atom { self.text } else { format!("({})", self.text) }
    }
}

/// The kind of metric that an expression should select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MetricKind {
    Float,
    Counter,
    Histogram,
    /// Buckets of classic histograms.
    Bucket,
    Mixed,
}

struct Generator {
    random: Random,
    /// Whether a selector is limited to one of the modifiers `offset` and `@`.
    single_time_modifier: bool,
    /// Whether `@` is disabled, as it is inside an aggregation parameter.
    at_disabled: bool,
    options: Options,
    start: i64,
    end: i64,
    /// The length of the rollup windows that times and durations are aligned to, in milliseconds.
    grid: Option<i64>,
    /// Whether the label `a` identifies the cluster or tenant of a series.
    is_distributed: bool,
    /// A matcher that restricts every selector to the same cluster or tenant.
    source_matcher: Option<String>,
}

impl Generator {
    /// Picks a timestamp within the data's time range or shortly after it.
    fn time(&mut self) -> i64 {
        let time = self.random.between(self.start + 120_000, self.end + 200_000);
        if let Some(grid) = self.grid {
            return (time / grid * grid).max(self.start + grid);
        }
        if self.random.percent(60) { time / 15_000 * 15_000 } else { time }
    }

    /// Picks the start, end and step of a query.
    fn times(&mut self, instant: bool) -> (i64, i64, i64) {
        let start = self.time();
        if instant {
            return (start, start, 0);
        }
        if let Some(grid) = self.grid {
            let step = grid * self.random.choose(&[1, 1, 2]);
            return (start - grid, start + step * self.random.between(0, 4), step);
        }
        let step = self.random.choose(&[15_000, 30_000, 60_000, 60_000, 120_000, 300_000, 7_001]);
        let steps = self.random.between(0, 16);
        let start = start.min(self.end - step * steps / 2).max(self.start);
        (start, start + step * steps + self.random.between(0, step), step)
    }

    /// Randomizes the whitespace in a query and inserts comments.
    fn vary_whitespace(&mut self, text: &str) -> String {
        let (mut out, mut quote, mut escaped) = (String::new(), None, false);
        for c in text.chars() {
            match quote {
                Some(q) => {
                    if c == q && !escaped {
                        quote = None;
                    }
                    escaped = c == '\\' && !escaped && q != '`';
                }
                None if matches!(c, '"' | '\'' | '`') => quote = Some(c),
                None => {}
            }
            match c {
                ' ' if quote.is_none() => {
                    out.push_str(self.random.pick(&[" ", "  ", "\n", "\t", " # ä)\n ", "\r\n"]));
                }
                ',' if quote.is_none() => out.push_str(self.random.pick(&[",", " ,", ",\n  "])),
                _ => out.push(c),
            }
        }
        out
    }
}

/// Returns all subexpressions of `expr` in post-order, including duplicates and `expr` itself.
pub fn subexpressions(expr: &Expr) -> Vec<&Expr> {
    let mut all = Vec::new();
    collect(expr, &mut all);
    all
}

fn collect<'a>(expr: &'a Expr, all: &mut Vec<&'a Expr>) {
    match &expr.kind {
        ExprKind::Number { .. } | ExprKind::String(_) => {}
        ExprKind::Selector(_) | ExprKind::Range(_) => {}
        ExprKind::Subquery(s) => collect(&s.expr, all),
        ExprKind::Call(c) => c.args.iter().for_each(|a| collect(a, all)),
        ExprKind::Aggregate(a) => {
            a.param.iter().for_each(|p| collect(p, all));
            collect(&a.expr, all);
        }
        ExprKind::Binary(b) => {
            collect(&b.lhs, all);
            collect(&b.rhs, all);
        }
        ExprKind::Unary(_, e) | ExprKind::Paren(e) => collect(e, all),
    }
    all.push(expr);
}

#[cfg(test)]
mod tests {
    use varve_promql::parse::parse_expr;
    use varve_promql::print::{equivalent, pretty};

    use super::*;

    #[test]
    fn generated_queries_parse_and_round_trip_through_the_printer() {
        let (mut invalid, total) = (0, 20_000);
        for (options, seed) in [(Options::all(), 1), (Options::default(), 2)] {
            let data = Data::new(seed);
            for number in 0..total / 2 {
                let text = Query::random(&data, seed, number, &options).text;
                let Ok(expr) = parse_expr(&text, &options) else {
                    invalid += 1;
                    continue;
                };
                for printed in [expr.to_string(), pretty(&expr)] {
                    let reparsed = parse_expr(&printed, &options);
                    let reparsed = reparsed.unwrap_or_else(|e| panic!("{text}\n{printed}\n{e}"));
                    assert!(equivalent(&reparsed, &expr), "{text}\n{printed}");
                }
            }
        }
        assert!(invalid * 200 < total, "{invalid} of {total} queries are invalid");
    }
}
