//! The set operators `and`, `or` and `unless`.

use varve_model::Error;

use crate::ast::BinaryOp;
use crate::eval::context::{Context, MemoryGuard};
use crate::eval::keys::Keys;
use crate::eval::row::{Batch, Row};
use crate::eval::stream::merge_duplicates;
use crate::plan::{Grid, Node, Op, VectorBinary};

/// The steps at which some rows have a sample, for each matching key.
struct Presence<'a> {
    keys: Keys<'a>,
    steps: Vec<Vec<bool>>,
}

impl<'a> Presence<'a> {
    fn of(ctx: &Context<'_>, b: &'a VectorBinary, rows: &[Row]) -> Result<Self, Error> {
        let mut presence = Self { keys: Keys::new(b.key_names()), steps: Vec::new() };
        presence.add(ctx, rows)?;
        Ok(presence)
    }

    fn add(&mut self, ctx: &Context<'_>, rows: &[Row]) -> Result<(), Error> {
        for row in rows {
            ctx.check()?;
            let key = self.keys.of(&row.labels);
            self.steps.resize_with(self.steps.len().max(key + 1), Vec::new);
            self.steps[key].resize(row.floats.len(), false);
            for (step, present) in self.steps[key].iter_mut().enumerate() {
                *present |= row.has(step);
            }
        }
        Ok(())
    }

    /// Keeps only the samples that have a match, or only those without one if `keep_matched` is false.
    fn filter(
        &mut self,
        ctx: &Context<'_>,
        rows: &mut Vec<Row>,
        keep_matched: bool,
    ) -> Result<(), Error> {
        for row in rows.iter_mut() {
            ctx.check()?;
            let partner = self.steps.get(self.keys.of(&row.labels)).filter(|p| !p.is_empty());
            for step in 0..row.floats.len() {
                if partner.is_some_and(|p| p[step]) != keep_matched {
                    row.clear(step);
                }
            }
        }
        rows.retain(|r| !r.is_empty());
        Ok(())
    }
}

/// Reserves the memory of a [`Presence`] of `rows` rows.
fn reserve_presence(ctx: &Context<'_>, grid: Grid, rows: usize) -> Result<MemoryGuard, Error> {
    ctx.reserve_cells(rows, grid.steps.div_ceil(8))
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
    let _cells_guard = reserve_presence(ctx, grid, lhs.len() + rhs.len())?;
    if b.op != BinaryOp::Or {
        Presence::of(ctx, b, &rhs)?.filter(ctx, &mut lhs, b.op == BinaryOp::And)?;
        return Ok(lhs);
    }
    Presence::of(ctx, b, &lhs)?.filter(ctx, &mut rhs, false)?;
    lhs.append(&mut rhs);
    finish_union(ctx, grid, lhs)
}

fn finish_union(ctx: &Context<'_>, grid: Grid, rows: Vec<Row>) -> Result<Vec<Row>, Error> {
    // With delayed name removal, an instant vector is checked for duplicates at the end of the query.
    match grid.is_instant() && ctx.options.delayed_name_removal {
        true => Ok(rows),
        false => merge_duplicates(rows),
    }
}

/// Returns the operation of `next` if both it and `b` are `or` with the same matching labels.
pub(super) fn continued_union<'a>(b: &VectorBinary, next: &'a Node) -> Option<&'a VectorBinary> {
    let Op::VectorBinary(next) = &next.op else { return None };
    let (names, next_names) = (b.key_names(), next.key_names());
    let is_same =
        (names.listed, names.keeps_listed) == (next_names.listed, next_names.keeps_listed);
    (b.op == BinaryOp::Or && next.op == BinaryOp::Or && is_same).then_some(next)
}

/// The result of consecutive `or` operators. Each operand is visited only once, so the cost is linear
/// in the number of operators.
pub(super) struct Union<'a> {
    grid: Grid,
    result: Batch,
    presence: Presence<'a>,
    presence_guard: MemoryGuard,
}

impl<'a> Union<'a> {
    /// Starts with `lhs`, the left operand of the first operator `b`.
    pub(super) fn new(
        ctx: &Context<'_>,
        grid: Grid,
        b: &'a VectorBinary,
        lhs: Batch,
    ) -> Result<Self, Error> {
        let presence_guard = reserve_presence(ctx, grid, lhs.rows.len())?;
        Ok(Self { grid, presence: Presence::of(ctx, b, &lhs.rows)?, result: lhs, presence_guard })
    }

    /// Adds the right operand of the next operator.
    pub(super) fn add(&mut self, ctx: &Context<'_>, mut rhs: Batch) -> Result<(), Error> {
        self.presence.filter(ctx, &mut rhs.rows, false)?;
        self.presence_guard.merge(reserve_presence(ctx, self.grid, rhs.rows.len())?);
        self.presence.add(ctx, &rhs.rows)?;
        let Batch { mut rows, guard } = ctx.batch(rhs.rows)?;
        self.result.rows.append(&mut rows);
        self.result.guard.merge(guard);
        Ok(())
    }

    pub(super) fn finish(self, ctx: &Context<'_>) -> Result<Batch, Error> {
        ctx.batch(finish_union(ctx, self.grid, self.result.rows)?)
    }
}
