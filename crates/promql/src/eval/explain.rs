//! Builds the explain output: the plan with the estimated and measured cost of each node.
//!
//! Storage estimates the reads of each selector from its indexes. For every other node, the
//! estimate is an upper bound that assumes that no input series are merged. Operators that return
//! at most one series are estimated at one series.

use std::collections::HashSet;

use super::context::Context;
use super::estimates::Estimates;
use crate::ast::{AggregateOp, BinaryOp, Span, ValueType};
use crate::explain::{Cost, PlanNode};
use crate::plan::{Grid, Input, Node, NodeId, Op, Plan, RangeSource};
use crate::source::Estimate;

/// Time to read, decode and merge one sample, in nanoseconds. This and `CELL_NANOS` were measured
/// with `analyze` on blocks with a 15 s scrape interval.
const SAMPLE_NANOS: f64 = 10.0;
/// Time that an operator takes per series and step, in nanoseconds.
const CELL_NANOS: f64 = 6.0;
/// Memory size of a sample, in bytes.
const SAMPLE_BYTES: u64 = 16;
/// Memory size per series and step, in bytes.
const CELL_BYTES: u64 = 8;
/// Approximate memory size of the labels of a series, in bytes.
const LABELS_BYTES: u64 = 256;

/// Maximum length of a node's text, in bytes. Each ancestor of a node repeats the node's text.
const MAX_TEXT_BYTES: usize = 1 << 10;

fn abbreviate(text: &str) -> String {
    match text.len() > MAX_TEXT_BYTES {
        true => format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]),
        false => text.to_owned(),
    }
}

/// The builder that converts a plan to a tree of [`PlanNode`]s.
pub(crate) struct PlanExplainer<'a> {
    text: &'a str,
    plan: &'a Plan,
    estimates: &'a Estimates,
    /// The context of the evaluation, if the query was evaluated.
    measured: Option<&'a Context<'a>>,
    /// The nodes that reuse the result of an identical earlier node.
    repeated: HashSet<NodeId>,
}

impl<'a> PlanExplainer<'a> {
    pub(crate) fn new(
        (text, plan): (&'a str, &'a Plan),
        estimates: &'a Estimates,
        measured: Option<&'a Context<'a>>,
    ) -> Self {
        Self { text, plan, estimates, measured, repeated: plan.common_subexprs(text).repeated() }
    }

    /// Returns the explain output for the whole plan.
    pub(crate) fn root(&self) -> PlanNode {
        self.node(&self.plan.root)
    }

    fn node(&self, node: &Node) -> PlanNode {
        let of = |input| match input {
            Input::Node(input) => self.node(input),
            Input::Range(source) => self.range(source, node.grid),
        };
        let children: Vec<PlanNode> = node.inputs().into_iter().map(of).collect();
        let (read, steps) = (self.estimates.reads[node.id], node.grid.steps);
        let series = read.map_or_else(|| series_upper_bound(node, &children), |read| read.series);
        let (read, children) = match self.repeated.contains(&node.id) {
            true => (None, Vec::new()),
            false => (read, children),
        };
        let cost = Self::cost(read, series, steps, &children);
        let members = self.estimates.members(node.id);
        PlanNode { members, ..self.plan_node((node.id, node.span), steps, cost, children) }
    }

    fn range(&self, source: &RangeSource, grid: Grid) -> PlanNode {
        let children: Vec<PlanNode> =
            source.subquery().map(|node| self.node(node)).into_iter().collect();
        let (read, span) = (self.estimates.reads[source.id], self.plan.nodes[source.id].span);
        let series = read.map_or_else(|| max_series(&children), |read| read.series);
        let cost = Self::cost(read, series, grid.steps, &children);
        self.plan_node((source.id, span), grid.steps, cost, children)
    }

    /// Estimates the cost of a node that produces the given number of series.
    fn cost(read: Option<Estimate>, series: u64, steps: usize, children: &[PlanNode]) -> Cost {
        let children_seconds: f64 = children.iter().map(|p| p.estimated.seconds).sum();
        let cells = series.saturating_mul(steps as u64);
        let produced = Estimate { series, samples: cells, ..Estimate::default() };
        let Estimate { samples, bytes, requests, resolutions, .. } = read.unwrap_or(produced);
        let samples_read = if read.is_some() { samples } else { 0 };
        let memory = bytes
            .saturating_add(samples_read.saturating_mul(SAMPLE_BYTES))
            .saturating_add(cells.saturating_mul(CELL_BYTES))
            .saturating_add(series.saturating_mul(LABELS_BYTES));
        let nanos = samples_read as f64 * SAMPLE_NANOS + cells as f64 * CELL_NANOS;
        let seconds = children_seconds + nanos / 1e9;
        Cost { series, samples, bytes, requests, memory, resolutions, seconds }
    }

    fn plan_node(
        &self,
        (node_id, span): (NodeId, Span),
        steps: usize,
        estimated: Cost,
        children: Vec<PlanNode>,
    ) -> PlanNode {
        PlanNode {
            operator: match self.repeated.contains(&node_id) {
                true => "reuse",
                false => self.plan.nodes[node_id].operator,
            },
            span,
            text: abbreviate(
                self.text.get(span.start as usize..span.end as usize).unwrap_or_default(),
            ),
            steps,
            members: Vec::new(),
            estimated,
            measured: self.measured.and_then(|ctx| ctx.cost(node_id)),
            children,
        }
    }
}

/// Returns the highest estimated series count among the given nodes.
fn max_series(children: &[PlanNode]) -> u64 {
    children.iter().map(|p| p.estimated.series).max().unwrap_or(1)
}

/// Returns an upper bound for the number of series that a node produces.
fn series_upper_bound(node: &Node, children: &[PlanNode]) -> u64 {
    let one = match &node.op {
        Op::Empty | Op::Unused(_) => return 0,
        Op::Absent(..) | Op::AbsentOverTime(..) | Op::VectorOf(_) | Op::Date(_, None) => true,
        Op::Aggregate(a) if a.op == AggregateOp::CountValues => {
            return max_series(children).saturating_mul(node.grid.steps as u64);
        }
        Op::Aggregate(a) => !a.op.selects_series() && a.grouping.is_empty() && !a.without,
        Op::HistogramQuantiles(_, _, quantiles) => {
            return max_series(children).saturating_mul(quantiles.len() as u64);
        }
        Op::VectorBinary(_) | Op::VectorScalar(_) if unions_operands(node) => {
            return children.iter().map(|p| p.estimated.series).fold(0, u64::saturating_add);
        }
        _ => node.value_type == ValueType::Scalar || node.value_type == ValueType::String,
    };
    if one { 1 } else { max_series(children) }
}

/// Returns whether any operator in a chain can return series from both of its operands.
fn unions_operands(mut node: &Node) -> bool {
    loop {
        node = match &node.op {
            Op::VectorBinary(b) => {
                if b.op == BinaryOp::Or || b.is_filled() {
                    return true;
                }
                &b.lhs
            }
            Op::VectorScalar(b) => &b.vector,
            _ => return false,
        };
    }
}
