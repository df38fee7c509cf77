//! The `topk`, `bottomk`, `limitk` and `limit_ratio` aggregations, which select some series of each
//! group at each step and keep their labels.

use super::super::context::Context;
use super::super::row::{Batch, Row, is_absent};
use super::super::scalar::{Scalars, scalar};
use super::super::stream::collect_batch;
use super::groups::Groups;
use super::heap::TopK;
use crate::annotations::Annotation;
use crate::ast::AggregateOp;
use crate::plan::{Aggregation, Node};
use varve_model::Error;

/// Maximum number of displaced values that are kept as candidates, per group and step.
const MAX_DISPLACED: usize = 32;

/// The samples that `topk` and `bottomk` return.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    /// The `k` best samples.
    Result,
    /// The samples that can affect the result once further series are added.
    ///
    /// A value that entered the heap changes how later ties are broken, even if it was displaced.
    /// Displaced values are therefore kept too, unless there are more than [`MAX_DISPLACED`].
    /// One sample of each group's first series is kept, because it decides the order of the groups.
    Candidates,
}

/// Evaluates `topk`, `bottomk`, `limitk` or `limit_ratio` and returns the selected series. In an
/// instant query, the highest-ranked series of each group comes first.
pub(super) async fn aggregate(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
) -> Result<Batch, Error> {
    let param = parameter(a)?;
    // Evaluate the parameter first, so that its errors take precedence.
    let params = scalar(ctx, param).await?;
    let all = collect_batch(ctx, super::super::vector(ctx, &a.arg)).await?;
    choose(ctx, node, a, (param, &params), all, Keep::Result)
}

fn parameter(a: &Aggregation) -> Result<&Node, Error> {
    let missing = || Error::invalid(format!("{} requires a parameter", a.op.as_str()));
    a.param.as_ref().ok_or_else(missing)
}

/// Applies `topk`, `bottomk`, `limitk` or `limit_ratio` to input rows that have already been
/// evaluated.
pub(super) async fn select_from_rows(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    all: Batch,
    keep: Keep,
) -> Result<Batch, Error> {
    let param = parameter(a)?;
    let params = scalar(ctx, param).await?;
    choose(ctx, node, a, (param, &params), all, keep)
}

fn choose(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    (param, params): (&Node, &Scalars),
    Batch { rows, guard }: Batch,
    keep: Keep,
) -> Result<Batch, Error> {
    let ratio = a.op == AggregateOp::LimitRatio;
    if ratio {
        if params.values().iter().all(|r| *r == 0.0) {
            return ctx.batch(Vec::new());
        }
        if params.values().iter().any(|r| r.is_nan()) {
            return Err(Error::execution("Ratio value is NaN"));
        }
        for invalid in outliers(params.values(), -1.0, 1.0) {
            let text = Annotation::invalid_ratio(invalid, invalid.clamp(-1.0, 1.0), param.span);
            ctx.annotate(text.emitted_by(node.span));
        }
    } else if !check_counts(params.values())? {
        return ctx.batch(Vec::new());
    }
    let mut groups = Groups::new(a);
    let mut members: Vec<Vec<usize>> = Vec::new();
    let mut offsets = Vec::new();
    for (i, row) in rows.iter().enumerate() {
        ctx.check()?;
        let (group, _) = groups.of(row);
        members.resize_with(groups.len(), Vec::new);
        members[group].push(i);
        if ratio {
            offsets.push(row.labels.hash64() as f64 / u64::MAX as f64);
        }
    }
    let mut selected = SelectedRows { order: Vec::new(), out: rows.iter().map(|_| None).collect() };
    for members in &members {
        if keep == Keep::Candidates
            && let Some(&first) = members.first()
            && let Some(step) = (0..node.grid.steps).find(|step| rows[first].has(*step))
        {
            selected.keep(&rows, first, step);
        }
        for step in 0..node.grid.steps {
            ctx.check()?;
            let param = params.at(step);
            let k = param.min(rows.len() as f64) as usize;
            let present = members.iter().copied().filter(|i| rows[*i].has(step));
            let chosen = match a.op {
                AggregateOp::LimitRatio => in_heap_order(
                    &rows,
                    step,
                    present.filter(|i| is_within_ratio(offsets[*i], param)),
                ),
                _ if param < 1.0 => continue,
                AggregateOp::Limitk => in_heap_order(&rows, step, present.take(k)),
                op => best(ctx, node, &rows, members, op == AggregateOp::Topk, step, (k, keep)),
            };
            chosen.into_iter().for_each(|i| selected.keep(&rows, i, step));
        }
    }
    drop(guard);
    ctx.batch(selected.into_rows())
}

/// The selected samples, with rows in the order in which they were first selected.
struct SelectedRows {
    order: Vec<usize>,
    out: Vec<Option<Box<Row>>>,
}

