//! Estimates how many series and samples a query will read, counted in the same way as in the query
//! statistics.
//!
//! Storage counts the series exactly and estimates the samples from its indexes.

use std::sync::Arc;
use varve_model::Error;

use super::estimates::Estimates;
use crate::ast::Expr;
use crate::engine::{EngineOptions, Query};
use crate::plan::SampleUsage;
use crate::source::{Estimate, SeriesSource};
use crate::value::ReadEstimate;

/// Estimates the series and samples that a parsed query will read.
pub(crate) async fn estimate(
    options: &EngineOptions,
    query: &Query,
    expr: &Expr,
    source: &Arc<dyn SeriesSource>,
) -> Result<ReadEstimate, Error> {
    let plan = crate::plan::plan(options, query, expr)?;
    let query = Query { exact_series_count: true, ..query.clone() };
    let estimates = Estimates::fetch(options, (&query, expr, &plan), source).await?;
    let incomplete = plan.nodes.iter().any(|node| node.operator == "info");
    let mut sum = ReadEstimate { incomplete, ..ReadEstimate::default() };
    for leaf in plan.leaves() {
        let Estimate { series, samples, .. } = estimates.reads[leaf.node_id].unwrap_or_default();
        let samples = match leaf.usage {
            SampleUsage::PerStep(steps) => series.saturating_mul(steps as u64),
            SampleUsage::Windows(share) => (samples as f64 * share.min(1.0)).round() as u64,
        };
        sum.series = sum.series.saturating_add(series);
        sum.samples = sum.samples.saturating_add(samples);
    }
    Ok(sum)
}
