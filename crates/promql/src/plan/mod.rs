//! The query plan: a tree of operators with all times and durations resolved.
//!
//! Every node has a grid, which is the sequence of times at which the node is evaluated. Durations,
//! `@` modifiers and offsets are plain numbers. A subexpression that has the same value at every
//! step is called step-invariant. It is wrapped in `Op::Invariant` and uses a grid with a single
//! step. Unsupported expressions are rejected during planning. The `build` module creates the plan
//! from the syntax tree.

mod build;
mod calls;
mod common;
mod division;
mod duplicates;
mod enclosing;
mod flow;
mod histogram_needs;
mod info;
mod inputs;
mod invariant;
mod leaves;
mod lifetime;
mod member_label;
mod rollups;
mod scope;
mod shardable;
mod splittable;
mod time;

pub(crate) use build::{changes_schema, plan};
pub(crate) use common::{CommonId, Occurrence};
pub(crate) use division::{PlannedPart, Restrictions};
pub(crate) use enclosing::Enclosing;
pub(crate) use flow::{Flow, KeyNames};
pub(crate) use inputs::Input;
pub(crate) use leaves::{Leaf, SampleUsage};
pub(crate) use rollups::RollupAccess;
pub(crate) use scope::{Kind as ScopeKind, Scope};
pub(crate) use shardable::Shardable;

use std::sync::Arc;

use varve_model::rollup::Resolution;
use varve_model::{Error, Labels, Matcher, TimeRange};

use self::histogram_needs::HistogramNeeds;
use crate::ast::{AggregateOp, BinaryOp, RangeModifier, Span, ValueType, VectorMatching};
use crate::engine::Query;
use crate::source::{Ranges, Rollups, Selection};

/// A sequence of `steps` evaluation times: `start`, `start + step`, and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grid {
    /// First evaluation time, in milliseconds since the epoch.
    pub(crate) start: i64,
    /// Interval between steps, in milliseconds. Meaningless if there are fewer than two steps.
    pub(crate) step: i64,
    /// Number of steps. Can be 0 for a subquery whose range contains no step.
    pub(crate) steps: usize,
    /// The requested end time. The last step may be earlier.
    pub(crate) end: i64,
}

impl Grid {
    /// Returns the evaluation times of a query.
    pub(crate) fn of(query: &Query) -> Self {
        match query.step_ms {
            0 => Self::instant(query.start_ms),
            step => Self::range(query.start_ms, query.end_ms, step),
        }
    }

    /// Creates a grid with a single evaluation time.
    pub(crate) fn instant(time: i64) -> Self {
        Self { start: time, step: 1, steps: 1, end: time }
    }

    /// Creates a grid with a step every `step` milliseconds from `start` to `end`, inclusive.
    pub(crate) fn range(start: i64, end: i64, step: i64) -> Self {
        let steps = match end.checked_sub(start) {
            Some(d) if d >= 0 && step > 0 => usize::try_from(d / step).map_or(0, |n| n + 1),
            _ => 0,
        };
        Self { start, step: step.max(1), steps, end }
    }

    /// Returns the evaluation time of the step with the given index.
    pub(crate) fn time(&self, step: usize) -> i64 {
        self.start.saturating_add(self.step.saturating_mul(step as i64))
    }

    /// Returns the last evaluation time, or `start` if there are no steps.
    pub(crate) fn last(&self) -> i64 {
        self.time(self.steps.saturating_sub(1))
    }

    /// Returns whether the requested start and end are equal.
    ///
    /// A grid whose end is after its start is not instant, even if it has only one step. Prometheus
    /// also evaluates such a grid as a range.
    pub(crate) fn is_instant(&self) -> bool {
        self.start == self.end
    }
}

/// Resolved `offset` and `@` modifiers. The step at time `t` reads data at `at.unwrap_or(t) -
/// offset`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lookup {
    pub(crate) at: Option<i64>,
    pub(crate) offset: i64,
}

impl Lookup {
    /// Returns the time at which data is read for the step at time `t`.
    pub(crate) fn of(&self, t: i64) -> i64 {
        self.at.unwrap_or(t).saturating_sub(self.offset)
    }

    /// Returns the time ranges of the given length that the steps of `grid` read.
    fn ranges(&self, grid: &Grid, length: i64) -> Ranges {
        let count = if self.at.is_some() { grid.steps.min(1) } else { grid.steps };
        let step = if count > 1 { grid.step } else { 0 };
        Ranges { end: self.of(grid.start), step, count, length }
    }

