//! The set operators `and`, `or` and `unless`.

use varve_model::{Error, LabelMap};

use super::signature;
use crate::ast::BinaryOp;
use crate::eval::context::Context;
use crate::eval::row::Row;
use crate::eval::stream::merge_duplicates;
use crate::plan::{Grid, VectorBinary};

/// For each matching label set, the steps at which an operand has a sample.
type Presence = LabelMap<Vec<bool>>;

fn presence(
    ctx: &Context<'_>,
    rows: &[Row],
    b: &VectorBinary,
    steps: usize,
) -> Result<Presence, Error> {
    let mut all = Presence::default();
    for row in rows {
        ctx.check()?;
        let steps_of =
            all.entry(signature(&row.labels, &b.matching)).or_insert_with(|| vec![false; steps]);
        for (step, present) in steps_of.iter_mut().enumerate() {
            *present |= row.has(step);
        }
    }
    Ok(all)
}

/// Keeps only the samples that have a match in `other`, or only those without one if `keep_matched`
/// is false.
fn filter(
    ctx: &Context<'_>,
    rows: &mut Vec<Row>,
    b: &VectorBinary,
    other: &Presence,
    keep_matched: bool,
) -> Result<(), Error> {
    for row in rows.iter_mut() {
        ctx.check()?;
        let partner = other.get(&signature(&row.labels, &b.matching));
        for step in 0..row.floats.len() {
            if partner.is_some_and(|p| p[step]) != keep_matched {
                row.clear(step);
            }
        }
    }
    rows.retain(|r| !r.is_empty());
    Ok(())
}

/// Applies a set operator and returns the resulting rows.
pub(super) fn combine(
    ctx: &Context<'_>,
    grid: Grid,
    b: &VectorBinary,
    mut lhs: Vec<Row>,
    mut rhs: Vec<Row>,
) -> Result<Vec<Row>, Error> {
    ctx.check()?;
    let _cells_guard = ctx.reserve_cells(lhs.len() + rhs.len(), grid.steps.div_ceil(8))?;
    let presence = |rows: &[Row]| presence(ctx, rows, b, grid.steps);
    match b.op {
        BinaryOp::And => filter(ctx, &mut lhs, b, &presence(&rhs)?, true)?,
        BinaryOp::Unless => filter(ctx, &mut lhs, b, &presence(&rhs)?, false)?,
        _ => {
            filter(ctx, &mut rhs, b, &presence(&lhs)?, false)?;
            lhs.append(&mut rhs);
            // With delayed name removal, an instant vector is checked for duplicates at the end of
            // the query.
            if !(grid.is_instant() && ctx.options.delayed_name_removal) {
                return merge_duplicates(lhs);
            }
        }
    }
    Ok(lhs)
}
