//! The planner, which converts a syntax tree to a plan.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, Matcher};

use super::calls;
use super::histogram_needs::HistogramNeeds;
use super::invariant::{should_evaluate_once, unwrapped};
use super::time::QueryTimes;
use super::{
    Aggregation, Grid, Node, NodeId, NodeInfo, Op, Plan, RangeFrom, RangeSource, RollupAccess,
    Scope, ScopeKind, Select, VectorBinary, VectorScalar,
};
use crate::ast::{
    Aggregate, AggregateOp, Binary, BinaryOp, Expr, ExprKind, RangeModifier, RangeSelector, Span,
    Subquery, UnaryOp, ValueType, VectorSelector,
};
use crate::classic::Conversion;
use crate::engine::{EngineOptions, Query};
use crate::part::Part;

/// Plans a query. If the query has a part, `expr` must be the subexpression of that part.
pub(crate) fn plan(options: &EngineOptions, query: &Query, expr: &Expr) -> Result<Plan, Error> {
    let kind = value_type(expr);
    let instant = query.step_ms == 0;
    if !instant && !matches!(kind, ValueType::Scalar | ValueType::Vector) {
        let name = if kind == ValueType::Matrix { "range vector" } else { "string" };
        return Err(Error::invalid(format!(
            "invalid expression type {name:?} for range query, must be Scalar or instant Vector"
        )));
    }
    let (grid, part) = (Grid::of(query), query.part.as_ref());
    let enclosing = part.map(|part| part.enclosing).unwrap_or_default();
    let lookback = query.lookback_ms.unwrap_or(options.lookback_ms);
    let times = enclosing.times.unwrap_or_else(|| QueryTimes::new(query));
    let whole = Scope { parent: 0, grid, kind: ScopeKind::Query };
    let planner = Planner {
        options,
        max_resolution: query.max_source_resolution,
        lookback,
        times,
        part,
        depth: Cell::new(0),
        scope: Cell::new(0),
        scopes: RefCell::new(vec![whole]),
        nodes: RefCell::default(),
    };
    let root = planner.node(expr, grid, enclosing.needs)?;
    let converts_histograms = options.histograms_as_classic
        && expr.selectors().into_iter().any(|s| Conversion::of(options, &s.matchers).is_some());
    Ok(Plan {
        root,
        converts_histograms,
        is_operand: part.is_some_and(|part| part.is_operand),
        nodes: planner.nodes.into_inner(),
        scopes: planner.scopes.into_inner(),
    })
}

/// Returns the type of value that an expression evaluates to.
pub(super) fn value_type(expr: &Expr) -> ValueType {
    match &expr.kind {
        ExprKind::Number { .. } => ValueType::Scalar,
        ExprKind::String(_) => ValueType::String,
        ExprKind::Selector(_) | ExprKind::Aggregate(_) => ValueType::Vector,
        ExprKind::Range(_) | ExprKind::Subquery(_) => ValueType::Matrix,
        ExprKind::Call(c) => c.func.returns,
        ExprKind::Unary(_, e) | ExprKind::Paren(e) => value_type(e),
        ExprKind::Binary(b) => match (value_type(&b.lhs), value_type(&b.rhs)) {
            (ValueType::Scalar, ValueType::Scalar) => ValueType::Scalar,
            _ => ValueType::Vector,
        },
    }
}

/// Returns the operator name of an expression. This is the PromQL name if there is one.
fn operator(expr: &Expr) -> &'static str {
    match &expr.kind {
        ExprKind::Number { .. } => "number",
        ExprKind::String(_) => "string",
        ExprKind::Selector(_) => "select",
        ExprKind::Range(_) => "range",
        ExprKind::Subquery(_) => "subquery",
        ExprKind::Call(c) => c.func.name,
        ExprKind::Aggregate(a) => a.op.as_str(),
        ExprKind::Binary(b) => b.op.as_str(),
        ExprKind::Unary(UnaryOp::Plus, _) => "+",
        ExprKind::Unary(UnaryOp::Minus, _) => "-",
        ExprKind::Paren(inner) => operator(unwrapped(inner)),
    }
}

