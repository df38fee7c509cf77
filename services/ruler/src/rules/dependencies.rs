//! Determines whether one rule reads the output of another. The order within a group, the waits for
//! late rules and the stages of a backfill all use this relation.

use varve_model::{METRIC_NAME, MatchOp, Matcher, RequestMemory};
use varve_promql::ast::{At, DurationExpr, Expr, ExprKind, Shift};
use varve_promql::label_match::allows_label;
use varve_promql::parse::{Options, parse_expr_within};
use varve_runtime::block_in_place;

use super::Rule;

/// The suffixes under which `promql-native-histograms-as-classic` exposes a native histogram.
const HISTOGRAM_SUFFIXES: [&str; 3] = ["_bucket", "_count", "_sum"];

/// The certainty with which a rule reads the output of another rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dependency {
    /// A selector matches the output without naming its metric, or the series are unknown.
    Possible,
    /// A selector names the metric, and its matchers agree with the fixed labels.
    Certain,
}

/// The series and the period that one selector reads.
#[derive(Clone, Debug)]
pub(crate) struct Selector {
    pub(crate) matchers: Vec<Matcher>,
    /// The distance of the period's end from the evaluation time, or `None` if the end is fixed.
    pub(crate) offset_ms: Option<i64>,
    /// The length of the period, or 0 for the latest sample.
    pub(crate) range_ms: i64,
    /// Whether the selector reads only native histograms, in place of their classic series.
    pub(crate) is_converted: bool,
}

/// The series that a rule reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inputs {
    pub(crate) selectors: Vec<Selector>,
    /// Whether `info()` or a template reads further series, which are unknown until the rule runs.
    reads_unknown: bool,
}

impl Selector {
    /// Returns the metric name, if the selector has exactly one.
    pub(crate) fn metric(&self) -> Option<&str> {
        let is_name = |m: &&Matcher| m.name() == METRIC_NAME && m.op() == MatchOp::Equal;
        self.matchers.iter().find(is_name).map(Matcher::value)
    }

    /// Returns whether the selector can match a series with this label. An empty value means that the
    /// label is absent.
    pub(crate) fn allows(&self, name: &str, value: &str) -> bool {
        allows_label(&self.matchers, name, value)
    }

    /// Returns the selector for the native histograms from which the selected series can be converted.
    fn native_histograms(&self) -> Option<Self> {
        let metric = self.metric()?;
        let base = HISTOGRAM_SUFFIXES.iter().find_map(|suffix| metric.strip_suffix(suffix))?;
        let others = self.matchers.iter().filter(|m| ![METRIC_NAME, "le"].contains(&m.name()));
        let matchers = others.cloned().chain([Matcher::equal(METRIC_NAME, base)]).collect();
        Some(Self { matchers, is_converted: true, ..*self })
    }

    /// Returns how the selector depends on the metric `output` of the rule `writer`.
    pub(super) fn dependency(&self, writer: &Rule, output: &str) -> Option<Dependency> {
        let matches = |metric: &str| writer.may_match(metric, &self.matchers);
        let matches_suffix = |suffix: &&str| matches(&[output, suffix].concat());
        match self.metric() {
            Some(_) if !matches(output) => None,
            Some(_) if !self.is_converted => Some(Dependency::Certain),
            _ if matches(output) || HISTOGRAM_SUFFIXES.iter().any(matches_suffix) => {
                Some(Dependency::Possible)
            }
            _ => None,
        }
    }
}

impl Inputs {
    pub(super) fn new(expr: &Expr, has_template_queries: bool) -> Self {
        let reads_unknown = has_template_queries || expr.calls("info");
        let mut inputs = Self { selectors: Vec::new(), reads_unknown };
        inputs.collect(expr, Some(0), 0);
        inputs
    }

    /// Adds the selectors of `expr`, which the enclosing subqueries evaluate over the given period.
    fn collect(&mut self, expr: &Expr, offset_ms: Option<i64>, range_ms: i64) {
        let ms = |duration: &DurationExpr| duration.literal_ms().unwrap_or(0).max(0);
        let shifted = |shift: &Shift| match shift.at {
            Some(At::Time(_)) => None,
            _ => Some(offset_ms?.saturating_add(shift.offset.as_ref().map_or(0, ms))),
        };
        let mut descend = |inner: &Expr| self.collect(inner, offset_ms, range_ms);
        let (selector, range_ms) = match &expr.kind {
            ExprKind::Selector(selector) => (&**selector, range_ms),
            ExprKind::Range(range) => (&range.selector, range_ms.saturating_add(ms(&range.range))),
            ExprKind::Subquery(subquery) => {
                let range_ms = range_ms.saturating_add(ms(&subquery.range));
                return self.collect(&subquery.expr, shifted(&subquery.shift), range_ms);
            }
            ExprKind::Call(call) => return call.args.iter().for_each(descend),
            ExprKind::Aggregate(of) => return of.param.iter().chain([&of.expr]).for_each(descend),
            ExprKind::Binary(sides) => {
                return [&sides.lhs, &sides.rhs].into_iter().for_each(descend);
            }
            ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => return descend(inner),
            ExprKind::Number { .. } | ExprKind::String(_) => return,
        };
        if !selector.allows_empty_matchers {
            let (matchers, offset_ms) = (selector.matchers.clone(), shifted(&selector.shift));
            let selector = Selector { matchers, offset_ms, range_ms, is_converted: false };
            self.selectors.extend(selector.native_histograms().into_iter().chain([selector]));
        }
    }

    /// Returns how these inputs depend on the output of `writer`, if that rule writes to a tenant that
    /// they read.
    pub(crate) fn dependency(&self, writer: &Rule) -> Option<Dependency> {
        let of_selector =
            |at: &Selector| writer.metrics().filter_map(|name| at.dependency(writer, name)).max();
        let unknown = self.reads_unknown.then_some(Dependency::Possible);
        self.selectors.iter().filter_map(of_selector).max().or(unknown)
    }
}

impl Rule {
    /// Returns the series that the rule reads. A rule keeps no syntax tree, so this parses the
    /// expression. A large expression does not occupy an async worker.
    pub(crate) fn inputs(&self) -> Inputs {
        let parse = |memory: &RequestMemory| {
            let expr = parse_expr_within(&self.expr, &Options::all(), memory);
            expr.map(|expr| Inputs::new(&expr, self.kind.has_queries())).unwrap_or_default()
        };
        let unlimited = RequestMemory::default();
        unlimited.run_if_small(parse).unwrap_or_else(|| block_in_place(|| parse(&unlimited)))
    }
}
