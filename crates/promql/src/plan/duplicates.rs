//! The treatment of a stored series and a converted histogram series that have equal labels.
//!
//! Prometheus checks for equal labels in most operators, but not in selectors.

use super::{Node, Op, Plan};
use crate::engine::EngineOptions;

impl Plan {
    /// Returns whether series with equal labels stay separate in the query result.
    pub(crate) fn may_return_duplicates(&self, options: &EngineOptions) -> bool {
        let mut node = &self.root;
        while let Op::Plus(inner) | Op::Invariant(inner) = &node.op {
            node = inner;
        }
        // An operand is not checked at the end, so only the groups of an aggregation are distinct.
        let has_groups = matches!(&node.op, Op::Aggregate(a) if !a.op.selects_series());
        if self.is_operand {
            return self.converts_histograms && !has_groups;
        }
        self.converts_histograms
            && !options.delayed_name_removal
            && match node.op {
                Op::Select(_) | Op::Matrix(_) => true,
                Op::Aggregate(_) => node.grid.is_instant(),
                _ => false,
            }
    }
}

impl Node {
    /// Returns whether the node must merge or reject output series with equal labels, even if it
    /// has not changed their labels.
    pub(crate) fn checks_unchanged_labels(&self, options: &EngineOptions) -> bool {
        let is_deferred = options.delayed_name_removal && self.grid.is_instant();
        !is_deferred
            && matches!(
                self.op,
                Op::VectorScalar(_)
                    | Op::VectorBinary(_)
                    | Op::Sort { .. }
                    | Op::SortByLabel { .. }
                    | Op::Clamp(..)
                    | Op::Round(..)
                    | Op::Date(..)
                    | Op::TimestampOf(_)
            )
    }
}
