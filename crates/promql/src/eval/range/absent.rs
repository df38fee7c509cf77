//! The `absent_over_time` function.

use futures::StreamExt;
use varve_model::{Error, Labels};

use super::rollup::RollupCursor;
use super::{WindowCursor, count, series};
use crate::eval::context::Context;
use crate::eval::omitted::Interpolation;
use crate::eval::row::{Batch, Row};
use crate::plan::{Node, RangeSource};

/// Returns one series with the value 1 at every step whose range contains no samples.
pub(crate) async fn absent<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    source: &'a RangeSource,
    labels: &Labels,
) -> Result<Batch, Error> {
    let grid = node.grid;
    let _cells_guard = ctx.reserve_cells(1, grid.steps)?;
    let mut present = vec![false; grid.steps];
    let mut batches = series(ctx, grid, source);
    while let Some(batch) = batches.next().await {
        batch?.for_each(ctx, (grid, source), Some(Interpolation::Previous), |s, counts| {
            let mut cursor = WindowCursor::new(s);
            let rollup = |windows| RollupCursor::new(s, windows);
            let (mut rollup, mut seen) = (s.windows.as_deref().map(rollup), 0);
            if let Some(rollup) = rollup.as_ref().filter(|_| s.splits.is_approximate()) {
                ctx.annotate(rollup.approximate(s.labels.metric_name(), node.span));
            }
            for (step, present) in present.iter_mut().enumerate() {
                let window = match &mut rollup {
                    None => cursor.window(source, grid.time(step)),
                    Some(rollup) => {
                        let window = rollup.window(source, grid.time(step));
                        seen = rollup.count(counts, step, seen);
                        window
                    }
                };
                *present |= !window.is_empty();
                count(counts, grid, source, step, &window);
            }
            Ok(())
        })?;
    }
    let mut row = Row::empty(labels.clone(), grid.steps);
    row.drop_name = true;
    for (step, _) in present.iter().enumerate().filter(|(_, f)| !**f) {
        row.floats[step] = 1.0;
    }
    ctx.batch(vec![row])
}
