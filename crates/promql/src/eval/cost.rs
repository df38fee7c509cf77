//! Estimates how many series and samples a query will read, counted in the same way as in the query
//! statistics.
//!
//! Storage counts the series exactly and estimates the samples from its indexes.

use std::sync::Arc;
use varve_model::Error;

use futures::future::{try_join, try_join_all};

use crate::ast::Expr;
use crate::engine::{EngineOptions, Query};
use crate::plan::SampleUsage;
use crate::source::SeriesSource;
use crate::value::ReadEstimate;

/// Estimates the series and samples that a parsed query will read.
pub(crate) async fn estimate(
    options: &EngineOptions,
    query: &Query,
    expr: &Expr,
    source: &Arc<dyn SeriesSource>,
) -> Result<ReadEstimate, Error> {
    let plan = crate::plan::plan(options, query, expr)?;
    let requests = plan.reads(options).into_iter().map(|leaf| async move {
        let count = source.count(leaf.selection.clone());
        let estimate = source.estimate(leaf.selection);
        let (series, estimate) = try_join(count, estimate).await?;
        let samples = match leaf.usage {
            SampleUsage::PerStep(steps) => series.saturating_mul(steps as u64),
            SampleUsage::Windows(share) => {
                (estimate.samples as f64 * share.min(1.0)).round() as u64
            }
        };
        Ok::<_, Error>((series, samples))
    });
    let incomplete = plan.nodes.iter().any(|node| node.operator == "info");
    let mut sum = ReadEstimate { incomplete, ..ReadEstimate::default() };
    for (series, samples) in try_join_all(requests).await? {
        sum.series = sum.series.saturating_add(series);
        sum.samples = sum.samples.saturating_add(samples);
    }
    Ok(sum)
}
