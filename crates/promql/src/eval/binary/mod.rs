//! Binary operators.
//!
//! Series are paired by their matching labels once for all steps. Some conditions can differ
//! between steps, such as whether a match is unique or an operand is empty. These conditions are
//! checked at each step, using the samples of the paired series.

mod cell;
mod set;
mod vectors;

use futures::{StreamExt, TryStreamExt};
use varve_model::{Error, Labels};

pub(crate) use self::cell::Note;
use self::cell::{Outcome, apply, apply_floats, is_plain};
use self::set::{Union, continued_union};
use super::context::Context;
use super::functions::map::{drop_name, unique};
use super::row::{Batch, Cell};
use super::scalar::{Scalars, scalar, scalars_after};
use super::stream::{BatchStream, collect_batch, merge_duplicates};
use crate::plan::{Node, Op, VectorBinary, VectorScalar, changes_schema};

/// Evaluates a binary operation between a scalar and a vector. Use `chain` instead if the vector
/// operand is itself a binary operation.
pub(crate) fn with_scalar<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    b: &'a VectorScalar,
) -> BatchStream<'a> {
    let stream = futures::stream::once(async move {
        let scalars = match b.swapped {
            true => scalar(ctx, &b.scalar).await?,
            false => scalars_after(ctx, &b.vector, scalar(ctx, &b.scalar)).await?,
        };
        let vector = super::vector(ctx, &b.vector);
        let mapped = vector.map(move |batch| apply_scalar(ctx, node, b, &scalars, batch?));
        Ok::<_, Error>(mapped)
    });
    let stream = stream.try_flatten().boxed();
    if drops_name(b) { unique(ctx, stream) } else { stream }
}

/// Returns whether the operation drops the metric name.
fn drops_name(b: &VectorScalar) -> bool {
    changes_schema(b.op) || b.return_bool
}

fn apply_scalar(
    ctx: &Context<'_>,
    node: &Node,
    b: &VectorScalar,
    scalars: &Scalars,
    mut batch: Batch,
) -> Result<Batch, Error> {
    for row in &mut batch.rows {
        ctx.check()?;
        if drops_name(b) {
            drop_name(ctx, row);
        }
        if is_plain(b.op) && row.histograms.is_none() {
            apply_floats(b.op, b.swapped, &mut row.floats, scalars.values());
            continue;
        }
        for step in 0..row.floats.len() {
            let cell = row.cell(step);
            let s = Cell::Float(scalars.at(step));
            let (l, r) = if b.swapped { (s, cell) } else { (cell, s) };
            let result = match cell {
                Cell::Absent => continue,
                _ => apply(b.op, l, r),
            };
            if let Some(note) = result.note {
                ctx.annotate(note.annotation(b.op, node.span));
            }
            let outcome = match (result.outcome, b.return_bool, result.keep) {
                (None, ..) | (_, false, false) => None,
                (_, true, keep) => Some(Outcome::Float(f64::from(u8::from(keep)))),
                // A comparison keeps the vector's value, regardless of which side the vector is on.
                (_, false, true) if b.op.is_comparison() => continue,
                (outcome, ..) => outcome,
            };
            row.clear(step);
            match outcome {
                None => {}
                Some(Outcome::Float(v)) => row.floats[step] = v,
                Some(Outcome::Histogram(h)) => row.set_histogram(step, h),
            }
        }
    }
    batch.rows.retain(|r| !r.is_empty());
    Ok(batch)
}

/// Evaluates a chain of binary operators on vectors, starting from the leftmost operand.
pub(crate) async fn chain<'a>(ctx: &'a Context<'a>, node: &'a Node) -> Result<Batch, Error> {
    let (mut links, mut before) = (Vec::new(), Vec::new());
    let mut end = node;
    loop {
        let inner = match &end.op {
            _ if !links.is_empty() && super::delegated::covers(ctx, end.id) => break,
            Op::VectorBinary(b) => &b.lhs,
            Op::VectorScalar(b) => &b.vector,
            _ => break,
        };
        links.push(end);
        end = inner;
    }
    // In the query text, scalar left operands precede the vector operands of all nested operators.
    // Evaluate these scalars first to keep that order.
    for node in &links {
        if let Op::VectorScalar(b) = &node.op
            && b.swapped
        {
            before.push(scalar(ctx, &b.scalar).await?);
        }
    }
    let mut left = collect_batch(ctx, super::vector(ctx, end)).await?;
    while let Some(node) = links.pop() {
        left = match &node.op {
            Op::VectorBinary(b)
                if links.last().is_some_and(|next| continued_union(b, next).is_some()) =>
            {
                let (mut union, mut operator) = (Union::new(ctx, node.grid, b, left)?, Some(&**b));
                while let Some(b) = operator {
                    union.add(ctx, collect_batch(ctx, super::vector(ctx, &b.rhs)).await?)?;
                    operator = links.last().copied().and_then(|next| continued_union(b, next));
                    links.pop_if(|_| operator.is_some());
                }
                union.finish(ctx)?
            }
            Op::VectorBinary(b) => {
                let right = collect_batch(ctx, super::vector(ctx, &b.rhs)).await?;
                apply_vectors(ctx, node, b, left, right)?
            }
            Op::VectorScalar(b) => {
                let precomputed = if b.swapped { before.pop() } else { None };
                let scalars = match precomputed {
                    Some(scalars) => scalars,
                    None => scalar(ctx, &b.scalar).await?,
                };
                let left = apply_scalar(ctx, node, b, &scalars, left)?;
                match drops_name(b) && !ctx.options.delayed_name_removal {
                    true => Batch { rows: merge_duplicates(left.rows)?, guard: left.guard },
                    false => left,
                }
            }
            _ => return Err(Error::invalid("expected a binary operator")),
        };
    }
    Ok(left)
}

/// Applies an operator to two evaluated vectors.
pub(super) fn apply_vectors(
    ctx: &Context<'_>,
    node: &Node,
    b: &VectorBinary,
    mut lhs: Batch,
    mut rhs: Batch,
) -> Result<Batch, Error> {
    let rows = match b.op.is_set() {
        true => set::combine(ctx, node.grid, b, lhs.rows, rhs.rows)?,
        false => vectors::combine(ctx, node, b, &mut lhs.rows, &mut rhs.rows)?,
    };
    ctx.batch(rows)
}

/// Returns the labels that a series is matched on.
pub(super) fn signature(labels: &Labels, b: &VectorBinary) -> Labels {
    labels.filter(|name| b.key_names().contains(name))
}