    /// Returns the times at which data is read for the first and last step of `grid`.
    pub(crate) fn span(&self, grid: &Grid) -> (i64, i64) {
        (self.of(grid.start), self.of(grid.last()))
    }
}

/// A planned query.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The root node, which produces the query result.
    pub(crate) root: Node,
    /// Descriptions of all plan nodes, indexed by [`NodeId`].
    pub(crate) nodes: Vec<NodeInfo>,
    /// All grids (sequences of evaluation times) of the plan, indexed by `ScopeId`. The query's own
    /// grid comes first. The grid of a subquery or step-invariant subexpression comes after the
    /// grid of the enclosing expression.
    pub(crate) scopes: Vec<Scope>,
    /// Whether a selector also returns classic series that are converted from native histograms.
    pub(crate) converts_histograms: bool,
    /// Whether the result is the input of further operators in another plan.
    pub(crate) is_operand: bool,
}

/// The description of a plan node, used in explain output and memory limit errors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeInfo {
    /// Position of the node's expression in the query.
    pub(crate) span: Span,
    /// Name of the operator. This is the PromQL name if there is one.
    pub(crate) operator: &'static str,
    /// The parts of histograms that the enclosing expression needs.
    needs: HistogramNeeds,
}

/// The index of a plan node in [`Plan::nodes`].
pub(crate) type NodeId = usize;

/// The index of a grid (a sequence of evaluation times) in `Plan::scopes`.
pub(crate) type ScopeId = usize;

/// A plan node: an operator with its inputs and evaluation times.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    /// The index of this node's `grid` in `Plan::scopes`.
    pub(crate) scope: ScopeId,
    /// Position of the node's expression in the query.
    pub(crate) span: Span,
    pub(crate) value_type: ValueType,
    /// The times at which the node is evaluated.
    pub(crate) grid: Grid,
    pub(crate) op: Op,
}

/// The operator of a plan node.
#[derive(Debug)]
pub(crate) enum Op {
    // Operators that produce scalars.
    Number(f64),
    String(Vec<u8>),
    Time,
    ScalarOf(Box<Node>),
    ScalarBinary(BinaryOp, Box<Node>, Box<Node>),
    ScalarNegate(Box<Node>),
    MinOf(Box<Node>, Box<Node>),
    MaxOf(Box<Node>, Box<Node>),
    /// A scalar or vector that has the same value at every step. It is evaluated once, and the
    /// result is repeated.
    Invariant(Box<Node>),
    // Operators that produce instant vectors.
    VectorOf(Box<Node>),
    Select(Select),
    Timestamp(Select),
    StartTimestamp(Select),
    /// `timestamp` applied to an expression other than a selector. Returns the time of the step.
    TimestampOf(Box<Node>),
    Range(Box<RangeCall>),
    Absent(Box<Node>, Labels),
    AbsentOverTime(Box<RangeSource>, Labels),
    Map(fn(f64) -> f64, Box<Node>),
    Clamp(Box<Node>, Option<Box<Node>>, Option<Box<Node>>),
    Round(Box<Node>, Option<Box<Node>>),
    Date(DatePart, Option<Box<Node>>),
    HistogramMap(HistogramMap, Box<Node>),
    HistogramQuantile(Box<Node>, Box<Node>),
    HistogramQuantiles(Box<Node>, String, Vec<Node>),
    HistogramFraction(Box<Node>, Box<Node>, Box<Node>),
    LabelReplace(Box<LabelReplace>),
    LabelJoin(Box<LabelJoin>),
    Sort {
        arg: Box<Node>,
        descending: bool,
    },
    SortByLabel {
        arg: Box<Node>,
        labels: Vec<String>,
        descending: bool,
    },
    Info(Box<Info>),
    Negate(Box<Node>),
    /// Unary plus, which returns its input unchanged. The node exists so that the positions in
    /// annotations include the `+` sign, as in Prometheus.
    Plus(Box<Node>),
    /// An operator that always returns an empty vector. Its input is evaluated only to report
    /// errors and annotations.
    Unused(Box<Node>),
    VectorScalar(Box<VectorScalar>),
    VectorBinary(Box<VectorBinary>),
    Aggregate(Box<Aggregation>),
    // Operators that produce range vectors. They only occur at the root of an instant query.
    Matrix(RangeSource),
    /// An empty vector. The `info` function uses it as a placeholder when it selects info series.
    Empty,
    /// An expression that cannot be evaluated. The error is deferred until evaluation reaches this
    /// node, because an earlier node may fail with a different error.
    Fail(Error),
}

