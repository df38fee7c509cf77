//! Prefetching for selectors. Selectors are evaluated sequentially, but the data for later ones can
//! be fetched while the first is being evaluated.

use std::collections::HashSet;

use super::context::Context;
use crate::plan::Plan;

/// Maximum number of selectors that are prefetched in addition to the first one.
const MAX_PREFETCHED: usize = 3;

/// Starts prefetching for the selectors that do not share the read of the first one.
pub(crate) fn start(ctx: &Context<'_>, plan: &Plan) {
    let may_shard =
        |node_id| ctx.coordinator.get().is_some_and(|c| c.may_shard((ctx.root, node_id)));
    let is_read = |node_id| !may_shard(node_id) && !super::delegated::covers(ctx, node_id);
    let mut seen = HashSet::new();
    let leaves = plan.leaves().into_iter().filter(|leaf| is_read(leaf.node_id));
    let first_of_read = leaves.filter(|leaf| seen.insert(ctx.read_of(leaf.node_id)));
    let requests = first_of_read.flat_map(|leaf| {
        let mut own = ctx.requests(leaf.node_id, leaf.selection);
        own.dedup_by(|_, first| first.overlap.is_some());
        own
    });
    requests.skip(1).take(MAX_PREFETCHED).for_each(|request| ctx.source.prefetch(request));
}
