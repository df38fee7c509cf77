//! Prefetching for selectors. Selectors are evaluated sequentially, but the data for later ones can
//! be fetched while the first is being evaluated.

use super::context::Context;
use crate::plan::Plan;

/// Maximum number of selectors that are prefetched in addition to the first one.
const MAX_PREFETCHED: usize = 3;

/// Starts prefetching for the selectors that read different data than the first one.
pub(crate) fn start(ctx: &Context<'_>, plan: &Plan) {
    let may_shard = |node_id| ctx.coordinator.get().is_some_and(|c| c.may_shard(node_id));
    let is_read = |node_id| !may_shard(node_id) && !super::delegated::covers(ctx, node_id);
    let leaves = plan.leaves().into_iter().filter(|leaf| is_read(leaf.node_id));
    let mut requests = leaves.flat_map(|leaf| ctx.requests(leaf.node_id, leaf.selection));
    let Some(first) = requests.next() else { return };
    for request in requests.filter(|r| r.selection != first.selection).take(MAX_PREFETCHED) {
        ctx.source.prefetch(request);
    }
}
