//! Traversal of the inputs of plan nodes.

use std::sync::Arc;

use varve_model::Matcher;

use super::{Node, NodeId, Op, Plan, RangeFrom, RangeSource, Select};

/// An input of a plan node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Input<'a> {
    Node(&'a Node),
    Range(&'a RangeSource),
}

impl<'a> Input<'a> {
    /// Returns the node that produces the input, or `None` for a range selector.
    fn node(self) -> Option<&'a Node> {
        match self {
            Self::Node(node) => Some(node),
            Self::Range(source) => source.subquery(),
        }
    }
}

impl Plan {
    /// Returns the nodes in query order. A chain of binary operators counts as one node.
    pub(crate) fn operators(&self) -> Vec<&Node> {
        let (mut all, mut pending) = (Vec::new(), vec![&self.root]);
        while let Some(node) = pending.pop() {
            all.push(node);
            pending.extend(node.inputs().into_iter().rev().filter_map(Input::node));
        }
        all
    }
}

impl Node {
    /// Returns the node's inputs in query order. For a chain of binary operators, these are all
    /// operands of the chain.
    pub(crate) fn inputs(&self) -> Vec<Input<'_>> {
        use Input::{Node as N, Range as R};
        match &self.op {
            Op::Number(_)
            | Op::String(_)
            | Op::Time
            | Op::Select(_)
            | Op::Timestamp(_)
            | Op::StartTimestamp(_)
            | Op::Date(_, None)
            | Op::Empty
            | Op::Fail(_) => Vec::new(),
            Op::ScalarOf(arg)
            | Op::ScalarNegate(arg)
            | Op::Invariant(arg)
            | Op::VectorOf(arg)
            | Op::TimestampOf(arg)
            | Op::Absent(arg, _)
            | Op::Map(_, arg)
            | Op::Date(_, Some(arg))
            | Op::HistogramMap(_, arg)
            | Op::Sort { arg, .. }
            | Op::SortByLabel { arg, .. }
            | Op::Negate(arg)
            | Op::Plus(arg)
            | Op::Unused(arg) => vec![N(arg)],
            Op::MinOf(a, b) | Op::MaxOf(a, b) | Op::HistogramQuantile(a, b) => vec![N(a), N(b)],
            Op::HistogramFraction(a, b, c) => vec![N(a), N(b), N(c)],
            Op::HistogramQuantiles(arg, _, quantiles) => {
                [&**arg].into_iter().chain(quantiles).map(N).collect()
            }
            Op::Clamp(arg, min, max) => [Some(arg), min.as_ref(), max.as_ref()]
                .into_iter()
                .flatten()
                .map(|n| N(n))
                .collect(),
            Op::Round(arg, nearest) => {
                [Some(arg), nearest.as_ref()].into_iter().flatten().map(|n| N(n)).collect()
            }
            Op::Range(call) => {
                [R(&call.source)].into_iter().chain(call.params.iter().map(N)).collect()
            }
            Op::AbsentOverTime(source, _) => vec![R(source)],
            Op::Matrix(source) => vec![R(source)],
            Op::LabelReplace(call) => vec![N(&call.arg)],
            Op::LabelJoin(call) => vec![N(&call.arg)],
            Op::Info(call) => vec![N(&call.arg)],
            Op::Aggregate(a) => a.param.iter().chain([&a.arg]).map(N).collect(),
            Op::ScalarBinary(..) | Op::VectorScalar(_) | Op::VectorBinary(_) => self.operands(),
        }
    }

    /// Returns the nodes that directly produce the node's inputs, in query order.
    pub(crate) fn children(&self) -> Vec<&Self> {
        match &self.op {
            Op::ScalarBinary(_, lhs, rhs) => vec![lhs, rhs],
            Op::VectorBinary(b) => vec![&b.lhs, &b.rhs],
            Op::VectorScalar(b) if b.swapped => vec![&b.scalar, &b.vector],
            Op::VectorScalar(b) => vec![&b.vector, &b.scalar],
            _ => self.inputs().into_iter().filter_map(Input::node).collect(),
        }
    }

    /// Returns the ID and the matchers of the instant or range selector that the node reads, if any.
    pub(crate) fn matchers(&self) -> Option<(NodeId, &Arc<[Matcher]>)> {
        let source = match &self.op {
            Op::Range(call) => &call.source,
            Op::AbsentOverTime(source, _) => source,
            Op::Matrix(source) => source,
            _ => return self.selector().map(|select| (self.id, &select.matchers)),
        };
        match &source.from {
            RangeFrom::Series { matchers, .. } => Some((source.id, matchers)),
            RangeFrom::Subquery(_) => None,
        }
    }

    /// Returns the operands of a chain of binary operators. The chain is traversed without
    /// recursion, because it can be very long.
    fn operands(&self) -> Vec<Input<'_>> {
        let (mut before, mut after, mut end) = (Vec::new(), Vec::new(), self);
        loop {
            end = match &end.op {
                Op::ScalarBinary(_, lhs, rhs) => {
                    after.push(&**rhs);
                    lhs
                }
                Op::VectorBinary(b) => {
                    after.push(&b.rhs);
                    &b.lhs
                }
                Op::VectorScalar(b) => {
                    if b.swapped { &mut before } else { &mut after }.push(&b.scalar);
                    &b.vector
                }
                _ => break,
            };
        }
        before.into_iter().chain([end]).chain(after.into_iter().rev()).map(Input::Node).collect()
    }

    /// Returns the instant selector that the node reads, if any.
    pub(crate) fn selector(&self) -> Option<&Select> {
        match &self.op {
            Op::Select(s) | Op::Timestamp(s) | Op::StartTimestamp(s) => Some(s),
            _ => None,
        }
    }
}

impl RangeSource {
    /// Returns the inner expression if this is a subquery.
    pub(crate) fn subquery(&self) -> Option<&Node> {
        match &self.from {
            RangeFrom::Series { .. } => None,
            RangeFrom::Subquery(node) => Some(node),
        }
    }
}
