//! Aggregation operators. Each series is assigned to its group once. Its samples at all steps are
//! then added to the group's accumulator.

mod columns;
mod count_values;
mod fold;
mod groups;
mod heap;
pub(super) mod partial;
mod quantile;
mod select;
mod sum;

use varve_model::Error;

use self::fold::{Fold, Folds};
use self::groups::{Groups, MinLabels};
use self::select::Keep;
use super::context::{Context, MemoryGuard};
use super::row::{Batch, Row};
use crate::ast::AggregateOp;
use crate::part::count_labels;
use crate::plan::{Aggregation, KeyNames, Node};
use crate::source::SeriesLabels;

/// Evaluates the aggregation `a`.
pub(crate) async fn aggregate(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
) -> Result<Batch, Error> {
    match a.op {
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

/// Combines the partial results of the operator `op`, which was evaluated over disjoint sets of
/// series with the grouping of `a`.
pub(crate) async fn aggregate_results(
    ctx: &Context<'_>,
    node: &Node,
    (a, op): (&Aggregation, AggregateOp),
    rows: Vec<Row>,
) -> Result<Batch, Error> {
    match op {
        // Partial counts are combined by summing them.
        AggregateOp::Sum | AggregateOp::Count | AggregateOp::CountValues => {
            fold_rows(ctx, node, a, &sum::SUM, &rows)
        }
        AggregateOp::Group => fold_rows(ctx, node, a, &fold::Present, &rows),
        AggregateOp::Min => fold_rows(ctx, node, a, &fold::Extreme { max: false }, &rows),
        AggregateOp::Max => fold_rows(ctx, node, a, &fold::Extreme { max: true }, &rows),
        _ => select::select_from_rows(ctx, node, a, ctx.batch(rows)?, Keep::Result).await,
    }
}

fn fold_rows<F: Fold>(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    fold: &F,
    rows: &[Row],
) -> Result<Batch, Error> {
    // The results of `count_values` have one more label than its groups.
    let value_label = a.value_label().filter(|_| !a.without).map(str::to_owned);
    let listed: Vec<String> = a.grouping.iter().cloned().chain(value_label).collect();
    let mut groups = Groups::by(KeyNames { listed: &listed, ..a.key_names() });
    let mut folds = Folds::new(ctx, fold, node, a);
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
    let mut all = Accumulation::new(ctx, (node, a), fold, false)?;
    all.add_input().await?;
    all.finish().await
}

/// The groups of a fold and their states.
struct Accumulation<'a, F: Fold> {
    ctx: &'a Context<'a>,
    node: &'a Node,
    arg: &'a Node,
    groups: Groups<'a>,
    folds: Folds<'a, F>,
    /// The number of series in each group, if [`Aggregation::with_counts`] is set.
    counts: Option<Folds<'a, fold::Count>>,
    min_labels: Option<MinLabels>,
    guard: MemoryGuard,
}

impl<'a, F: Fold> Accumulation<'a, F> {
    /// Creates an accumulation without groups. If `is_unordered` is true, the input may arrive in
    /// any order, and the groups are sorted by their first stored series.
    fn new(
        ctx: &'a Context<'a>,
        (node, a): (&'a Node, &'a Aggregation),
        fold: &'a F,
        is_unordered: bool,
    ) -> Result<Self, Error> {
        Ok(Self {
            ctx,
            node,
            arg: &a.arg,
            groups: Groups::new(a),
            folds: Folds::new(ctx, fold, node, a),
            counts: a.with_counts.then(|| Folds::new(ctx, &fold::Count, node, a)),
            min_labels: is_unordered.then(MinLabels::default),
            guard: ctx.reserve(0, 0)?,
        })
    }

    /// Evaluates the aggregated expression and adds its rows.
    async fn add_input(&mut self) -> Result<(), Error> {
        let (ctx, arg) = (self.ctx, self.arg);
        let mut add = |row: &Row| {
            let (group, is_new) = self.groups.of(row);
            self.record(group, is_new, row.origin())?;
            self.counts.as_mut().map_or(Ok(()), |counts| counts.add(group, row))?;
            self.folds.add(group, row)
        };
        super::for_each_batch(ctx, arg, &mut |batch| batch.rows.iter().try_for_each(&mut add)).await
    }

    /// Records that a series belongs to a group, and reserves memory if the group is new.
    fn record(&mut self, group: usize, is_new: bool, series: &SeriesLabels) -> Result<(), Error> {
        self.ctx.check()?;
        if is_new {
            let states = 1 + usize::from(self.counts.is_some());
            let bytes = states * (F::memory(self.node.grid.steps) + series.memory());
            self.guard.merge(self.ctx.reserve(bytes, 0)?);
            self.guard.assign(self.node.id);
        }
        if let Some(min_labels) = &mut self.min_labels {
            min_labels.record(group, series);
        }
        Ok(())
    }

    /// Returns one row per group, followed by the rows of their counts.
    async fn finish(self) -> Result<Batch, Error> {
        let Self { ctx, groups, folds, counts, min_labels, guard: _guard, .. } = self;
        let labels = groups.into_labels();
        let counts = counts.map(|counts| {
            counts.finish(labels.iter().map(|(one, drop)| (count_labels(one), *drop)).collect())
        });
        let mut rows = folds.finish(labels)?;
        if let Some(min_labels) = min_labels {
            rows = min_labels.sort(ctx, rows).await?;
        }
        rows.extend(counts.transpose()?.unwrap_or_default());
        ctx.batch(rows)
    }
}