impl SelectedRows {
    fn keep(&mut self, rows: &[Row], i: usize, step: usize) {
        let source = &rows[i];
        let row = self.out[i].get_or_insert_with(|| {
            self.order.push(i);
            let mut row = Row::empty(source.labels.clone(), source.floats.len());
            row.drop_name = source.drop_name;
            row.origin.clone_from(&source.origin);
            Box::new(row)
        });
        row.set(step, source.cell(step));
    }

    fn into_rows(mut self) -> Vec<Row> {
        self.order.iter().filter_map(|i| self.out[*i].take()).map(|row| *row).collect()
    }
}

/// Validates the values of `k` and returns whether any of them is at least 1.
fn check_counts(counts: &[f64]) -> Result<bool, Error> {
    let max = counts.iter().copied().fold(f64::NEG_INFINITY, super::super::number::max);
    let min = counts.iter().copied().fold(f64::INFINITY, super::super::number::min);
    if max < 1.0 || counts.is_empty() {
        return Ok(false);
    }
    if counts.iter().any(|k| k.is_nan()) {
        return Err(Error::execution("Parameter value is NaN"));
    }
    let number = crate::number::general;
    if min <= i64::MIN as f64 {
        let message = format!("Scalar value {} underflows int64", number(min));
        return Err(Error::execution(message));
    }
    if max >= i64::MAX as f64 {
        let message = format!("Scalar value {} overflows int64", number(max));
        return Err(Error::execution(message));
    }
    Ok(true)
}

/// Returns the parameter values to report as out of range: NaN, the largest value if it is above
/// `max`, and the smallest value if it is below `min`.
///
/// Go's `math.Max` and `math.Min` prefer NaN to any finite value. If any value is NaN, the largest
/// and smallest values are therefore returned only if they are infinite.
pub(super) fn outliers(values: &[f64], min: f64, max: f64) -> Vec<f64> {
    let nan = values.iter().copied().find(|v| v.is_nan());
    let high = values.iter().copied().reduce(super::super::number::max).filter(|v| *v > max);
    let low = values.iter().copied().reduce(super::super::number::min).filter(|v| *v < min);
    [nan, high, low].into_iter().flatten().collect()
}

/// Returns the `k` members with the largest (or smallest) values, best first, or the candidates.
fn best(
    ctx: &Context<'_>,
    node: &Node,
    rows: &[Row],
    members: &[usize],
    top: bool,
    step: usize,
    (k, keep): (usize, Keep),
) -> Vec<usize> {
    let (mut best, mut entered, mut has_histogram) = (TopK::new(k, top), Vec::new(), false);
    for i in members {
        let value = rows[*i].floats[step];
        if is_absent(value) {
            has_histogram |= rows[*i].has_histogram(step);
        } else if best.push(value, *i) && keep == Keep::Candidates {
            entered.push(*i);
        }
    }
    if has_histogram {
        let name = if top { "topk" } else { "bottomk" };
        ctx.annotate(Annotation::histogram_ignored_in_aggregation(name, node.span));
    }
    match keep == Keep::Candidates && entered.len() <= k + MAX_DISPLACED {
        true => entered,
        false => best.into_sorted(),
    }
}

/// Returns the given rows in the order in which Prometheus returns them.
///
/// Prometheus pushes the rows onto a min-heap, even for operators that do not select by value. A
/// histogram is ordered as the value 0.
fn in_heap_order(rows: &[Row], step: usize, chosen: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut heap = TopK::new(usize::MAX, true);
    for i in chosen {
        let value = rows[i].floats[step];
        heap.push(if is_absent(value) { 0.0 } else { value }, i);
    }
    heap.into_heap()
}

/// Returns whether `limit_ratio` selects a series. `offset` is the hash of its labels, scaled to
/// the range 0 to 1.
fn is_within_ratio(offset: f64, ratio: f64) -> bool {
    let ratio = ratio.clamp(-1.0, 1.0);
    if ratio >= 0.0 { offset < ratio } else { offset >= 1.0 + ratio }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outliers_omits_finite_values_if_any_value_is_nan() {
        assert_eq!(outliers(&[0.5, 11.0, -2.0], 0.0, 1.0), [11.0, -2.0]);
        assert_eq!(outliers(&[0.5, 1.0], 0.0, 1.0), [0.0; 0]);
        let reported = outliers(&[11.0, f64::NAN, -2.0], 0.0, 1.0);
        assert!(reported.len() == 1 && reported[0].is_nan());
        let reported = outliers(&[f64::INFINITY, f64::NAN, -2.0], 0.0, 1.0);
        assert!(reported.len() == 2 && reported[0].is_nan() && reported[1] == f64::INFINITY);
    }
}
