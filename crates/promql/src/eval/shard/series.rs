//! The output series of a selector or its range function, which shards return without aggregating.
//! The coordinator can then use them and still see the samples that the shards have aggregated.

use std::future::ready;

use futures::stream::{BoxStream, TryStreamExt};
use varve_model::Error;

use super::check_labels;
use crate::codec::Codec;
use crate::eval::batches;
use crate::eval::context::Context;
use crate::eval::row::{Batch, Row};
use crate::eval::stream::collect_batch;
use crate::order::sorted;
use crate::plan::Node;
use crate::source::ShardOutput;

/// Evaluates a node in a shard, and encodes its rows.
pub(super) async fn encode(ctx: &Context<'_>, node: &Node) -> Result<Vec<u8>, Error> {
    let batch = collect_batch(ctx, batches(ctx, node)).await?;
    check_labels(ctx, node, &batch)?;
    let _output_guard = ctx.reserve(batch.rows.iter().map(Row::memory).sum(), 0)?;
    let mut out = Vec::new();
    batch.rows.len().encode(&mut out);
    for row in &batch.rows {
        ctx.check()?;
        row.encode(&mut out);
    }
    Ok(out)
}

/// Returns the rows of all shards in the order of their stored labels, like an unsharded select.
pub(super) async fn merge(
    ctx: &Context<'_>,
    node: &Node,
    mut outputs: BoxStream<'_, Result<ShardOutput, Error>>,
) -> Result<Batch, Error> {
    let (steps, Batch { mut rows, mut guard }) = (node.grid.steps, ctx.batch(Vec::new())?);
    while let Some(output) = outputs.try_next().await? {
        let mut input = &output.data[..];
        let count = usize::decode(&mut input)?;
        let cells_guard = ctx.reserve_cells(count, steps)?;
        let decoded =
            (0..count).map(|_| Row::decode(&mut input, steps)).collect::<Result<_, _>>()?;
        drop(cells_guard);
        let batch = ctx.batch(decoded)?;
        rows.extend(batch.rows);
        guard.merge(batch.guard);
    }
    let order = |a: &Row, b: &Row| a.origin().compare(b.origin());
    let mut rows = sorted(rows, order, || ready(ctx.check())).await?;
    rows.iter_mut().for_each(|row| row.origin = None);
    Ok(Batch { rows, guard })
}