/// An instant vector selector.
#[derive(Debug)]
pub(crate) struct Select {
    pub(crate) matchers: Arc<[Matcher]>,
    pub(crate) lookup: Lookup,
    /// Lookback delta, in milliseconds.
    pub(crate) lookback: i64,
    /// How long before the first step to start fetching samples, in milliseconds.
    ///
    /// This differs from `lookback` only if `lookback` is 0. A step then still uses a sample at
    /// exactly its own time, provided that the sample was fetched.
    pub(crate) fetch_lookback: i64,
    /// Whether the selector has the `smoothed` modifier.
    pub(crate) smoothed: bool,
    /// Whether only the count and sum of histograms are needed.
    pub(crate) stats_only: bool,
    /// The query's `max_source_resolution`.
    pub(crate) max_resolution: Option<Resolution>,
}

/// The input of a range function: a range selector or a subquery.
#[derive(Debug)]
pub(crate) struct RangeSource {
    pub(crate) id: NodeId,
    /// The index in `Plan::scopes` of the grid that holds the evaluation times of the enclosing
    /// function.
    pub(crate) scope: ScopeId,
    pub(crate) lookup: Lookup,
    /// Length of each range window, in milliseconds.
    pub(crate) range: i64,
    /// The `anchored` or `smoothed` modifier, if present.
    pub(crate) extended: Option<RangeModifier>,
    /// Maximum distance from an `anchored` or `smoothed` window at which samples are used, in
    /// milliseconds.
    pub(crate) lookback: i64,
    pub(crate) from: RangeFrom,
}

/// The origin of the samples in a range.
#[derive(Debug)]
pub(crate) enum RangeFrom {
    /// Samples read from storage.
    Series { matchers: Arc<[Matcher]>, stats_only: bool, rollups: Rollups },
    /// Samples produced by a subquery, which evaluates the inner expression at its own steps.
    Subquery(Box<Node>),
}

/// A call to a range function, with any scalar arguments.
#[derive(Debug)]
pub(crate) struct RangeCall {
    pub(crate) func: RangeFn,
    pub(crate) source: RangeSource,
    /// The scalar arguments, in order.
    pub(crate) params: Vec<Node>,
    /// Position of the first argument in the query.
    pub(crate) first_arg: Span,
}

/// A function that takes a range vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RangeFn {
    Rate,
    Increase,
    Delta,
    Irate,
    Idelta,
    Resets,
    Changes,
    Deriv,
    PredictLinear,
    DoubleExponentialSmoothing,
    Sum,
    Avg,
    Min,
    Max,
    Count,
    First,
    Last,
    Present,
    Stddev,
    Stdvar,
    Quantile,
    Mad,
    TsOfFirst,
    TsOfLast,
    TsOfMin,
    TsOfMax,
    Integral,
}

impl RangeFn {
    /// Returns whether the function preserves the metric name.
    pub(crate) fn keeps_name(self) -> bool {
        matches!(self, Self::First | Self::Last)
    }
}

/// A date or time component returned by a date function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DatePart {
    DaysInMonth,
    DayOfMonth,
    DayOfWeek,
    DayOfYear,
    Hour,
    Minute,
    Month,
    Year,
}

/// A function that maps a native histogram to a float.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistogramMap {
    Count,
    Sum,
    Avg,
    Stddev,
    Stdvar,
}

/// A call to `label_replace(arg, dst, replacement, src, regex)`.
#[derive(Debug)]
pub(crate) struct LabelReplace {
    pub(crate) arg: Node,
    pub(crate) dst: String,
    pub(crate) replacement: String,
    pub(crate) src: String,
    pub(crate) regex: varve_model::Replacer,
}

/// A call to `label_join(arg, dst, separator, src...)`.
#[derive(Debug)]
pub(crate) struct LabelJoin {
    pub(crate) arg: Node,
    pub(crate) dst: String,
    pub(crate) separator: String,
    pub(crate) src: Vec<String>,
}

