//! Element-wise functions on vectors. They map each float to a float, drop the metric name and skip
//! histograms.

use futures::{StreamExt, TryStreamExt};
use varve_model::Error;

use crate::ast::BinaryOp;
use crate::eval::context::Context;
use crate::eval::row::{Batch, Row, absent, is_absent};
use crate::eval::scalar::{Scalars, scalar, scalars_after};
use crate::eval::stream::{BatchStream, collect_batch, merge_duplicates, merge_series};
use crate::plan::{Grid, Node};

/// Replaces every float with the result of `f`, which receives the step and the value. If `f`
/// returns `None`, the sample is removed.
pub(crate) fn floats<'a>(
    ctx: &'a Context<'a>,
    stream: BatchStream<'a>,
    f: impl Fn(usize, f64) -> Option<f64> + Send + 'a,
) -> BatchStream<'a> {
    let mapped = stream.map(move |batch| {
        let mut batch = batch?;
        for row in &mut batch.rows {
            ctx.check()?;
            row.histograms = None;
            for (step, v) in row.floats.iter_mut().enumerate() {
                if !is_absent(*v) {
                    *v = f(step, *v).unwrap_or_else(absent);
                }
            }
            drop_name(ctx, row);
        }
        batch.rows.retain(|r| !r.is_empty());
        Ok(batch)
    });
    unique(ctx, mapped.boxed())
}

/// Drops the metric name of a row, or only marks it for removal if name removal is delayed.
pub(crate) fn drop_name(ctx: &Context<'_>, row: &mut Row) {
    row.drop_name = true;
    if !ctx.options.delayed_name_removal {
        row.labels = row.labels.without_name();
    }
}

/// Merges rows whose labels became equal when their names were dropped. Does nothing if name
/// removal is delayed.
pub(crate) fn unique<'a>(ctx: &'a Context<'a>, stream: BatchStream<'a>) -> BatchStream<'a> {
    match ctx.options.delayed_name_removal {
        true => stream,
        false => merged(ctx, stream, merge_duplicates),
    }
}

/// Collects the stream and merges rows with equal labels using `merge`.
pub(crate) fn merged<'a>(
    ctx: &'a Context<'a>,
    stream: BatchStream<'a>,
    merge: fn(Vec<Row>) -> Result<Vec<Row>, Error>,
) -> BatchStream<'a> {
    futures::stream::once(async move {
        let Batch { rows, guard } = collect_batch(ctx, stream).await?;
        Ok(Batch { rows: merge(rows)?, guard })
    })
    .boxed()
}

/// Evaluates an optional scalar argument.
async fn optional(ctx: &Context<'_>, node: Option<&Node>) -> Result<Option<Scalars>, Error> {
    match node {
        Some(node) => scalar(ctx, node).await.map(Some),
        None => Ok(None),
    }
}

/// Evaluates `clamp`, `clamp_min` or `clamp_max`.
pub(crate) fn clamp<'a>(
    ctx: &'a Context<'a>,
    arg: &'a Node,
    min: Option<&'a Node>,
    max: Option<&'a Node>,
) -> BatchStream<'a> {
    futures::stream::once(async move {
        let bounds = async { Ok((optional(ctx, min).await?, optional(ctx, max).await?)) };
        let (min, max) = scalars_after(ctx, arg, bounds).await?;
        Ok::<_, Error>(floats(ctx, crate::eval::vector(ctx, arg), move |step, v| {
            let low = min.as_ref().map_or(f64::NEG_INFINITY, |m| m.at(step));
            let high = max.as_ref().map_or(f64::INFINITY, |m| m.at(step));
            super::math::clamp(v, low, high)
        }))
    })
    .try_flatten()
    .boxed()
}

/// Evaluates `round`.
pub(crate) fn round<'a>(
    ctx: &'a Context<'a>,
    arg: &'a Node,
    nearest: Option<&'a Node>,
) -> BatchStream<'a> {
    futures::stream::once(async move {
        let nearest = scalars_after(ctx, arg, optional(ctx, nearest)).await?;
        Ok::<_, Error>(floats(ctx, crate::eval::vector(ctx, arg), move |step, v| {
            let nearest = nearest.as_ref().map_or(1.0, |n| n.at(step));
            Some(super::math::round(v, nearest))
        }))
    })
    .try_flatten()
    .boxed()
}

/// Evaluates the negation of a vector.
pub(crate) fn negate<'a>(ctx: &'a Context<'a>, arg: &'a Node) -> BatchStream<'a> {
    let mapped = crate::eval::vector(ctx, arg).map(move |batch| {
        let mut batch = batch?;
        for row in &mut batch.rows {
            ctx.check()?;
            for v in row.floats.iter_mut().filter(|v| !is_absent(**v)) {
                *v = -*v;
            }
            for h in row.histograms.iter_mut().flat_map(|h| h.iter_mut().flatten()) {
                *h = crate::eval::histogram::scaled(h, BinaryOp::Mul, -1.0);
            }
            drop_name(ctx, row);
        }
        Ok(batch)
    });
    match ctx.options.delayed_name_removal {
        true => mapped.boxed(),
        false => merged(ctx, mapped.boxed(), merge_series),
    }
}

/// Drops the metric name of every row in a stream.
pub(crate) fn drop_names<'a>(ctx: &'a Context<'a>, stream: BatchStream<'a>) -> BatchStream<'a> {
    let mapped = stream.map(move |batch| {
        let mut batch = batch?;
        batch.rows.iter_mut().for_each(|row| drop_name(ctx, row));
        Ok(batch)
    });
    unique(ctx, mapped.boxed())
}

/// Evaluates `timestamp` for an argument that is not a selector. The result at each step is the
/// time of that step.
pub(crate) fn timestamps<'a>(ctx: &'a Context<'a>, grid: Grid, arg: &'a Node) -> BatchStream<'a> {
    let mapped = crate::eval::vector(ctx, arg).map(move |batch| {
        let mut batch = batch?;
        for row in &mut batch.rows {
            ctx.check()?;
            for step in (0..grid.steps).filter(|s| row.has(*s)).collect::<Vec<_>>() {
                row.floats[step] = grid.time(step) as f64 / 1000.0;
            }
            row.histograms = None;
        }
        Ok(batch)
    });
    drop_names(ctx, mapped.boxed())
}
