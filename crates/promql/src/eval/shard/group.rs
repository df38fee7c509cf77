//! Groups the plan nodes that must see the same samples.
//!
//! Overlapping selectors share one read, so their aggregations run in the same shards. If one of these
//! selectors has no such aggregation, the shards also return its series.

use std::collections::{BTreeMap, HashSet};

use crate::eval::context::Context;
use crate::eval::root::{NodeKey, Root, Target};
use crate::plan::Shardable;

/// The factor by which sharding must reduce the coordinator's time range, if the coordinator needs
/// all series of an aggregation anyway.
const MIN_RANGE_REDUCTION: i64 = 2;

/// The plan nodes over one read. The first node is an aggregation.
pub(super) type Group<'a> = Vec<Target<'a>>;

/// Returns the groups that can be sharded. A group of several nodes follows the groups that its joins
/// need.
pub(super) fn find<'a>(contexts: &[Context<'_>], roots: &'a [Root<'_>]) -> Vec<Group<'a>> {
    let read_of = |target: &Target<'_>| contexts[target.root].read_of(target.shardable.selector);
    let (mut aggregated, mut in_operands) = (HashSet::new(), HashSet::new());
    let mut by_read: BTreeMap<(NodeKey, usize), Group<'a>> = BTreeMap::new();
    for target in roots.iter().flat_map(Root::aggregations) {
        aggregated.insert(target.selector());
        let leaves = target.shardable.joins.iter().flat_map(|join| join.sides().1.leaves());
        in_operands.extend(leaves.map(|leaf| (target.root, leaf.node_id)));
        by_read.entry(read_of(&target)).or_default().push(target);
    }
    // Shards return series in label order, but converted series follow all stored series.
    if !contexts.iter().any(|ctx| ctx.converts_histograms)
        && by_read.iter().any(|((_, all), group)| group.len() < *all)
    {
        for target in roots.iter().flat_map(Root::series) {
            let group = by_read.get_mut(&read_of(&target));
            if let Some(group) = group.filter(|_| !aggregated.contains(&target.selector())) {
                group.push(target);
            }
        }
    }
    // Shards cannot share a read with a selector that the coordinator evaluates.
    by_read.retain(|(_, selectors), group| group.len() == *selectors && reduces_data(group));
    let needs_operands = |group: &Group<'_>| {
        group.len() > 1 && group.iter().any(|target| !target.shardable.joins.is_empty())
    };
    let is_operand =
        |group: &Group<'_>| group.iter().any(|target| in_operands.contains(&target.selector()));
    // A group that needs operands and is part of an operand may depend on its own result.
    let mut groups: Vec<_> = by_read
        .into_values()
        .filter(|group| !needs_operands(group) || !is_operand(group))
        .collect();
    groups.sort_by_key(needs_operands);
    groups
}

/// Returns whether an aggregation reads much more than the series that the shards would return.
fn reduces_data(group: &Group<'_>) -> bool {
    let (aggregated, returned): (Vec<_>, Vec<_>) =
        group.iter().map(|target| &target.shardable).partition(|one| one.aggregation.is_some());
    aggregated.iter().any(|Shardable { selection, .. }| {
        !returned.iter().any(|Shardable { selection: other, .. }| {
            other.has_series_of(selection)
                && selection.length_ms() / MIN_RANGE_REDUCTION <= other.length_ms()
        })
    })
}
