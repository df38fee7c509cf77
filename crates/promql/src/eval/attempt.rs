//! Runs the roots of an evaluation, and restarts them with a more cautious strategy if the data requires one.
//!
//! The first attempt assumes the common case: label sets stay distinct, and partial results can be
//! merged exactly. An operator that finds otherwise aborts the attempt with a [`Restart`].

use std::sync::Arc;

use varve_model::{Error, ErrorKind};

use super::context::{Context, Environment};
use super::delegated::{self, Delegation};
use super::root::{NodeKey, Root};
use super::shard::{Coordinator, Days};
use super::shared_reads::{SharedReads, Sharing};
use super::{prefetch, result};
use crate::plan::NodeId;
use crate::source::Sharder;
use crate::value::QueryValue;

/// The way in which one attempt evaluates a query.
#[derive(Clone, Default)]
pub(super) struct Strategy {
    /// The scheduler of shards, or `None` to evaluate the query without shards.
    pub(super) sharder: Option<Arc<dyn Sharder>>,
    /// Whether a range query may be split by day.
    pub(super) split: bool,
    /// Whether all shards return the hashes of their label sets.
    pub(super) hash_labels: bool,
    /// Whether range functions buffer all of their output.
    pub(super) buffer_ranges: bool,
    /// The division by cluster or tenant, if the source has members.
    pub(super) delegation: Delegation,
    pub(super) sharing: Sharing,
}

/// The change of strategy that an aborted attempt requires.
#[derive(Debug)]
pub(crate) enum Restart {
    /// A range function produced a series with the same labels as a series that it had already
    /// emitted. With buffering, the two series can be merged.
    Buffered,
    /// Series in different shards may have equal labels, and some shards returned no hashes.
    WithLabelHashes,
    /// A count of series, or a count in an annotation, cannot be computed from single days.
    Unsplit,
    /// The shards cannot produce the exact result or error. The value is the PromQL error or the
    /// exceeded memory limit that they reported, if any.
    Unsharded(Option<Error>),
    /// The partial results of these aggregations cannot be merged exactly.
    Unmerged(Vec<NodeId>),
    /// A part of several members cannot produce the exact annotations or error. The value is the
    /// PromQL error of a member, if any.
    SelectorsOnly(Option<Error>),
    /// A delegated selector may match guest series.
    WithGuestCheck,
    /// The upper bounds that the members have reported exceed a read limit.
    WithExactCounts,
}

/// Returns the value of each root, and the context that holds its annotations and statistics.
pub(super) async fn evaluate<'a>(
    env: &Environment<'a>,
    roots: &[Root<'_>],
    mut strategy: Strategy,
) -> Result<Vec<(QueryValue, Context<'a>)>, Error> {
    let (mut first_error, sharder) = (None, strategy.sharder.clone());
    loop {
        let contexts: Vec<_> =
            roots.iter().map(|root| Context::new(env, root, strategy.buffer_ranges)).collect();
        let error = match attempt(env, &contexts, roots, &strategy).await {
            Ok(values) => return Ok(values.into_iter().zip(contexts).collect()),
            Err(error) => error,
        };
        let ctx = &contexts[0];
        match contexts.iter().find_map(Context::take_restart) {
            Some(Restart::Buffered) => strategy.buffer_ranges = true,
            Some(Restart::WithLabelHashes) => strategy.hash_labels = true,
            Some(Restart::Unsplit) => strategy.split = false,
            Some(Restart::Unsharded(error)) => (strategy.sharder, first_error) = (None, error),
            Some(Restart::Unmerged(nodes)) => {
                strategy.delegation.restrictions.unmerged.extend(nodes);
            }
            Some(Restart::SelectorsOnly(error)) => {
                (strategy.delegation.restrictions.selectors_only, first_error) = (true, error);
            }
            Some(Restart::WithGuestCheck) => strategy.delegation.checks_guests = true,
            Some(Restart::WithExactCounts) => strategy.delegation.counts_exactly = true,
            // A shared read holds the series of several selectors at once, and can prevent sharding.
            None if is_limit(&error)
                && first_error.as_ref().is_none_or(is_limit)
                && ctx.shared_reads.get().is_some_and(|reads| reads.has_unequal_selectors) =>
            {
                (strategy.sharing, first_error) = (Sharing::Equal, None);
                strategy.sharder.clone_from(&sharder);
            }
            // If the query is too large for the cautious strategy, the first error is more useful.
            None if is_limit(&error) || error.kind.is_retryable() => {
                return Err(first_error.unwrap_or(error));
            }
            None => return Err(ctx.note_approximation(error)),
        }
    }
}

fn is_limit(error: &Error) -> bool {
    error.kind == ErrorKind::ExecutionLimit
}

async fn attempt(
    env: &Environment<'_>,
    contexts: &[Context<'_>],
    roots: &[Root<'_>],
    strategy: &Strategy,
) -> Result<Vec<QueryValue>, Error> {
    if let ([ctx], [Root { query, expr, plan, .. }]) = (contexts, roots)
        && !ctx.source.members().is_empty()
        && let Some(value) =
            Box::pin(delegated::evaluate_parts(ctx, (query, expr, plan), &strategy.delegation))
                .await?
    {
        return Ok(vec![value]);
    }
    let is_read = |(root, node_id): NodeKey| !delegated::covers(&contexts[root], node_id);
    let reads = SharedReads::find(env.options, (roots, is_read), strategy.sharing, false);
    for ctx in contexts {
        ctx.shared_reads.get_or_init(|| Arc::clone(&reads));
    }
    if let Some(sharder) = &strategy.sharder {
        let mut is_small = false;
        if strategy.split
            && let Some(days) = Days::of(env.options, roots, sharder)
        {
            let mut requests = Vec::new();
            for (ctx, root) in contexts.iter().zip(roots) {
                for leaf in root.plan.leaves() {
                    requests.extend(ctx.requests(leaf.node_id, leaf.selection));
                }
            }
            let shards = sharder.plan(requests).await?;
            is_small = shards.is_none();
            if let Some(split) = shards.and_then(|shards| days.split(shards)) {
                return split.evaluate(env, contexts).await;
            }
        }
        if !is_small {
            Coordinator::install(contexts, roots, sharder, strategy.hash_labels).await?;
        }
    }
    let (mut values, mut guards) = (Vec::<QueryValue>::new(), Vec::new());
    for (ctx, Root { query, plan, .. }) in contexts.iter().zip(roots) {
        if let Some(previous) = values.last() {
            guards.push(ctx.reserve(previous.memory(), 0)?);
        }
        prefetch::start(ctx, plan);
        values.push(result::value(ctx, query, plan).await?);
    }
    Ok(values)
}
