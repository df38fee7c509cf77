//! Finds the aggregations that can be evaluated separately for disjoint sets of series.
//!
//! The input of such an aggregation is a pipeline that starts at one selector. Each operator of the
//! pipeline derives an output series from one input series. It may also use constants, or the other
//! operand of a join, which every shard receives.

use super::{Aggregation, Input, Node, NodeId, Op, Plan, VectorBinary, changes_schema};
use crate::ast::{AggregateOp, BinaryOp, Cardinality, ValueType};
use crate::source::Selection;

/// Maximum number of operators in a pipeline. Shards evaluate chains of binary operators
/// recursively, so this prevents stack overflows.
const MAX_PIPELINE_LENGTH: usize = 32;

/// An aggregation that can be sharded by the series of one selector.
pub(crate) struct Shardable<'a> {
    pub(crate) node: &'a Node,
    pub(crate) aggregation: &'a Aggregation,
    /// The plan node of the selector.
    pub(crate) selector: NodeId,
    pub(crate) selection: Selection,
    /// The joins of the pipeline, in evaluation order.
    pub(crate) joins: Vec<&'a VectorBinary>,
}

impl Plan {
    /// Returns the aggregations that can be sharded, in query order.
    pub(crate) fn shardable(&self) -> Vec<Shardable<'_>> {
        self.operators().into_iter().filter_map(Node::shardable).collect()
    }
}

impl Node {
    /// Returns a description of the node if it is an aggregation that can be sharded.
    pub(crate) fn shardable(&self) -> Option<Shardable<'_>> {
        let Op::Aggregate(aggregation) = &self.op else { return None };
        if !aggregation.is_mergeable() || !aggregation.param.iter().all(is_constant) {
            return None;
        }
        let (mut node, mut joins) = (&aggregation.arg, Vec::new());
        for _ in 0..MAX_PIPELINE_LENGTH {
            let selected = match &node.op {
                Op::Range(call) if call.params.iter().all(is_constant) => {
                    call.source.selection(&node.grid).map(|selection| (call.source.id, selection))
                }
                // The annotations of a smoothed selector depend on the order of its series.
                _ => node
                    .selector()
                    .filter(|select| !select.smoothed)
                    .map(|select| (node.id, select.selection(&node.grid))),
            };
            if let Some((selector, selection)) = selected {
                joins.reverse();
                let shardable = Shardable { node: self, aggregation, selector, selection, joins };
                return (node.grid.steps > 0).then_some(shardable);
            }
            if let Op::VectorBinary(join) = &node.op {
                joins.push(&**join);
            }
            node = pipeline_input(node)?;
        }
        None
    }
}

impl Aggregation {
    /// Returns whether the result can be computed from the results for disjoint sets of series.
    pub(crate) fn is_mergeable(&self) -> bool {
        use AggregateOp::{Avg, Bottomk, Count, Group, Max, Min, Sum, Topk};
        matches!(self.op, Sum | Avg | Count | Group | Min | Max | Topk | Bottomk)
    }
}

impl VectorBinary {
    /// Returns the operand whose series appear in the result, and the operand that they are matched
    /// against.
    pub(crate) fn sides(&self) -> (&Node, &Node) {
        match self.matching.card {
            Cardinality::OneToMany => (&self.rhs, &self.lhs),
            _ => (&self.lhs, &self.rhs),
        }
    }

    /// Returns whether each series on the "many" side can be matched without the other series of
    /// that side.
    fn is_per_series(&self) -> bool {
        let matching = &self.matching;
        let is_filled = matching.fill_left.is_some() || matching.fill_right.is_some();
        match matching.card {
            // Without `on`, the two operands usually have a similar number of series.
            Cardinality::ManyToMany => self.op != BinaryOp::Or && matching.on,
            Cardinality::OneToOne => false,
            // A comparison must fail if two results have equal labels, even if it removes their
            // samples. Shards could not detect this, so the comparison must not change labels.
            Cardinality::ManyToOne | Cardinality::OneToMany => {
                let is_filter = !changes_schema(self.op) && !self.return_bool;
                !is_filled && (!is_filter || matching.include.is_empty())
            }
        }
    }
}

/// Returns the node's vector input if the node derives each output series from one of its series.
fn pipeline_input(node: &Node) -> Option<&Node> {
    match &node.op {
        Op::Map(_, arg)
        | Op::Negate(arg)
        | Op::Plus(arg)
        | Op::HistogramMap(_, arg)
        | Op::TimestampOf(arg)
        | Op::Date(_, Some(arg)) => Some(arg),
        Op::Clamp(arg, min, max) if min.iter().chain(max).all(|n| is_constant(n)) => Some(arg),
        Op::Round(arg, nearest) if nearest.iter().all(|n| is_constant(n)) => Some(arg),
        Op::Range(call) if call.params.iter().all(is_constant) => call.source.subquery(),
        Op::LabelReplace(call) => Some(&call.arg),
        Op::LabelJoin(call) => Some(&call.arg),
        Op::VectorScalar(b) if is_constant(&b.scalar) => Some(&b.vector),
        Op::VectorBinary(b) if b.is_per_series() => Some(b.sides().0),
        _ => None,
    }
}

/// Returns whether the node is a scalar that does not depend on any series, such as `time() - 60`.
fn is_constant(node: &Node) -> bool {
    let is_constant_input = |input| matches!(input, Input::Node(node) if is_constant(node));
    node.value_type == ValueType::Scalar && node.inputs().into_iter().all(is_constant_input)
}
