//! Evaluation of instant vector selectors.
//!
//! Each step uses the newest sample of each series within the left-open lookback window. A stale
//! marker ends a series.

use std::sync::Arc;

use futures::StreamExt;
use varve_model::{Histogram, Series, is_stale};

use super::context::Context;
use super::cursor::Cursor;
use super::histogram::{normalize_stored, stats};
use super::omitted::{Estimator, Interpolation};
use super::row::Row;
use super::sample_stats;
use super::stream::BatchStream;
use super::workers::map_parallel;
use crate::annotations::Annotation;
use crate::plan::{Grid, Node, Select};
use crate::source::DecodedBatch;

/// The property of the selected sample that a selector returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SampleProperty {
    /// The sample value.
    Value,
    /// The timestamp, in seconds.
    Time,
    /// The start timestamp, in seconds.
    Start,
    /// The timestamp in seconds for a float, and the value for a histogram.
    FloatTime,
}

/// Streams the rows of a selector.
pub(crate) fn rows<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    select: &'a Select,
    take: SampleProperty,
) -> BatchStream<'a> {
    let grid = node.grid;
    if grid.steps == 0 {
        return futures::stream::empty().boxed();
    }
    let selection = select.selection(&grid);
    let estimator = Estimator {
        ranges: select.ranges(&grid),
        interpolation: if select.smoothed {
            Interpolation::Linear
        } else {
            Interpolation::Previous
        },
        sums_histograms: false,
    };
    map_parallel(ctx, ctx.select(node.id, selection), move |batch| {
        let DecodedBatch { series: all, mut windows, reserved: _charge } = batch.decode()?;
        let _cells_guard = ctx.reserve_cells(all.len(), grid.steps)?;
        let mut rows = Vec::with_capacity(all.len());
        let mut counts = sample_stats::Counts {
            series: all.len() as u64,
            ..sample_stats::Counts::new(grid.steps)
        };
        ctx.count_read(node.id, &all, &windows);
        for (i, mut series) in all.into_iter().enumerate() {
            ctx.check()?;
            let samples = (&mut series.floats, &mut series.histograms);
            let splits = windows.get_mut(i).map(|windows| estimator.insert(ctx, samples, windows));
            let splits = splits.transpose()?.unwrap_or_default();
            if splits.is_approximate() {
                let name = series.labels.metric_name();
                ctx.annotate(Annotation::approximate(windows[i].resolution(), name, node.span));
            }
            if select.stats_only {
                series.histograms = stats(series.histograms, select.fetch(&grid));
            }
            let series = &series;
            if select.smoothed {
                rows.push(super::smooth::row(ctx, node, select, series));
                if ctx.counts_all_reads() {
                    super::smooth::count(&mut counts, grid, select, series);
                }
            } else {
                let has_only_floats = take == SampleProperty::Value && series.histograms.is_empty();
                let row = match has_only_floats && select.lookback > 0 {
                    true => float_row(grid, select, series),
                    false => row(grid, select, series, take),
                };
                counts.row(&row, take == SampleProperty::Value);
                rows.push(row);
            }
        }
        if ctx.shard.is_some() {
            rows.iter_mut().for_each(|row| row.origin = Some(row.labels.clone()));
        }
        ctx.count(node.scope, &counts)?;
        ctx.batch(rows)
    })
}

/// Returns the timestamp and index of the newest sample at or before `at`.
fn newest(cursor: &mut Cursor, times: &[i64], at: i64) -> Option<(i64, usize)> {
    let newest = cursor.up_to(times, at).checked_sub(1)?;
    Some((times[newest], newest))
}

/// Builds the row for a series that contains only floats. Stale markers are copied unchanged,
/// because a row uses the same marker for a step without a sample.
fn float_row(grid: Grid, select: &Select, series: &Series) -> Row {
    let (mut row, mut next) = (Row::empty(series.labels.clone(), grid.steps), Cursor::default());
    let steps = select.steps_with(&grid, [&series.floats.times]);
    for (cell, step) in row.floats[steps.clone()].iter_mut().zip(steps) {
        let at = select.lookup.of(grid.time(step));
        if let Some((t, i)) = newest(&mut next, &series.floats.times, at)
            && t > at.saturating_sub(select.lookback)
        {
            *cell = series.floats.values[i];
        }
    }
    row
}

/// Builds the row for a series that may contain floats and histograms.
fn row(grid: Grid, select: &Select, series: &Series, take: SampleProperty) -> Row {
    let mut row = Row::empty(series.labels.clone(), grid.steps);
    let (floats, histograms) = (&series.floats, &series.histograms);
    let (mut next_float, mut next_histogram) = (Cursor::default(), Cursor::default());
    // The index of the most recently used histogram, and its conversion to float counts.
    let mut seen: Option<(usize, Arc<Histogram>)> = None;
    for step in select.steps_with(&grid, [&floats.times, &histograms.times]) {
        let at = select.lookup.of(grid.time(step));
        let oldest = at.saturating_sub(select.lookback);
        let float = newest(&mut next_float, &floats.times, at);
        let histogram = newest(&mut next_histogram, &histograms.times, at);
        // Use the newer of the float and the histogram. If that sample is too old or stale, the
        // step has no value.
        let is_float = float.map(|f| f.0) > histogram.map(|h| h.0);
        let Some((t, i)) = (if is_float { float } else { histogram }) else { continue };
        // With a lookback of 0, Prometheus still uses a sample at exactly the step's time, unless
        // that is before the fetched range.
        if t <= oldest && (t < at || (step == 0 && select.fetch_lookback == 0)) {
            continue;
        }
        if is_float {
            if !is_stale(floats.values[i]) {
                row.floats[step] = match take {
                    SampleProperty::Value => floats.values[i],
                    SampleProperty::Time | SampleProperty::FloatTime => t as f64 / 1000.0,
                    SampleProperty::Start => floats.start(i) as f64 / 1000.0,
                };
            }
        } else if !histograms.values[i].is_stale() {
            match take {
                SampleProperty::Time => row.floats[step] = t as f64 / 1000.0,
                SampleProperty::Start => row.floats[step] = histograms.start(i) as f64 / 1000.0,
                SampleProperty::Value | SampleProperty::FloatTime => {
                    let h = match seen.take() {
                        Some((before, h)) if before == i => h,
                        _ if select.stats_only => Arc::clone(&histograms.values[i]),
                        _ => normalize_stored(&histograms.values[i]),
                    };
                    row.set_histogram(step, Arc::clone(&h));
                    seen = Some((i, h));
                }
            }
        }
    }
    row
}