/// The state used to build the plan of one query.
pub(super) struct Planner<'a> {
    pub(super) options: &'a EngineOptions,
    /// The query's `max_source_resolution`.
    pub(super) max_resolution: Option<Resolution>,
    pub(super) lookback: i64,
    pub(super) times: QueryTimes,
    part: Option<&'a Part>,
    /// Nesting depth of the expression being planned.
    depth: Cell<usize>,
    /// The index in `scopes` of the grid (sequence of evaluation times) for which nodes are
    /// currently being planned.
    scope: Cell<usize>,
    scopes: RefCell<Vec<Scope>>,
    nodes: RefCell<Vec<NodeInfo>>,
}

/// Maximum nesting depth of an expression. Plans are traversed recursively, so this prevents stack
/// overflows. Chains of binary operators are traversed in a loop and do not count.
const MAX_DEPTH: usize = 64;

/// The result of planning an expression: either only its operator or a complete node.
enum Planned {
    Op(Op),
    Node(Node),
}

impl Planner<'_> {
    /// Registers a plan node and returns its ID.
    fn add_node(&self, span: Span, operator: &'static str, needs: HistogramNeeds) -> NodeId {
        let mut nodes = self.nodes.borrow_mut();
        nodes.push(NodeInfo { span, operator, needs });
        nodes.len() - 1
    }

    /// Registers `grid` as a child of the current grid, and makes it the current grid while the
    /// closure `plan` runs.
    fn in_scope<T>(&self, grid: Grid, kind: ScopeKind, plan: impl FnOnce() -> T) -> T {
        let parent = self.scope.get();
        let mut scopes = self.scopes.borrow_mut();
        scopes.push(Scope { parent, grid, kind });
        self.scope.set(scopes.len() - 1);
        drop(scopes);
        let planned = plan();
        self.scope.set(parent);
        planned
    }

    /// Returns whether the current scope is inside a subquery.
    fn in_subquery(&self) -> bool {
        self.part.is_some_and(|part| part.enclosing.in_subquery)
            || super::scope::is_in_subquery(&self.scopes.borrow(), self.scope.get())
    }

    /// Returns the matchers that a selector passes to the source.
    fn matchers(&self, matchers: &[Matcher]) -> Arc<[Matcher]> {
        self.part.map_or_else(|| matchers.into(), |part| part.remaining_matchers(matchers))
    }

    /// Plans an expression for evaluation at the times in `grid`. An expression that has the same
    /// value at every step (a step-invariant expression) is planned for the first step only.
    pub(super) fn node(
        &self,
        expr: &Expr,
        grid: Grid,
        needs: HistogramNeeds,
    ) -> Result<Node, Error> {
        if self.depth.get() >= MAX_DEPTH {
            let message = format!("expression is nested more than {MAX_DEPTH} levels deep");
            return Err(Error::invalid(message));
        }
        self.depth.set(self.depth.get() + 1);
        let node = self.plan_invariant_or_stepwise(expr, grid, needs);
        self.depth.set(self.depth.get() - 1);
        node
    }

    fn plan_invariant_or_stepwise(
        &self,
        expr: &Expr,
        grid: Grid,
        needs: HistogramNeeds,
    ) -> Result<Node, Error> {
        if !grid.is_instant() && should_evaluate_once(expr, &self.times) {
            let once = Grid { steps: 1, end: grid.start, ..grid };
            let inner =
                self.in_scope(once, ScopeKind::Once, || self.plan_stepwise(expr, once, needs))?;
            let (span, value_type) = (inner.span, inner.value_type);
            let op = match inner.op {
                Op::Number(v) => Op::Number(v),
                _ => Op::Invariant(Box::new(inner)),
            };
            let (id, scope) = (self.add_node(span, "once", needs), self.scope.get());
            return Ok(Node { id, scope, span, value_type, grid, op });
        }
        self.plan_stepwise(expr, grid, needs)
    }

    /// Plans an expression like [`Self::node`] and boxes the result.
    pub(super) fn boxed(
        &self,
        expr: &Expr,
        grid: Grid,
        needs: HistogramNeeds,
    ) -> Result<Box<Node>, Error> {
        self.node(expr, grid, needs).map(Box::new)
    }

    fn plan_stepwise(&self, expr: &Expr, grid: Grid, needs: HistogramNeeds) -> Result<Node, Error> {
        let op = match self.operation(expr, grid, needs) {
            Ok(Planned::Op(op)) => op,
            Ok(Planned::Node(node)) => return Ok(node),
            Err(e) if e.kind == ErrorKind::Execution => Op::Fail(e),
            Err(e) => return Err(e),
        };
        let (id, scope) = (self.add_node(expr.span, operator(expr), needs), self.scope.get());
        Ok(Node { id, scope, span: expr.span, value_type: value_type(expr), grid, op })
    }

    fn operation(&self, expr: &Expr, grid: Grid, needs: HistogramNeeds) -> Result<Planned, Error> {
        Ok(Planned::Op(match &expr.kind {
            ExprKind::Number { value, duration: _ } => Op::Number(*value),
            ExprKind::String(s) => Op::String(s.clone()),
            ExprKind::Selector(s) => Op::Select(self.select(s, needs)?),
            ExprKind::Range(_) | ExprKind::Subquery(_) => {
                Op::Matrix(self.range_source(expr, grid, needs, RollupAccess::RAW)?)
            }
            ExprKind::Call(c) => calls::call(self, c, grid, needs)?,
            ExprKind::Aggregate(a) => self.aggregate((a, expr.span), grid, needs)?,
            ExprKind::Binary(_) => return self.chain(expr, grid, needs).map(Planned::Node),
            ExprKind::Paren(e) => return self.plan_stepwise(e, grid, needs).map(Planned::Node),
            ExprKind::Unary(UnaryOp::Plus, e) => {
                let inner = self.plan_stepwise(e, grid, needs)?;
                match inner.value_type {
                    ValueType::Vector => Op::Plus(Box::new(inner)),
                    _ => return Ok(Planned::Node(Node { span: expr.span, ..inner })),
                }
            }
            ExprKind::Unary(UnaryOp::Minus, e) => {
                let arg = self.boxed(e, grid, needs)?;
                match (&arg.op, arg.value_type) {
                    (Op::Number(v), _) => Op::Number(-v),
                    (_, ValueType::Scalar) => Op::ScalarNegate(arg),
                    _ => Op::Negate(arg),
                }
            }
        }))
    }

    /// Plans an instant vector selector.
    pub(super) fn select(
        &self,
        s: &VectorSelector,
        needs: HistogramNeeds,
    ) -> Result<Select, Error> {
        let VectorSelector { matchers, shift, extended, .. } = s;
        // As in Prometheus, `anchored` has no effect on an instant selector.
        let smoothed = *extended == Some(RangeModifier::Smoothed);
        // In a subquery, Prometheus fetches data from before the first step. Fetch at least 1 ms
        // earlier, so that a sample at exactly that step is found even with a lookback of 0.
        let later = shift.at.is_none() && self.in_subquery();
        Ok(Select {
            matchers: self.matchers(matchers),
            lookup: self.times.lookup(shift)?,
            lookback: self.lookback,
            fetch_lookback: self.lookback.max(later.into()),
            smoothed,
            stats_only: needs.stats_only(),
            max_resolution: self.max_resolution,
        })
    }

    /// Plans a range selector or subquery. `access` describes the rollup data that the consuming
    /// function reads.
    pub(super) fn range_source(
        &self,
        expr: &Expr,
        grid: Grid,
        needs: HistogramNeeds,
        access: RollupAccess,
    ) -> Result<RangeSource, Error> {
        match &unwrapped(expr).kind {
            ExprKind::Range(r) => {
                let RangeSelector { selector, selector_span: _, range } = &**r;
                let VectorSelector { matchers, shift, extended, .. } = selector;
                Ok(RangeSource {
                    id: self.add_node(expr.span, "range", needs),
                    scope: self.scope.get(),
                    lookup: self.times.lookup(shift)?,
                    range: self.times.duration(range, false)?,
                    extended: *extended,
                    lookback: self.lookback,
                    from: RangeFrom::Series {
                        matchers: self.matchers(matchers),
                        stats_only: needs.stats_only(),
                        rollups: access.up_to(self.max_resolution),
                    },
                })
            }
            ExprKind::Subquery(s) => self.subquery(s, expr.span, grid),
            ExprKind::Number { .. }
            | ExprKind::String(_)
            | ExprKind::Selector(_)
            | ExprKind::Call(_)
            | ExprKind::Aggregate(_)
            | ExprKind::Binary(_)
            | ExprKind::Unary(..)
            | ExprKind::Paren(_) => Err(Error::invalid("expected a range vector as argument")),
        }
    }

    /// Plans a subquery. The inner expression is evaluated at multiples of the subquery step, up to
    /// the end of the range of the last step in `grid`.
    fn subquery(&self, s: &Subquery, span: Span, grid: Grid) -> Result<RangeSource, Error> {
        let Subquery { expr: inner, range, step, shift } = s;
        let lookup = self.times.lookup(shift)?;
        let range = self.times.duration(range, false)?;
        let step = match step {
            Some(step) => self.times.duration(step, false)?,
            None => self.options.default_subquery_step_ms,
        };
        if step <= 0 {
            return Err(Error::invalid("subquery step must be at least one millisecond"));
        }
        let (first, last) = lookup.span(&grid);
        let bound = first.saturating_sub(range);
        let mut start = step * (bound / step);
        if start <= bound {
            start = start.saturating_add(step);
        }
        let inner_grid = match grid.steps {
            0 => Grid { start, step, steps: 0, end: last },
            _ => Grid::range(start, last, step),
        };
        let kind = ScopeKind::Subquery { lookup, range };
        let plan = || self.boxed(inner, inner_grid, HistogramNeeds::Subquery);
        let from = RangeFrom::Subquery(self.in_scope(inner_grid, kind, plan)?);
        let (id, scope) =
            (self.add_node(span, "subquery", HistogramNeeds::Subquery), self.scope.get());
        let lookback = self.lookback;
        Ok(RangeSource { id, scope, lookup, range, extended: None, lookback, from })
    }

    fn aggregate(
        &self,
        (a, span): (&Aggregate, Span),
        grid: Grid,
        needs: HistogramNeeds,
    ) -> Result<Op, Error> {
        let Aggregate { op, param, expr, without, grouping, names: _ } = a;
        let mut grouping = grouping.clone();
        grouping.sort();
        let arg = self.node(unwrapped(expr), grid, needs.of(op.as_str()))?;
        let param = match param {
            Some(p) => Some(self.node(unwrapped(p), grid, needs)?),
            None => None,
        };
        if *op == AggregateOp::CountValues {
            let label = match param.as_ref().map(|p| &p.op) {
                Some(Op::String(label)) => label.as_slice(),
                _ => &[],
            };
            if calls::label_name(label).is_none() {
                let label = crate::parse::quote_bytes(label);
                return Err(Error::execution(format!("invalid label name {label}")));
            }
        }
        let with_counts = *op == AggregateOp::Avg
            && self.part.is_some_and(|part| part.divides_average && part.span == span);
        let (op, without) = (if with_counts { AggregateOp::Sum } else { *op }, *without);
        Ok(Op::Aggregate(Box::new(Aggregation { op, arg, param, without, grouping, with_counts })))
    }

    /// Plans a chain of binary operators, such as `a + b + c`, starting from the leftmost operand.
    fn chain(&self, expr: &Expr, grid: Grid, needs: HistogramNeeds) -> Result<Node, Error> {
        let mut links = Vec::new();
        let (mut end, mut needs) = (expr, needs);
        while let ExprKind::Binary(b) = &end.kind {
            // If the remaining left part of the chain has the same value at every step, stop here
            // so that it is planned to be evaluated only once.
            if !links.is_empty() && grid.steps > 1 && should_evaluate_once(end, &self.times) {
                break;
            }
            needs = needs.of(b.op.as_str());
            links.push((end, b, needs));
            end = &b.lhs;
        }
        let mut left = self.node(end, grid, needs)?;
        while let Some((expr, b, needs)) = links.pop() {
            let right = self.node(&b.rhs, grid, needs)?;
            let op = Self::binary(b, left, right)?;
            let (id, scope) = (self.add_node(expr.span, operator(expr), needs), self.scope.get());
            let span = expr.span;
            left = Node { id, scope, span, value_type: value_type(expr), grid, op };
        }
        Ok(left)
    }

    fn binary(b: &Binary, left: Node, right: Node) -> Result<Op, Error> {
        let Binary { op, lhs: _, rhs: _, return_bool, matching } = b;
        let (op, return_bool) = (*op, *return_bool);
        Ok(match (left.value_type, right.value_type) {
            (ValueType::Scalar, ValueType::Scalar) => {
                if op.is_trim() {
                    let op = op.as_str();
                    let message = format!("operator {op:?} not allowed for Scalar operations");
                    return Err(Error::execution(message));
                }
                if let (Op::Number(l), Op::Number(r)) = (&left.op, &right.op) {
                    return Ok(Op::Number(crate::eval::number::binary(op, *l, *r)));
                }
                Op::ScalarBinary(op, Box::new(left), Box::new(right))
            }
            (ValueType::Scalar, _) => Op::VectorScalar(Box::new(VectorScalar {
                op,
                vector: right,
                scalar: left,
                swapped: true,
                return_bool,
            })),
            (_, ValueType::Scalar) => Op::VectorScalar(Box::new(VectorScalar {
                op,
                vector: left,
                scalar: right,
                swapped: false,
                return_bool,
            })),
            _ => {
                let Some(matching) = matching.clone() else {
                    return Err(Error::invalid(
                        "invalid syntax tree: a vector operation lacks its matching options",
                    ));
                };
                let (lhs, rhs) = (left, right);
                let binary = VectorBinary { op, lhs, rhs, return_bool, matching };
                Op::VectorBinary(Box::new(binary))
            }
        })
    }
}

