//! The `label_replace` and `label_join` functions, which change labels but not samples.

use varve_model::{Error, METRIC_NAME};

use crate::eval::added_labels::AddedLabels;
use crate::eval::context::Context;
use crate::eval::row::Batch;
use crate::eval::stream::{collect_batch, merge_series};
use crate::plan::{LabelJoin, LabelReplace};

pub(crate) async fn replace(ctx: &Context<'_>, call: &LabelReplace) -> Result<Batch, Error> {
    let LabelReplace { arg, dst, replacement, src, regex } = call;
    let Batch { mut rows, mut guard } = collect_batch(ctx, crate::eval::vector(ctx, arg)).await?;
    let mut added = AddedLabels::new(ctx)?;
    for row in &mut rows {
        ctx.check()?;
        let reserve = |bytes: usize| added.add(ctx, bytes.saturating_add(dst.len()));
        let value = regex.replace((row.labels.get(src), replacement), || ctx.check(), reserve)?;
        let Some(value) = value else { continue };
        let mut builder = row.labels.builder();
        row.labels = builder.set(dst, &value).build().into();
        row.drop_name &= dst != METRIC_NAME;
    }
    guard.merge(added.guard);
    Ok(Batch { rows: merge_series(rows)?, guard })
}

pub(crate) async fn join(ctx: &Context<'_>, call: &LabelJoin) -> Result<Batch, Error> {
    let LabelJoin { arg, dst, separator, src } = call;
    let Batch { mut rows, mut guard } = collect_batch(ctx, crate::eval::vector(ctx, arg)).await?;
    let mut added = AddedLabels::new(ctx)?;
    for row in &mut rows {
        ctx.check()?;
        let values: Vec<&str> = src.iter().map(|s| row.labels.get(s)).collect();
        let bytes: usize = values.iter().map(|value| value.len() + separator.len()).sum();
        added.add(ctx, bytes + dst.len())?;
        let value = values.join(separator);
        let mut builder = row.labels.builder();
        row.labels = builder.set(dst, &value).build().into();
        row.drop_name &= dst != METRIC_NAME;
    }
    guard.merge(added.guard);
    Ok(Batch { rows: merge_series(rows)?, guard })
}
