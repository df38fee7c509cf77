//! Converts the output of the root node into the query result.
//!
//! This performs delayed name removal, merges series with equal labels, and sorts a matrix by
//! labels.

use std::future::ready;
use std::sync::Arc;

use varve_model::{Error, FloatSamples, HistogramSamples, Labels, Series};

use super::context::Context;
use super::range::{self, RangeSeries};
use super::row::{Cell, Row, is_absent};
use super::scalar::scalar;
use super::stream::{DUPLICATE_LABELS, merge_series};
use crate::ast::ValueType;
use crate::engine::Query;
use crate::order::sorted;
use crate::part::DROP_NAME_LABEL;
use crate::plan::{Grid, Op, Plan};
use crate::value::{InstantSample, QueryValue, Value};

/// Evaluates the root node and returns the query result.
pub(crate) async fn value(
    ctx: &Context<'_>,
    query: &Query,
    plan: &Plan,
) -> Result<QueryValue, Error> {
    let (node, keeps_duplicates) = (&plan.root, plan.may_return_duplicates(ctx.options));
    let instant = query.step_ms == 0;
    let time_ms = query.start_ms;
    match node.value_type {
        ValueType::String => {
            let value = match &node.op {
                Op::String(s) => s.clone(),
                _ => Vec::new(),
            };
            Ok(QueryValue::String { time_ms, value })
        }
        ValueType::Scalar => {
            let scalars = scalar(ctx, node).await?;
            if instant {
                return Ok(QueryValue::Scalar { time_ms, value: scalars.at(0) });
            }
            let mut floats = FloatSamples::default();
            for (step, v) in scalars.values().iter().enumerate() {
                floats.push(node.grid.time(step), *v, 0);
            }
            let series = Series { labels: Labels::empty(), floats, ..Series::default() };
            Ok(QueryValue::Matrix(if series.is_empty() { vec![] } else { vec![series] }))
        }
        ValueType::Vector => {
            let batch = super::collect_vector(ctx, node).await?;
            let rows = match plan.is_operand {
                true => batch.rows.into_iter().map(mark_delayed_name).collect(),
                false if keeps_duplicates => batch.rows,
                false => drop_delayed_names(batch.rows)?,
            };
            Ok(match instant {
                true => {
                    QueryValue::Vector(rows.iter().filter_map(|r| sample(r, time_ms)).collect())
                }
                false => {
                    let of = |row| ctx.check().map(|()| series(node.grid, row));
                    let mut all: Vec<Series> =
                        rows.into_iter().map(of).collect::<Result<_, _>>()?;
                    // Converted buckets are ordered by their bounds, and the operators that use
                    // an operand depend on that order.
                    if plan.is_operand && keeps_duplicates {
                        all.retain(|series| !series.is_empty());
                        return Ok(QueryValue::Matrix(all));
                    }
                    matrix(ctx, all).await?
                }
            })
        }
        ValueType::Matrix => {
            let Op::Matrix(source) = &node.op else {
                return Err(Error::invalid("expected a range vector"));
            };
            let (all, _guard) = range::matrix(ctx, node, source).await?;
            let all = all.into_iter().map(of_range).collect::<Result<_, _>>()?;
            matrix(ctx, if keeps_duplicates { all } else { merge_duplicate_series(all)? }).await
        }
    }
}

/// Drops the metric names that are marked for removal, and merges rows with equal labels.
fn drop_delayed_names(mut rows: Vec<Row>) -> Result<Vec<Row>, Error> {
    for row in rows.iter_mut().filter(|r| r.drop_name) {
        row.labels = row.labels.without_name();
    }
    merge_series(rows)
}

/// Records in the labels of an operand's row whether its metric name is marked for removal.
fn mark_delayed_name(mut row: Row) -> Row {
    if row.drop_name {
        row.labels = row.labels.builder().set(DROP_NAME_LABEL, "true").build().into();
    }
    row
}

pub(super) fn sample(row: &Row, time_ms: i64) -> Option<InstantSample> {
    let value = match row.cell(0) {
        Cell::Absent => return None,
        Cell::Float(v) => Value::Float(v),
        Cell::Histogram(h) => Value::Histogram(Arc::clone(h)),
    };
    Some(InstantSample { labels: Labels::clone(&row.labels), time_ms, value })
}

/// Converts a row to a series with one sample for each step that has a value.
pub(super) fn series(grid: Grid, row: Row) -> Series {
    let present = row.floats.iter().filter(|v| !is_absent(**v)).count();
    let mut floats = FloatSamples {
        times: Vec::with_capacity(present),
        values: Vec::with_capacity(present),
        starts: Vec::new(),
    };
    for (step, v) in row.floats.iter().enumerate().filter(|(_, v)| !is_absent(**v)) {
        floats.times.push(grid.time(step));
        floats.values.push(*v);
    }
    let mut histograms = HistogramSamples::default();
    for (step, h) in row.histograms.iter().flat_map(|h| h.iter().enumerate()) {
        if let Some(h) = h {
            histograms.push(grid.time(step), Arc::clone(h), 0);
        }
    }
    Series { labels: row.labels.into_text(), floats, histograms }
}

fn of_range(s: RangeSeries) -> Result<Series, Error> {
    let labels = if s.drop_name { s.labels.without_name() } else { s.labels }.into_text();
    let floats = FloatSamples { starts: Vec::new(), ..s.floats };
    let histograms = HistogramSamples { starts: Vec::new(), ..s.histograms };
    Ok(Series { labels, floats, histograms })
}

/// Merges the series of a matrix that have equal labels.
fn merge_duplicate_series(mut all: Vec<Series>) -> Result<Vec<Series>, Error> {
    // The stable sort makes series with equal labels adjacent and preserves their order.
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    let mut merged: Vec<Series> = Vec::with_capacity(all.len());
    for s in all {
        match merged.last_mut().filter(|before| before.labels == s.labels) {
            Some(before) => merge(before, &s)?,
            None => merged.push(s),
        }
    }
    Ok(merged)
}

/// Merges the samples of `other` into `into`. Fails if two samples have the same timestamp.
fn merge(into: &mut Series, other: &Series) -> Result<(), Error> {
    let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
    let mut all: Vec<(i64, f64)> = Vec::with_capacity(into.floats.len() + other.floats.len());
    for f in [&into.floats, &other.floats] {
        all.extend(f.times.iter().copied().zip(f.values.iter().copied()));
    }
    all.sort_by_key(|(time, _)| *time);
    all.iter().for_each(|(time, v)| floats.push(*time, *v, 0));
    let mut all = Vec::with_capacity(into.histograms.len() + other.histograms.len());
    for h in [&into.histograms, &other.histograms] {
        all.extend(h.times.iter().copied().zip(h.values.iter().map(Arc::clone)));
    }
    all.sort_by_key(|(time, _)| *time);
    all.into_iter().for_each(|(time, h)| histograms.push(time, h, 0));
    let mut times = [&floats.times[..], &histograms.times[..]].concat();
    times.sort_unstable();
    if times.windows(2).any(|w| w[0] == w[1]) {
        return Err(Error::execution(DUPLICATE_LABELS));
    }
    (into.floats, into.histograms) = (floats, histograms);
    Ok(())
}

/// Returns the series that have samples, sorted by labels.
pub(super) async fn matrix(ctx: &Context<'_>, mut all: Vec<Series>) -> Result<QueryValue, Error> {
    all.retain(|s| !s.is_empty());
    let order = |a: &Series, b: &Series| a.labels.cmp(&b.labels);
    Ok(QueryValue::Matrix(sorted(all, order, || ready(ctx.check())).await?))
}
