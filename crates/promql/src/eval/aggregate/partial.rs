//! Partial aggregations over the series of one shard, and the merging of their results.
//!
//! A shard returns the state of its aggregation instead of the finished value, so a sum keeps its
//! compensation term and an average keeps its count. Groups and rows carry the stored labels of their
//! first series, which restore the order of an unsharded evaluation.

use std::future::ready;

use futures::StreamExt;
use futures::stream::BoxStream;
use varve_model::{Error, Labels};

use super::fold::{Count, Extreme, Folds, Mergeable, Present};
use super::groups::Group;
use super::select::{self, Keep};
use super::{Accumulation, sum};
use crate::ast::AggregateOp;
use crate::codec::Codec;
use crate::eval::attempt::Restart;
use crate::eval::collect_vector;
use crate::eval::context::Context;
use crate::eval::row::{Batch, Row};
use crate::order::sorted;
use crate::plan::{Aggregation, Node};
use crate::source::ShardOutput;

/// The encoded partial results of all shards.
type Partials<'a> = BoxStream<'a, Result<ShardOutput, Error>>;

/// Aggregates the series of a shard and returns the encoded partial result.
pub(crate) async fn encode(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
) -> Result<Vec<u8>, Error> {
    match a.op {
        AggregateOp::Sum => encode_groups(ctx, node, a, &sum::SUM).await,
        AggregateOp::Avg => encode_groups(ctx, node, a, &sum::AVG).await,
        AggregateOp::Count => encode_groups(ctx, node, a, &Count).await,
        AggregateOp::Group => encode_groups(ctx, node, a, &Present).await,
        AggregateOp::Min => encode_groups(ctx, node, a, &Extreme { max: false }).await,
        AggregateOp::Max => encode_groups(ctx, node, a, &Extreme { max: true }).await,
        _ => encode_candidates(ctx, node, a).await,
    }
}

/// Merges partial results one at a time and returns the result of the aggregation.
pub(crate) async fn merge(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    partials: Partials<'_>,
) -> Result<Batch, Error> {
    match a.op {
        AggregateOp::Sum => merge_groups(ctx, node, a, &sum::SUM, partials).await,
        AggregateOp::Avg => merge_groups(ctx, node, a, &sum::AVG, partials).await,
        AggregateOp::Count => merge_groups(ctx, node, a, &Count, partials).await,
        AggregateOp::Group => merge_groups(ctx, node, a, &Present, partials).await,
        AggregateOp::Min => merge_groups(ctx, node, a, &Extreme { max: false }, partials).await,
        AggregateOp::Max => merge_groups(ctx, node, a, &Extreme { max: true }, partials).await,
        _ => merge_candidates(ctx, node, a, partials).await,
    }
}

async fn encode_groups<F: Mergeable>(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    fold: &F,
) -> Result<Vec<u8>, Error> {
    let mut all = Accumulation::new(ctx, (node, a), fold, true)?;
    all.add_input().await?;
    let mut out = Vec::new();
    all.groups.len().encode(&mut out);
    let firsts = all.min_labels.unwrap_or_default().into_labels();
    let mut counts = all.counts.map(Folds::into_states).unwrap_or_default().into_iter();
    for ((group, first), state) in all.groups.iter().zip(firsts).zip(all.folds.into_states()) {
        ctx.check()?;
        group.encode(&mut out);
        first.encode(&mut out);
        fold.encode(state, &mut out);
        counts.next().into_iter().for_each(|count| Count.encode(count, &mut out));
    }
    Ok(out)
}

async fn merge_groups<F: Mergeable>(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    fold: &F,
    mut partials: Partials<'_>,
) -> Result<Batch, Error> {
    let mut all = Accumulation::new(ctx, (node, a), fold, true)?;
    while let Some(partial) = partials.next().await {
        let partial = partial?;
        let mut input = &partial.data[..];
        for _ in 0..usize::decode(&mut input)? {
            let (group, first) = <(Group, Labels)>::decode(&mut input)?;
            let (index, is_new) = all.groups.merge(&group);
            all.record(index, is_new, &first.into())?;
            if !fold.merge(all.folds.state(index), &mut input)? {
                return Err(ctx.restart(Restart::Unsharded(None)));
            }
            if let Some(counts) = &mut all.counts {
                Count.merge(counts.state(index), &mut input)?;
            }
        }
    }
    all.finish().await
}

/// Encodes the samples of a shard that can affect the result of `topk` or `bottomk`.
async fn encode_candidates(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
) -> Result<Vec<u8>, Error> {
    let all = collect_vector(ctx, &a.arg).await?;
    let candidates = select_in_stored_order(ctx, (node, a), all, Keep::Candidates).await?;
    let mut out = Vec::new();
    candidates.rows.len().encode(&mut out);
    for row in candidates.rows {
        ctx.check()?;
        row.encode(&mut out);
    }
    Ok(out)
}

async fn merge_candidates(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    mut partials: Partials<'_>,
) -> Result<Batch, Error> {
    let (mut all, mut last_pruned) = (ctx.batch(Vec::new())?, 0);
    while let Some(partial) = partials.next().await {
        let partial = partial?;
        let mut input = &partial.data[..];
        let count = usize::decode(&mut input)?;
        let cells_guard = ctx.reserve_cells(count, node.grid.steps)?;
        let rows = (0..count).map(|_| Row::decode(&mut input, node.grid.steps));
        let rows = rows.collect::<Result<Vec<Row>, Error>>()?;
        drop(cells_guard);
        let Batch { rows, guard } = ctx.batch(rows)?;
        all.rows.extend(rows);
        all.guard.merge(guard);
        // Pruning after every shard would take quadratic time if the result is large.
        if all.rows.len() > 2 * last_pruned {
            all = select_in_stored_order(ctx, (node, a), all, Keep::Candidates).await?;
            last_pruned = all.rows.len();
        }
    }
    select_in_stored_order(ctx, (node, a), all, Keep::Result).await
}

/// Applies `topk` or `bottomk` to the rows in the order of their stored labels, which decides ties.
async fn select_in_stored_order(
    ctx: &Context<'_>,
    (node, a): (&Node, &Aggregation),
    Batch { rows, guard }: Batch,
    keep: Keep,
) -> Result<Batch, Error> {
    let order = |a: &Row, b: &Row| a.origin().compare(b.origin());
    let rows = sorted(rows, order, || ready(ctx.check())).await?;
    select::select_from_rows(ctx, node, a, Batch { rows, guard }, keep).await
}
