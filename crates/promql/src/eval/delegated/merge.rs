//! Merges the results that several members return for one part.
//!
//! Results are concatenated in the order of the members. Partial aggregations are aggregated again,
//! unless the result could then differ from an aggregation of all series.

use std::collections::{BTreeMap, HashMap};

use varve_model::{Error, Labels, ResetHint, Series};

use super::requests::Slot;
use crate::annotations::{Annotations, RECONCILED_BUCKETS, Severity};
use crate::ast::AggregateOp;
use crate::engine::Query;
use crate::eval::aggregate::aggregate_results;
use crate::eval::context::{Context, MemoryGuard};
use crate::eval::result;
use crate::eval::row::{Batch, Row, is_absent};
use crate::part::{COUNT_LABEL, DROP_NAME_LABEL};
use crate::plan::{Aggregation, Node, PlannedPart};
use crate::value::{QueryOutput, QueryValue};

/// The factor by which a sum may be smaller than its largest partial sum. Each partial sum is
/// rounded, so a smaller sum has too few correct digits.
const MAX_CANCELLATION: f64 = (1 << 20) as f64;
/// The magnitude below which a partial sum without a fraction is assumed to be exact.
const MAX_EXACT_INTEGER: f64 = (1_u64 << 53) as f64;

/// The outputs for one part, in the order of their slots.
#[derive(Default)]
pub(super) struct Received {
    operands: BTreeMap<Slot, Batch>,
    /// The results, if the part is the whole query.
    values: BTreeMap<Slot, (QueryValue, MemoryGuard)>,
    /// The outputs without their series.
    effects: BTreeMap<Slot, QueryOutput>,
}

impl Received {
    /// Adds an output and reserves its memory.
    pub(super) fn add(
        &mut self,
        ctx: &Context<'_>,
        (node, slot): (&Node, Slot),
        mut output: QueryOutput,
        is_operand: bool,
    ) -> Result<(), Error> {
        let value = std::mem::take(&mut output.value);
        self.effects.insert(slot, output);
        if !is_operand {
            let mut guard = ctx.reserve(value.memory(), value.samples())?;
            guard.assign(node.id);
            self.values.insert(slot, (value, guard));
            return Ok(());
        }
        let cells_guard = ctx.reserve_cells(value.series(), node.grid.steps)?;
        let rows = value.into_series().map(|series| ctx.check().map(|()| row(node, series)));
        let rows = rows.collect::<Result<_, _>>()?;
        drop(cells_guard);
        let mut batch = ctx.batch(rows)?;
        batch.guard.assign(node.id);
        self.operands.insert(slot, batch);
        Ok(())
    }

    /// Takes the annotations, statistics and costs of the members.
    pub(super) fn take_effects(&mut self) -> Vec<QueryOutput> {
        std::mem::take(&mut self.effects).into_values().collect()
    }

    /// Returns the result of a query that consists of this part.
    pub(super) async fn into_value(
        mut self,
        ctx: &Context<'_>,
        query: &Query,
    ) -> Result<QueryValue, Error> {
        let (mut samples, mut series) = (Vec::new(), Vec::new());
        for (value, _guard) in self.values.values_mut() {
            match value {
                QueryValue::Vector(more) => samples.append(more),
                QueryValue::Matrix(more) => series.append(more),
                QueryValue::Scalar { .. } | QueryValue::String { .. } => {}
            }
        }
        match (query.step_ms, self.values.len()) {
            (0, _) => Ok(QueryValue::Vector(samples)),
            (_, 1) => Ok(QueryValue::Matrix(series)),
            _ => result::matrix(ctx, series).await,
        }
    }

