//! The `absent` function.

use futures::StreamExt;
use varve_model::{Error, Labels};

use crate::eval::context::Context;
use crate::eval::row::{Batch, Row};
use crate::plan::Node;

/// Returns one series with the value 1 at every step where the vector has no samples.
pub(crate) async fn absent(
    ctx: &Context<'_>,
    node: &Node,
    arg: &Node,
    labels: &Labels,
) -> Result<Batch, Error> {
    let steps = node.grid.steps;
    let _cells_guard = ctx.reserve_cells(1, steps)?;
    let mut row = Row::empty(labels.clone(), steps);
    row.floats.iter_mut().for_each(|v| *v = 1.0);
    let mut stream = crate::eval::vector(ctx, arg);
    while let Some(batch) = stream.next().await {
        for r in &batch?.rows {
            ctx.check()?;
            (0..steps).filter(|s| r.has(*s)).for_each(|s| row.clear(s));
        }
    }
    ctx.batch(vec![row])
}
