//! Finds the selectors whose series may arrive in any order, because only a `count` or `group`
//! aggregation uses them.
//!
//! Storage does not need to sort the series of these selectors. Sorting a million label sets takes
//! longer than reading their samples.

use std::collections::HashSet;

use super::common::CommonSubexprs;
use super::{NodeId, Occurrence, Op, Plan};
use crate::ast::AggregateOp;

impl Plan {
    /// Returns the selectors whose series may arrive in any order. Common subexpressions are
    /// excluded, because other nodes use their rows too.
    pub(crate) fn unordered_selectors(&self, common: &CommonSubexprs) -> HashSet<NodeId> {
        let mut unordered_selectors = HashSet::new();
        for node in self.operators() {
            if let Op::Aggregate(a) = &node.op
                && matches!(a.op, AggregateOp::Count | AggregateOp::Group)
                // The annotations of a smoothed selector depend on the order of its series.
                && matches!(&a.arg.op, Op::Select(select) if !select.smoothed)
                && !is_occurrence(a.arg.id, &common.all)
            {
                unordered_selectors.insert(a.arg.id);
            }
        }
        unordered_selectors
    }
}

fn is_occurrence(node_id: NodeId, all: &[Occurrence]) -> bool {
    all.iter().any(|common| common.node_id == node_id || is_occurrence(node_id, &common.nested))
}