    /// Returns the series of the part, or `None` if its partial aggregations cannot be merged
    /// exactly. `effects` must come from [`Self::take_effects`].
    pub(super) async fn into_batch(
        self,
        ctx: &Context<'_>,
        part: &PlannedPart<'_>,
        effects: &[QueryOutput],
    ) -> Result<Option<Batch>, Error> {
        let mut all = ctx.batch(Vec::new())?;
        for Batch { rows, guard } in self.operands.into_values() {
            all.rows.extend(rows);
            all.guard.merge(guard);
        }
        let (Some(a), node) = (part.merged_by, part.node) else { return Ok(Some(all)) };
        if !matches!(a.op, AggregateOp::Sum | AggregateOp::Avg) {
            // `topk` and `limitk` prefer earlier series, and a single store orders them by labels.
            // Converted buckets are ordered by their bounds instead.
            if !ctx.converts_histograms {
                all.rows.sort_by(|x, y| Labels::cmp(&x.labels, &y.labels));
            }
            return aggregate_results(ctx, node, (a, a.op), all.rows).await.map(Some);
        }
        if effects.iter().any(|one| reports_conflict(&one.annotations)) {
            return Ok(None);
        }
        let is_count =
            |row: &mut Row| a.op == AggregateOp::Avg && !row.labels.get(COUNT_LABEL).is_empty();
        let mut counts: Vec<Row> = all.rows.extract_if(.., is_count).collect();
        for row in &mut counts {
            row.labels = row.labels.filter(|name| name != COUNT_LABEL).into();
        }
        let Some(sums) = sum(ctx, node, a, all.rows).await? else { return Ok(None) };
        if a.op == AggregateOp::Sum {
            return Ok(Some(sums));
        }
        let counts = aggregate_results(ctx, node, (a, AggregateOp::Count), counts).await?;
        Ok(divide(sums, &counts))
    }
}

fn row(node: &Node, mut series: Series) -> Row {
    let drop_name = !series.labels.get(DROP_NAME_LABEL).is_empty();
    if drop_name {
        series.labels = series.labels.filter(|name| name != DROP_NAME_LABEL);
    }
    Row { drop_name, ..Row::of_series(&node.grid, series) }
}

/// Returns whether a sum may have dropped a group or reconciled its histograms. The outcome then
/// depends on all series of the group.
fn reports_conflict(annotations: &Annotations) -> bool {
    annotations.has(Severity::Warning) || annotations.has_info(RECONCILED_BUCKETS)
}

/// Adds up partial sums. Returns `None` if the result may be inexact.
async fn sum(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    partials: Vec<Row>,
) -> Result<Option<Batch>, Error> {
    // A sum of counter histograms hides the reset hints of its terms, which can cause a warning.
    let histograms = partials.iter().flat_map(|row| row.histograms.iter().flatten().flatten());
    if histograms.clone().any(|h| h.reset_hint != ResetHint::Gauge) {
        return Ok(None);
    }
    let largest = largest_rounded(ctx, &partials)?;
    // The annotations of the members are added later, so these come from the merging alone.
    let earlier = ctx.take_annotations();
    let sums = aggregate_results(ctx, node, (a, AggregateOp::Sum), partials).await?;
    let has_conflict = reports_conflict(&ctx.take_annotations());
    earlier.into_iter().for_each(|annotation| ctx.annotate(annotation));
    let is_exact = |row: &Row| {
        let largest = largest.0.get(&*row.labels).into_iter().flatten();
        // A sum that overflows depends on the order of its terms.
        let is_inexact = |(sum, largest): (&f64, &f64)| {
            sum.abs() < largest / MAX_CANCELLATION || *largest > f64::MAX / MAX_CANCELLATION
        };
        !row.floats.iter().zip(largest).any(is_inexact)
    };
    Ok((!has_conflict && sums.rows.iter().all(is_exact)).then_some(sums))
}

/// Returns, for each group and step, the largest magnitude of a partial sum that may be rounded.
fn largest_rounded(
    ctx: &Context<'_>,
    partials: &[Row],
) -> Result<(HashMap<Labels, Vec<f64>>, MemoryGuard), Error> {
    let steps = partials.first().map_or(0, |row| row.floats.len());
    let (mut all, guard) = (HashMap::new(), ctx.reserve_cells(partials.len(), steps)?);
    for row in partials {
        ctx.check()?;
        let largest = all.entry(Labels::clone(&row.labels)).or_insert_with(|| vec![0.0; steps]);
        for (largest, value) in largest.iter_mut().zip(&row.floats) {
            let is_exact = value.abs() < MAX_EXACT_INTEGER && *value == *value as i64 as f64;
            if !is_exact && value.is_finite() {
                *largest = value.abs().max(*largest);
            }
        }
    }
    Ok((all, guard))
}

/// Divides sums by counts. Returns `None` for histograms, and for sums that may have overflowed.
fn divide(mut sums: Batch, counts: &Batch) -> Option<Batch> {
    let counts: HashMap<&Labels, &Row> =
        counts.rows.iter().map(|row| (&*row.labels, row)).collect();
    for row in &mut sums.rows {
        let count = counts.get(&*row.labels).filter(|_| !row.has_histograms())?;
        let steps = row.floats.iter_mut().zip(&count.floats);
        for (sum, count) in steps.filter(|(sum, _)| !is_absent(**sum)) {
            if sum.is_infinite() {
                return None;
            }
            *sum /= count;
        }
    }
    Some(sums)
}
