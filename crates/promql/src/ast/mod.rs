//! The PromQL 3.17 syntax tree produced by the parser.
//!
//! Every node records its byte range in the query, because errors and annotations include
//! positions. Nothing is evaluated at this stage. Duration expressions are resolved by the planner,
//! which knows the start, end and step of the query.

mod operators;
mod restrict;

use serde::{Deserialize, Serialize};
use varve_model::Matcher;

pub use self::operators::{AggregateOp, BinaryOp, UnaryOp};
use crate::names::Names;

/// A byte range `[start, end)` in the query text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Span {
    /// Offset of the first byte.
    pub start: u32,
    /// Offset just past the last byte.
    pub end: u32,
}

/// The type of value that an expression evaluates to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValueType {
    /// A single number per step.
    Scalar,
    /// An instant vector: one sample per series and step.
    Vector,
    /// A range vector: a range of samples per series.
    Matrix,
    /// A string.
    String,
}

/// An expression and its position in the query.
#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    /// Position of the expression in the query.
    pub span: Span,
    /// The kind of expression, with its operands.
    pub kind: ExprKind,
}

/// The kinds of expression.
#[derive(Clone, Debug, PartialEq)]
pub enum ExprKind {
    /// A number literal, such as `1.5`, `0x1f` or `5m`.
    Number {
        /// The value. Durations are converted to seconds.
        value: f64,
        /// Whether the literal was written as a duration.
        duration: bool,
    },
    /// An unescaped string literal. As in Go, it may contain arbitrary bytes.
    String(Vec<u8>),
    /// An instant vector selector: `metric{...} offset d @ t`.
    Selector(Box<VectorSelector>),
    /// A range vector selector: `selector[d]`. The inner selector holds `offset` and `@`.
    Range(Box<RangeSelector>),
    /// A subquery: `expr[d:s] offset d @ t`.
    Subquery(Box<Subquery>),
    /// A function call: `f(args...)`.
    Call(Box<Call>),
    /// An aggregation: `sum by (a) (expr)`.
    Aggregate(Box<Aggregate>),
    /// A binary operation: `a + on (x) group_left (y) b`.
    Binary(Box<Binary>),
    /// A unary operation: `-x` or `+x`.
    Unary(UnaryOp, Box<Expr>),
    /// A parenthesized expression: `(x)`.
    Paren(Box<Expr>),
}

/// An instant vector selector: `metric{matchers} offset d @ t anchored|smoothed`.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorSelector {
    /// The metric name before the braces, or an empty string if there is none.
    pub name: String,
    /// All label matchers, including the matcher on `__name__`.
    pub matchers: Vec<Matcher>,
    /// The `offset` and `@` modifiers.
    pub shift: Shift,
    /// The `anchored` or `smoothed` modifier, if present.
    pub extended: Option<RangeModifier>,
    /// Whether the selector is valid even if all of its matchers match the empty string. Set for
    /// the second argument of `info`.
    pub allows_empty_matchers: bool,
    /// The naming scheme that decides which label names are printed without quotes.
    pub names: Names,
}

/// A modifier that defines the values at the boundaries of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RangeModifier {
    /// Boundary values are taken from the nearest samples.
    Anchored,
    /// Boundary values are interpolated.
    Smoothed,
}

/// A range vector selector: `selector[d]`.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeSelector {
    /// The inner instant vector selector.
    pub selector: VectorSelector,
    /// Position of the inner selector, excluding the range.
    pub selector_span: Span,
    /// Length of the range.
    pub range: DurationExpr,
}

/// A subquery: `expr[range:step]`.
#[derive(Clone, Debug, PartialEq)]
pub struct Subquery {
    /// The inner expression.
    pub expr: Expr,
    /// Length of the range.
    pub range: DurationExpr,
    /// The step, or `None` to use the default evaluation interval.
    pub step: Option<DurationExpr>,
    /// The `offset` and `@` modifiers.
    pub shift: Shift,
}

/// The `offset` and `@` modifiers of a selector or subquery.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Shift {
    /// The `offset` modifier. It is relative to the `@` time if both are present.
    pub offset: Option<DurationExpr>,
    /// The `@` modifier.
    pub at: Option<At>,
}

/// The evaluation time set by an `@` modifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// A fixed time such as `@ 123.4`, in milliseconds since the epoch.
    Time(i64),
    /// The start of the query: `@ start()`.
    Start,
    /// The end of the query: `@ end()`.
    End,
}