/// A call to `info(arg, selector)`.
#[derive(Debug)]
pub(crate) struct Info {
    pub(crate) arg: Node,
    /// The matchers of the second argument.
    pub(crate) matchers: Vec<Matcher>,
    /// The `offset` and `@` modifiers used to select the info series.
    pub(crate) lookup: Lookup,
    pub(crate) lookback: i64,
    /// The query's `max_source_resolution`, which also applies to the info series.
    pub(crate) max_resolution: Option<Resolution>,
}

/// A binary operation between a vector and a scalar.
#[derive(Debug)]
pub(crate) struct VectorScalar {
    pub(crate) op: BinaryOp,
    pub(crate) vector: Node,
    pub(crate) scalar: Node,
    /// Whether the scalar is the left operand.
    pub(crate) swapped: bool,
    pub(crate) return_bool: bool,
}

/// A binary operation between two vectors.
#[derive(Debug)]
pub(crate) struct VectorBinary {
    pub(crate) op: BinaryOp,
    pub(crate) lhs: Node,
    pub(crate) rhs: Node,
    pub(crate) return_bool: bool,
    pub(crate) matching: VectorMatching,
}

/// An aggregation.
#[derive(Debug)]
pub(crate) struct Aggregation {
    pub(crate) op: AggregateOp,
    pub(crate) arg: Node,
    /// The parameter, if any. It is a string for `count_values` and a scalar otherwise.
    pub(crate) param: Option<Node>,
    pub(crate) without: bool,
    /// The label names in the `by` or `without` clause, sorted.
    pub(crate) grouping: Vec<String>,
    /// Whether the result also has the count of each group; see [`Part::divides_average`](crate::part::Part).
    pub(crate) with_counts: bool,
}

impl Aggregation {
    /// Returns the label in which `count_values` stores the values, or `None` for other operators.
    pub(crate) fn value_label(&self) -> Option<&str> {
        match &self.param.as_ref()?.op {
            Op::String(label) => calls::label_name(label),
            _ => None,
        }
    }
}

impl Select {
    /// Returns the time range of the samples needed to evaluate the selector on `grid`.
    pub(crate) fn fetch(&self, grid: &Grid) -> TimeRange {
        let (first, last) = self.lookup.span(grid);
        let end = if self.smoothed { last.saturating_add(self.lookback) } else { last };
        TimeRange::new(first.saturating_sub(self.fetch_lookback), end)
    }

    /// Returns the times that the steps of `grid` read, as ranges of length 0.
    pub(crate) fn ranges(&self, grid: &Grid) -> Ranges {
        self.lookup.ranges(grid, 0)
    }

    /// Returns the selection to request from storage.
    pub(crate) fn selection(&self, grid: &Grid) -> Selection {
        let ranges = vec![self.ranges(grid)];
        let rollups = Rollups { ranges, ..RollupAccess::SAMPLES.up_to(self.max_resolution) };
        let newest_only = grid.steps == 1 && !self.smoothed;
        Selection { matchers: self.matchers.clone(), range: self.fetch(grid), rollups, newest_only }
    }
}

impl RangeSource {
    /// Returns the selection to request from storage, or `None` for a subquery.
    pub(crate) fn selection(&self, grid: &Grid) -> Option<Selection> {
        let RangeFrom::Series { matchers, rollups, .. } = &self.from else { return None };
        let rollups = Rollups { ranges: vec![self.ranges(grid)], ..rollups.clone() };
        Some(Selection::new(matchers.clone(), self.fetch(grid), rollups))
    }

    /// Returns the time range of the samples needed for all range windows on `grid`.
    pub(crate) fn fetch(&self, grid: &Grid) -> TimeRange {
        let (first, last) = self.lookup.span(grid);
        let (before, after) = self.margins();
        let start = first.saturating_sub(self.range).saturating_sub(before);
        TimeRange::new(start, last.saturating_add(after))
    }

    /// Returns the range windows for all steps of `grid`.
    pub(crate) fn ranges(&self, grid: &Grid) -> Ranges {
        self.lookup.ranges(grid, self.range)
    }

    /// Returns how far before and after a range window samples are needed, in milliseconds.
    pub(crate) fn margins(&self) -> (i64, i64) {
        match self.extended {
            None => (0, 0),
            Some(RangeModifier::Anchored) => (self.lookback, 0),
            Some(RangeModifier::Smoothed) => (self.lookback, self.lookback),
        }
    }
}