/// Returns the labels of the series that `absent` produces.
///
/// A label is included if its first matcher is `=` and no later matcher has the same label name.
/// The order of matchers is therefore significant. Like Prometheus' storage, this function first
/// moves the matchers that also match series without their label to the end.
pub(super) fn absent_labels(matchers: &[Matcher]) -> varve_model::Labels {
    use varve_model::MatchOp::{NotEqual, NotRegex};
    let is_subtractive = |m: &&Matcher| {
        let mut same = matchers.iter().filter(|other| other.name() == m.name());
        let negative = matches!(m.op(), NotEqual | NotRegex) && m.matches_empty();
        negative || same.all(Matcher::matches_empty)
    };
    let (last, first): (Vec<&Matcher>, Vec<&Matcher>) = matchers.iter().partition(is_subtractive);
    let matchers = first.into_iter().chain(last);
    let mut builder = varve_model::Labels::empty().builder();
    let mut seen: Vec<&str> = Vec::new();
    for m in matchers.filter(|m| !varve_model::is_metadata_label(m.name())) {
        if m.op() == varve_model::MatchOp::Equal && !seen.contains(&m.name()) {
            builder.set(m.name(), m.value());
            seen.push(m.name());
        } else {
            builder.remove(m.name());
        }
    }
    builder.build()
}

/// Returns whether an operator changes the meaning of a metric, so that its name must be dropped.
pub(crate) fn changes_schema(op: BinaryOp) -> bool {
    match op {
        BinaryOp::Add
        | BinaryOp::Sub
        | BinaryOp::Mul
        | BinaryOp::Div
        | BinaryOp::Mod
        | BinaryOp::Pow
        | BinaryOp::Atan2
        | BinaryOp::BitAnd
        | BinaryOp::BitOr
        | BinaryOp::BitXor => true,
        BinaryOp::Eq
        | BinaryOp::Ne
        | BinaryOp::Lt
        | BinaryOp::Le
        | BinaryOp::Gt
        | BinaryOp::Ge
        | BinaryOp::And
        | BinaryOp::Or
        | BinaryOp::Unless
        | BinaryOp::TrimUpper
        | BinaryOp::TrimLower => false,
    }
}