/// A duration: either a literal or an expression over the query's start, end and step.
#[derive(Clone, Debug, PartialEq)]
pub struct DurationExpr {
    /// Position of the duration in the query.
    pub span: Span,
    /// The kind of duration, with its operands.
    pub kind: DurationKind,
}

impl DurationExpr {
    /// Returns the value of a literal duration in milliseconds, or `None` if the duration is not a
    /// literal.
    ///
    /// As in Prometheus, the value is rounded to nanoseconds and then truncated to milliseconds.
    pub fn literal_ms(&self) -> Option<i64> {
        match self.kind {
            DurationKind::Literal { seconds, .. } => {
                Some((seconds * 1e9).round() as i64 / 1_000_000)
            }
            _ => None,
        }
    }
}

/// The kinds of duration expression.
#[derive(Clone, Debug, PartialEq)]
pub enum DurationKind {
    /// A literal, such as `300` or `5m`.
    Literal {
        /// The value in seconds.
        seconds: f64,
        /// Whether the literal was written with units.
        unit: bool,
    },
    /// The step of the query: `step()`.
    Step,
    /// The length of the query's time range: `range()`.
    Range,
    /// The shorter of two durations: `min_of(a, b)`.
    Min(Box<DurationExpr>, Box<DurationExpr>),
    /// The longer of two durations: `max_of(a, b)`.
    Max(Box<DurationExpr>, Box<DurationExpr>),
    /// A signed duration: `-a` or `+a`.
    Unary(UnaryOp, Box<DurationExpr>),
    /// A binary operation, such as `a + b`. Only arithmetic operators are allowed.
    Binary(BinaryOp, Box<DurationExpr>, Box<DurationExpr>),
    /// A parenthesized duration: `(a)`.
    Paren(Box<DurationExpr>),
}

/// A function call: `f(args...)`.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// The function signature, as returned by [`crate::functions::lookup`].
    pub func: &'static crate::functions::Function,
    /// Position of the function name in the query.
    pub func_span: Span,
    /// The arguments, in source order.
    pub args: Vec<Expr>,
}

/// An aggregation: `op by|without (labels) (param, expr)`.
#[derive(Clone, Debug, PartialEq)]
pub struct Aggregate {
    /// The aggregation operator.
    pub op: AggregateOp,
    /// The parameter of operators such as `topk` and `quantile`.
    pub param: Option<Expr>,
    /// The expression to aggregate.
    pub expr: Expr,
    /// Whether the grouping clause is `without` rather than `by`.
    pub without: bool,
    /// The label names in the `by` or `without` clause.
    pub grouping: Vec<String>,
    /// The naming scheme that decides which label names are printed without quotes.
    pub names: Names,
}

/// A binary operation: `lhs op bool on|ignoring (labels) group_left|group_right (labels) fill(x)
/// rhs`.
#[derive(Clone, Debug, PartialEq)]
pub struct Binary {
    /// The operator.
    pub op: BinaryOp,
    /// The left operand.
    pub lhs: Expr,
    /// The right operand.
    pub rhs: Expr,
    /// Whether the `bool` modifier is present.
    pub return_bool: bool,
    /// The vector matching rules. Present if and only if both operands are vectors.
    pub matching: Option<VectorMatching>,
}

/// The rules for matching the series of two vectors in a binary operation.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorMatching {
    /// The cardinality of the match.
    pub card: Cardinality,
    /// Whether the matching clause is `on` rather than `ignoring`.
    pub on: bool,
    /// Whether the query contains an `on` or `ignoring` clause.
    pub explicit: bool,
    /// The label names in the `on` or `ignoring` clause.
    pub labels: Vec<String>,
    /// The label names in the `group_left` or `group_right` clause.
    pub include: Vec<String>,
    /// The substitute for a missing left operand, from `fill_left(x)` or `fill(x)`.
    pub fill_left: Option<f64>,
    /// The substitute for a missing right operand, from `fill_right(x)` or `fill(x)`.
    pub fill_right: Option<f64>,
    /// The naming scheme that decides which label names are printed without quotes.
    pub names: Names,
}

/// The number of series on each side that may belong to one match group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cardinality {
    /// One series on each side.
    OneToOne,
    /// Many series on the left and one on the right (`group_left`).
    ManyToOne,
    /// One series on the left and many on the right (`group_right`).
    OneToMany,
    /// Many series on both sides. Only used by set operators.
    ManyToMany,
}

