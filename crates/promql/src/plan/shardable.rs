//! Finds the aggregations that can be evaluated separately for disjoint sets of series.
//!
//! The input of such an aggregation is a pipeline that starts at one selector. Each operator of the
//! pipeline derives an output series from one input series. It may also use constants, or the other
//! operand of a join, which every shard receives.

use super::{Aggregation, Flow, Input, Node, NodeId, Op, Plan, VectorBinary, changes_schema};
use crate::ast::{AggregateOp, BinaryOp, Cardinality, ValueType};
use crate::source::Selection;

/// Maximum number of operators in a pipeline. Shards evaluate chains of binary operators
/// recursively, so this prevents stack overflows.
const MAX_PIPELINE_LENGTH: usize = 32;

/// A plan node that can be sharded by the series of one selector.
pub(crate) struct Shardable<'a> {
    pub(crate) node: &'a Node,
    /// The node's aggregation, or `None` if the node is the selector or its range function.
    pub(crate) aggregation: Option<&'a Aggregation>,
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

    /// Returns the selectors and their range functions whose output series shards can return.
    pub(crate) fn shardable_series(&self) -> Vec<Shardable<'_>> {
        self.operators().into_iter().filter_map(Node::shardable_series).collect()
    }
}

impl Node {
    /// Returns a description of the node if it is an aggregation that can be sharded.
    pub(crate) fn shardable(&self) -> Option<Shardable<'_>> {
        let Op::Aggregate(aggregation) = &self.op else { return None };
        if !aggregation.is_mergeable() || !has_constant_arguments(self) {
            return None;
        }
        let (mut node, mut joins) = (&aggregation.arg, Vec::new());
        for _ in 0..MAX_PIPELINE_LENGTH {
            node = match node.flow() {
                // A step-invariant input has other steps than the shard's aggregation.
                _ if !has_constant_arguments(node) || matches!(node.op, Op::Invariant(_)) => break,
                Flow::Stored => {
                    joins.reverse();
                    let (aggregation, input) = (Some(&**aggregation), node.shardable_series()?);
                    return Some(Shardable { node: self, aggregation, joins, ..input });
                }
                Flow::PerSeries(input) => input,
                Flow::Join(join) if join.is_per_series() => {
                    joins.push(join);
                    join.sides().0
                }
                // The series that these operators combine can be in different hash ranges.
                Flow::Join(_)
                | Flow::Buckets(_)
                | Flow::Groups(_)
                | Flow::Sorted(_)
                | Flow::Whole => break,
            };
        }
        None
    }

    fn shardable_series(&self) -> Option<Shardable<'_>> {
        let is_stored = matches!(self.flow(), Flow::Stored) && self.grid.steps > 0;
        if !is_stored || !has_constant_arguments(self) {
            return None;
        }
        let (selector, selection) = stored_selection(self)?;
        Some(Shardable { node: self, aggregation: None, selector, selection, joins: Vec::new() })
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
        match matching.card {
            // Without `on`, the two operands usually have a similar number of series.
            Cardinality::ManyToMany => self.op != BinaryOp::Or && matching.on,
            Cardinality::OneToOne => false,
            // A comparison must fail if two results have equal labels, even if it removes their
            // samples. Shards could not detect this, so the comparison must not change labels.
            Cardinality::ManyToOne | Cardinality::OneToMany => {
                let is_filter = !changes_schema(self.op) && !self.return_bool;
                !self.is_filled() && (!is_filter || matching.include.is_empty())
            }
        }
    }
}

/// Returns the selector of a node that reads stored series.
fn stored_selection(node: &Node) -> Option<(NodeId, Selection)> {
    if let Op::Range(call) = &node.op {
        return Some((call.source.id, call.source.selection(&node.grid)?));
    }
    // The annotations of a smoothed selector depend on the order of its series.
    let select = node.selector().filter(|select| !select.smoothed)?;
    Some((node.id, select.selection(&node.grid)))
}

/// Returns whether no scalar argument of the node depends on series.
fn has_constant_arguments(node: &Node) -> bool {
    node.children().into_iter().all(|arg| arg.value_type != ValueType::Scalar || is_constant(arg))
}

/// Returns whether the node is a scalar that does not depend on any series, such as `time() - 60`.
fn is_constant(node: &Node) -> bool {
    let is_constant_input = |input| matches!(input, Input::Node(node) if is_constant(node));
    node.value_type == ValueType::Scalar && node.inputs().into_iter().all(is_constant_input)
}
