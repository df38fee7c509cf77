//! The set operators `and`, `or` and `unless`.

use varve_model::Error;

use crate::ast::BinaryOp;
use crate::eval::context::Context;
use crate::eval::keys::Keys;
use crate::eval::row::Row;
use crate::eval::stream::merge_duplicates;
use crate::plan::{Grid, VectorBinary};

/// Keeps only the samples that have a match in `other`, or only those without one if `keep_matched`
/// is false.
fn filter(
    ctx: &Context<'_>,
    rows: &mut Vec<Row>,
    b: &VectorBinary,
    other: &[Row],
    keep_matched: bool,
) -> Result<(), Error> {
    let mut keys = Keys::new(b.key_names());
    // For each key, the steps at which `other` has a sample.
    let mut presence: Vec<Vec<bool>> = Vec::new();
    for row in other {
        ctx.check()?;
        let key = keys.of(&row.labels);
        if key == presence.len() {
            presence.push(vec![false; row.floats.len()]);
        }
        for (step, present) in presence[key].iter_mut().enumerate() {
            *present |= row.has(step);
        }
    }
    for row in rows.iter_mut() {
        ctx.check()?;
        let partner = presence.get(keys.of(&row.labels));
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
    match b.op {
        BinaryOp::And => filter(ctx, &mut lhs, b, &rhs, true)?,
        BinaryOp::Unless => filter(ctx, &mut lhs, b, &rhs, false)?,
        _ => {
            filter(ctx, &mut rhs, b, &lhs, false)?;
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