impl Expr {
    /// Returns the subexpression whose position is exactly `span`, if there is one.
    pub fn at(&self, span: Span) -> Option<&Self> {
        if self.span == span {
            return Some(self);
        }
        let within = |expr: &Self| expr.span.start <= span.start && span.end <= expr.span.end;
        match &self.kind {
            ExprKind::Number { .. }
            | ExprKind::String(_)
            | ExprKind::Selector(_)
            | ExprKind::Range(_) => None,
            ExprKind::Subquery(s) => s.expr.at(span),
            ExprKind::Call(c) => c.args.iter().find(|arg| within(arg))?.at(span),
            ExprKind::Aggregate(a) => match a.param.as_ref().filter(|param| within(param)) {
                Some(param) => param.at(span),
                None => a.expr.at(span),
            },
            ExprKind::Binary(b) => [&b.lhs, &b.rhs].into_iter().find(|side| within(side))?.at(span),
            ExprKind::Unary(_, e) | ExprKind::Paren(e) => e.at(span),
        }
    }

    /// Returns all vector selectors from left to right, including those inside range selectors.
    pub fn selectors(&self) -> Vec<&VectorSelector> {
        let mut selectors = Vec::new();
        self.collect_selectors(&mut selectors);
        selectors
    }

    fn collect_selectors<'a>(&'a self, selectors: &mut Vec<&'a VectorSelector>) {
        match &self.kind {
            ExprKind::Number { .. } | ExprKind::String(_) => {}
            ExprKind::Selector(s) => selectors.push(s),
            ExprKind::Range(r) => selectors.push(&r.selector),
            ExprKind::Subquery(s) => s.expr.collect_selectors(selectors),
            ExprKind::Call(c) => c.args.iter().for_each(|a| a.collect_selectors(selectors)),
            ExprKind::Aggregate(a) => {
                if let Some(param) = &a.param {
                    param.collect_selectors(selectors);
                }
                a.expr.collect_selectors(selectors);
            }
            ExprKind::Binary(b) => {
                b.lhs.collect_selectors(selectors);
                b.rhs.collect_selectors(selectors);
            }
            ExprKind::Unary(_, e) | ExprKind::Paren(e) => e.collect_selectors(selectors),
        }
    }

    /// Returns whether the expression or any of its subexpressions calls the function `name`.
    pub fn calls(&self, name: &str) -> bool {
        self.contains(&|expr| matches!(&expr.kind, ExprKind::Call(call) if call.func.name == name))
    }

    /// Returns whether the expression or any of its subexpressions satisfies `predicate`.
    pub fn contains(&self, predicate: &dyn Fn(&Self) -> bool) -> bool {
        let contains = |expr: &Self| expr.contains(predicate);
        predicate(self)
            || match &self.kind {
                ExprKind::Call(c) => c.args.iter().any(contains),
                ExprKind::Subquery(s) => contains(&s.expr),
                ExprKind::Aggregate(a) => contains(&a.expr) || a.param.iter().any(contains),
                ExprKind::Binary(b) => contains(&b.lhs) || contains(&b.rhs),
                ExprKind::Unary(_, e) | ExprKind::Paren(e) => contains(e),
                ExprKind::Number { .. }
                | ExprKind::String(_)
                | ExprKind::Selector(_)
                | ExprKind::Range(_) => false,
            }
    }

    /// Returns the type of value that the expression evaluates to.
    pub fn value_type(&self) -> ValueType {
        match &self.kind {
            ExprKind::Number { .. } => ValueType::Scalar,
            ExprKind::String(_) => ValueType::String,
            ExprKind::Selector(_) | ExprKind::Aggregate(_) => ValueType::Vector,
            ExprKind::Range(_) | ExprKind::Subquery(_) => ValueType::Matrix,
            ExprKind::Call(call) => call.func.returns,
            ExprKind::Binary(b) => {
                let scalars = b.lhs.value_type() == ValueType::Scalar
                    && b.rhs.value_type() == ValueType::Scalar;
                if scalars { ValueType::Scalar } else { ValueType::Vector }
            }
            ExprKind::Unary(_, e) | ExprKind::Paren(e) => e.value_type(),
        }
    }
}

impl ValueType {
    /// Returns the type name used in the HTTP API and in some errors, such as `"vector"`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scalar => "scalar",
            Self::Vector => "vector",
            Self::Matrix => "matrix",
            Self::String => "string",
        }
    }

    /// Returns the type name used in parse errors, such as `"instant vector"`.
    pub fn documented(self) -> &'static str {
        match self {
            Self::Scalar => "scalar",
            Self::Vector => "instant vector",
            Self::Matrix => "range vector",
            Self::String => "string",
        }
    }
}
