//! Counted selectors: those of which `count` or `group` is all that is taken, so that the
//! order of their series tells nothing. Sorting a million label sets takes longer than
//! reading their samples.

use std::collections::HashSet;

use super::common::CommonParts;
use super::{CommonPart, Input, Op, PartId, Plan};
use crate::ast::AggregateOp;

impl Plan {
    /// The counted selectors. Common ones are not among them: others take their rows, too.
    pub(crate) fn counted(&self, common: &CommonParts) -> HashSet<PartId> {
        let (mut counted, mut inputs) = (HashSet::new(), vec![Input::Node(&self.root)]);
        while let Some(input) = inputs.pop() {
            let node = match input {
                Input::Node(node) => Some(node),
                Input::Range(source) => source.subquery(),
            };
            let Some(node) = node else { continue };
            inputs.extend(node.inputs());
            if let Op::Aggregate(a) = &node.op
                && matches!(a.op, AggregateOp::Count | AggregateOp::Group)
                // What is said of smoothed series is said in their order.
                && matches!(&a.arg.op, Op::Select(select) if !select.smoothed)
                && !is_among(a.arg.part, &common.all)
            {
                counted.insert(a.arg.part);
            }
        }
        counted
    }
}

fn is_among(part: PartId, all: &[CommonPart]) -> bool {
    all.iter().any(|common| common.part == part || is_among(part, &common.within))
}
