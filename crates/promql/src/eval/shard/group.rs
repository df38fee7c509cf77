//! Groups the aggregations that must see the same samples.
//!
//! Selectors with equal matchers and time ranges share one read, so that samples that arrive during
//! the query affect all of them or none. Their aggregations therefore run in the same shards.

use std::collections::{BTreeMap, HashSet};

use crate::eval::context::Context;
use crate::plan::{NodeId, Plan, Shardable};

/// The aggregations over one read, in query order. Never empty.
pub(super) type Group<'a> = Vec<Shardable<'a>>;

/// Returns the groups that can be sharded. A group of several aggregations follows the groups that its
/// joins need.
pub(super) fn find<'a>(ctx: &Context<'_>, plan: &'a Plan) -> Vec<Group<'a>> {
    let targets = plan.shardable();
    let operands = targets.iter().flat_map(|target| &target.joins).map(|join| join.sides().1);
    let in_operands: HashSet<NodeId> =
        operands.flat_map(|operand| operand.leaves()).map(|leaf| leaf.node_id).collect();
    let mut by_read: BTreeMap<(NodeId, usize), Group<'a>> = BTreeMap::new();
    for target in targets {
        by_read.entry(ctx.read_of(target.selector)).or_default().push(target);
    }
    // Shards cannot share a read with a selector that the coordinator evaluates.
    by_read.retain(|(_, selectors), group| group.len() == *selectors);
    let needs_operands =
        |group: &Group<'_>| group.len() > 1 && group.iter().any(|target| !target.joins.is_empty());
    let is_operand =
        |group: &Group<'_>| group.iter().any(|target| in_operands.contains(&target.selector));
    // A group that needs operands and is part of an operand may depend on its own result.
    let mut groups: Vec<_> = by_read
        .into_values()
        .filter(|group| !needs_operands(group) || !is_operand(group))
        .collect();
    groups.sort_by_key(needs_operands);
    groups
}
