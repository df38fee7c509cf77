//! Divides a plan by cluster or tenant into the largest parts that members can evaluate.
//!
//! A subexpression is a part if only one member has matching series, or if it never combines the
//! series of different members. An aggregation of such a subexpression is a part if the results of
//! the members can be aggregated again.

use std::collections::{BTreeSet, HashSet};
use std::ops::RangeInclusive;

use smallvec::SmallVec;
use varve_model::is_metadata_label;

use super::member_label::LabelUse;
use super::{Aggregation, Flow, Node, NodeId, Op, Plan};
use crate::ast::{AggregateOp, ValueType};
use crate::engine::EngineOptions;
use crate::source::Member;

/// The restrictions on the parts of a plan. Without restrictions, the parts are as large as possible.
#[derive(Clone, Default)]
pub(crate) struct Restrictions {
    /// Whether a part of several members may only be a selector or a range function of a selector.
    pub(crate) selectors_only: bool,
    /// The aggregations whose results cannot be aggregated again.
    pub(crate) unmerged: HashSet<NodeId>,
    /// The selectors that can match guest series, or `None` if no selector has been checked.
    pub(crate) with_guests: Option<HashSet<NodeId>>,
}

/// A subexpression that members evaluate.
pub(crate) struct PlannedPart<'a> {
    pub(crate) node: &'a Node,
    /// The IDs of all nodes of the subexpression.
    pub(crate) ids: RangeInclusive<NodeId>,
    /// The indexes of the members that can have matching series, in ascending order.
    pub(crate) members: Vec<usize>,
    /// The aggregation that combines the results of the members, or `None` to concatenate them.
    pub(crate) merged_by: Option<&'a Aggregation>,
    /// For each member label, whether the result has the label. `None` if a label affects the
    /// evaluation.
    pub(crate) result_labels: Option<Vec<bool>>,
}

/// The properties of a subexpression that decide whether it is a part.
#[derive(Clone, Default)]
struct Summary {
    first_id: NodeId,
    members: BTreeSet<usize>,
    /// Whether the subexpression reads series that no member has to itself.
    needs_all_series: bool,
    /// Whether a scalar argument of the subexpression's own operator depends on series.
    has_variable_argument: bool,
    /// The use of each member label.
    labels: SmallVec<LabelUse, 2>,
}

struct Division<'a> {
    members: &'a [Member],
    restrictions: &'a Restrictions,
    options: &'a EngineOptions,
    summaries: Vec<Summary>,
}

impl Plan {
    /// Returns the parts that `members` evaluate, in query order.
    pub(crate) fn divide(
        &self,
        options: &EngineOptions,
        members: &[Member],
        restrictions: &Restrictions,
    ) -> Vec<PlannedPart<'_>> {
        let summaries = vec![Summary::default(); self.nodes.len()];
        let mut division = Division { members, restrictions, options, summaries };
        // Loops replace recursion, because a chain of binary operators can be very long.
        let (mut parents_first, mut next) = (vec![&self.root], 0);
        while let Some(node) = parents_first.get(next) {
            parents_first.extend(node.children());
            next += 1;
        }
        for node in parents_first.into_iter().rev() {
            division.summaries[node.id] = division.summarize(node);
        }
        let (mut parts, mut pending) = (Vec::new(), vec![&self.root]);
        while let Some(node) = pending.pop() {
            match division.part(node) {
                Some(part) => parts.push(part),
                None => pending.extend(node.children().into_iter().rev()),
            }
        }
        parts
    }
}

impl Division<'_> {
    /// Summarizes a node whose children are already summarized.
    fn summarize(&self, node: &Node) -> Summary {
        // `info` selects further series while it is evaluated.
        let needs_all_series = matches!(node.op, Op::Info(_));
        let mut summary = Summary { first_id: node.id, needs_all_series, ..Summary::default() };
        if let Some((id, matchers)) = node.matchers() {
            summary.first_id = id;
            let all = 0..self.members.len();
            summary.members = all.filter(|at| self.members[*at].can_match(matchers)).collect();
            summary.needs_all_series =
                self.restrictions.with_guests.iter().any(|s| s.contains(&id));
        }
        let labels = self.members.first().map_or(&[][..], |member| &member.labels);
        for (at, label) in labels.iter().enumerate() {
            summary.labels.push(LabelUse::of(node, label, |n| self.summaries[n.id].labels[at]));
        }
        for child in node.children() {
            let of_child = &self.summaries[child.id];
            summary.first_id = summary.first_id.min(of_child.first_id);
            summary.members.extend(&of_child.members);
            summary.needs_all_series |= of_child.needs_all_series;
            summary.has_variable_argument |=
                child.value_type == ValueType::Scalar && !of_child.members.is_empty();
            for (own, child) in summary.labels.iter_mut().zip(&of_child.labels) {
                own.separates &= !summary.has_variable_argument;
                own.in_output = child.in_output.and(own.in_output);
            }
        }
        summary
    }

    /// Returns the node as a part, or `None` if the coordinator must evaluate its operator.
    fn part<'n>(&self, node: &'n Node) -> Option<PlannedPart<'n>> {
        let summary = &self.summaries[node.id];
        // The single step of a step-invariant expression is cheaper to send than its repetitions.
        if node.value_type != ValueType::Vector
            || matches!(node.op, Op::Invariant(_))
            || node.grid.steps == 0
            || summary.members.is_empty()
            || summary.needs_all_series
        {
            return None;
        }
        let merged_by = match node.flow() {
            _ if summary.members.len() == 1 => None,
            Flow::Stored if self.separates_members(node) => None,
            _ if self.restrictions.selectors_only => return None,
            _ if self.separates_members(node) => None,
            Flow::Groups(a) if self.is_merged(node, a) => Some(a),
            _ => return None,
        };
        Some(PlannedPart {
            node,
            ids: summary.first_id..=node.id,
            members: summary.members.iter().copied().collect(),
            merged_by,
            result_labels: summary.labels.iter().map(|label| label.in_output).collect(),
        })
    }

    /// Returns whether the node keeps all labels apart in which its members differ.
    fn separates_members(&self, node: &Node) -> bool {
        let Summary { members, labels, .. } = &self.summaries[node.id];
        labels.iter().enumerate().all(|(at, label)| {
            let mut values = members.iter().map(|member| self.members[*member].labels[at].value());
            let first = values.next();
            label.separates || values.all(|value| Some(value) == first)
        })
    }

    /// Returns whether an aggregation can be computed from its results for each member.
    fn is_merged(&self, node: &Node, a: &Aggregation) -> bool {
        // Whether the name of a group is dropped depends on the last step of all its series.
        let groups_by_name = !a.without && a.grouping.iter().any(|name| is_metadata_label(name));
        let needs_all_values =
            matches!(a.op, AggregateOp::Stddev | AggregateOp::Stdvar | AggregateOp::Quantile);
        let is_excluded = needs_all_values
            || (self.options.delayed_name_removal && groups_by_name)
            || self.summaries[node.id].has_variable_argument
            || self.restrictions.unmerged.contains(&node.id);
        !is_excluded && self.separates_members(&a.arg)
    }
}
