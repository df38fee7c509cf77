//! Aggregation operators. Each series is assigned to its group once. Its samples at all steps are
//! then added to the group's accumulator.

mod count_values;
mod fold;
mod groups;
mod heap;
mod quantile;
mod select;
mod sum;

use futures::StreamExt;
use varve_model::Error;

use self::fold::{Fold, Folds};
use self::groups::{Groups, MinLabels};
use super::context::Context;
use super::row::{Batch, Row};
use crate::ast::AggregateOp;
use crate::plan::{Aggregation, Node};

/// Evaluates the aggregation `a` with the operator `op`. The operator may differ from the one in
/// the query: for example, a federated `avg` is evaluated as a `sum` and a `count`.
pub(crate) async fn aggregate(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    op: AggregateOp,
) -> Result<Batch, Error> {
    match op {
        AggregateOp::Sum => fold(ctx, node, a, &sum::SUM).await,
        AggregateOp::Avg => fold(ctx, node, a, &sum::AVG).await,
        AggregateOp::Count => fold(ctx, node, a, &fold::Count).await,
        AggregateOp::Group => fold(ctx, node, a, &fold::Present).await,
        AggregateOp::Min => fold(ctx, node, a, &fold::Extreme { max: false }).await,
        AggregateOp::Max => fold(ctx, node, a, &fold::Extreme { max: true }).await,
        AggregateOp::Stddev => fold(ctx, node, a, &fold::Variance { root: true }).await,
        AggregateOp::Stdvar => fold(ctx, node, a, &fold::Variance { root: false }).await,
        AggregateOp::Quantile => quantile::aggregate(ctx, node, a).await,
        AggregateOp::CountValues => count_values::aggregate(ctx, node, a).await,
        AggregateOp::Topk
        | AggregateOp::Bottomk
        | AggregateOp::Limitk
        | AggregateOp::LimitRatio => select::aggregate(ctx, node, a).await,
    }
}

/// Combines the partial results of an aggregation that was evaluated over disjoint sets of series.
pub(crate) async fn aggregate_results(
    ctx: &Context<'_>,
    node: &Node,
    (a, op): (&Aggregation, AggregateOp),
    rows: Vec<Row>,
) -> Result<Batch, Error> {
    match op {
        // Partial counts are combined by summing them.
        AggregateOp::Sum | AggregateOp::Count => fold_rows(ctx, node, a, &sum::SUM, &rows),
        AggregateOp::Group => fold_rows(ctx, node, a, &fold::Present, &rows),
        AggregateOp::Min => fold_rows(ctx, node, a, &fold::Extreme { max: false }, &rows),
        AggregateOp::Max => fold_rows(ctx, node, a, &fold::Extreme { max: true }, &rows),
        _ => select::select_from_rows(ctx, node, a, ctx.batch(rows)?).await,
    }
}

fn fold_rows<F: Fold>(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    fold: &F,
    rows: &[Row],
) -> Result<Batch, Error> {
    let mut groups = Groups::new(a);
    let mut folds = Folds::new(ctx, fold, node.grid.steps, a.arg.span);
    for row in rows {
        folds.add(groups.of(row).0, row)?;
    }
    let rows = folds.finish(groups.into_labels())?;
    ctx.batch(rows)
}

/// Evaluates an aggregation that consumes one row at a time.
async fn fold<F: Fold>(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    fold: &F,
) -> Result<Batch, Error> {
    let steps = node.grid.steps;
    let mut groups = Groups::new(a);
    let mut folds = Folds::new(ctx, fold, steps, a.arg.span);
    let mut guard = ctx.reserve(0, 0)?;
    let mut min_labels = ctx.unordered_selectors.contains(&a.arg.id).then(MinLabels::default);
    let mut stream = super::vector(ctx, &a.arg);
    while let Some(batch) = stream.next().await {
        let batch = batch?;
        for row in &batch.rows {
            ctx.check()?;
            let (group, new) = groups.of(row);
            if new {
                guard.merge(ctx.reserve(F::memory(steps) + row.labels.memory(), 0)?);
                guard.assign(node.id);
            }
            min_labels.iter_mut().for_each(|min_labels| min_labels.record(group, &row.labels));
            folds.add(group, row)?;
        }
    }
    let rows = folds.finish(groups.into_labels())?;
    match min_labels {
        Some(min_labels) => ctx.batch(min_labels.sort(ctx, rows).await?),
        None => ctx.batch(rows),
    }
}
