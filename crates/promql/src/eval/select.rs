//! Evaluation of instant vector selectors.
//!
//! Each step uses the newest sample of each series within the left-open lookback window. A stale
//! marker ends a series.

use std::sync::Arc;

use futures::StreamExt;
use varve_model::{FloatSamples, Histogram, is_stale};

use super::context::Context;
use super::cursor::{Cursor, count_up_to};
use super::histogram::{normalize_stored, stats};
use super::omitted::{Estimator, Interpolation};
use super::row::Row;
use super::sample_stats;
use super::stream::{BatchStream, Consumer, pass_on};

use super::workers::map_parallel;
use crate::annotations::Annotation;
use crate::plan::{Grid, Node, Select};
use crate::source::{SeriesBatch, StoredSeries};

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
    evaluate(ctx, node, select, take, pass_on())
}

/// Evaluates a selector, and passes its batches to `consumer`.
pub(super) fn evaluate<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    select: &'a Select,
    take: SampleProperty,
    consumer: Consumer<'a>,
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
    let work = move |batch: SeriesBatch| {
        let mut reader = batch.into_reader()?;
        let cells_guard = ctx.reserve_cells(reader.remaining(), grid.steps)?;
        let mut rows = Vec::with_capacity(reader.remaining());
        let mut counts = sample_stats::Counts::new(grid.steps);
        let (mut buffer, mut ends) = (FloatSamples::default(), Vec::new());
        while let Some(mut series) = reader.read(buffer)? {
            ctx.check()?;
            ctx.count_read(node.id, &series);
            counts.series += 1;
            // The splits hold the reservation for the estimated samples.
            let splits;
            if let Some(windows) = &mut series.windows {
                if windows.is_imported {
                    ctx.annotate(Annotation::imported_rollups(node.span));
                }
                splits =
                    estimator.insert(ctx, (&mut series.floats, &mut series.histograms), windows)?;
                if splits.is_approximate() {
                    let name = series.labels.metric_name();
                    ctx.annotate(Annotation::approximate(windows.resolution(), name, node.span));
                }
            }
            if select.stats_only {
                series.histograms = stats(series.histograms, select.fetch(&grid));
            }
            let has_only_floats = take == SampleProperty::Value && series.histograms.is_empty();
            let row = if select.smoothed {
                if ctx.counts_all_reads() {
                    super::smooth::count(&mut counts, grid, select, &series);
                }
                super::smooth::row(ctx, node, select, &series)
            } else if has_only_floats && select.lookback > 0 {
                let mut row = Row::empty(series.labels, grid.steps);
                copy_floats(grid, select, &series.floats, &mut ends, &mut row.floats);
                row
            } else {
                row(grid, select, &series, take)
            };
            if !select.smoothed {
                counts.row(&row, take == SampleProperty::Value);
            }
            rows.push(row);
            buffer = series.floats;
        }
        drop(cells_guard);
        if !select.smoothed {
            counts.read.clone_from(&counts.touched);
        }
        if ctx.shard.is_some() {
            rows.iter_mut().for_each(|row| row.origin = Some(row.labels.clone()));
        }
        ctx.count(node.scope, &counts)?;
        ctx.batch(rows)
    };
    map_parallel(ctx, ctx.select(node.id, selection), work, consumer)
}

/// Returns the timestamp and index of the newest sample at or before `at`.
fn newest(cursor: &mut Cursor, times: &[i64], at: i64) -> Option<(i64, usize)> {
    let newest = cursor.up_to(times, at).checked_sub(1)?;
    Some((times[newest], newest))
}

/// Fills the cells of a series that contains only floats. Stale markers are copied unchanged,
/// because a row uses the same marker for a step without a sample. `ends` is a reusable buffer.
#[inline(never)]
fn copy_floats(
    grid: Grid,
    select: &Select,
    floats: &FloatSamples,
    ends: &mut Vec<u32>,
    cells: &mut [f64],
) {
    let (times, values) = (&floats.times[..], &floats.values[..floats.times.len()]);
    let steps = select.steps_with(&grid, [times]);
    let (mut at, step) = select.lookup.progression(&grid, steps.start);
    ends.clear();
    count_up_to(times, (at, step), steps.len(), ends);
    for (cell, end) in cells[steps].iter_mut().zip(&*ends) {
        let newest = (*end as usize).wrapping_sub(1);
        if times.get(newest).is_some_and(|t| (at.wrapping_sub(*t) as u64) < select.lookback as u64)
        {
            *cell = values[newest];
        }
        at = at.wrapping_add(step);
    }
}

/// Builds the row for a series that may contain floats and histograms.
fn row(grid: Grid, select: &Select, series: &StoredSeries, take: SampleProperty) -> Row {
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
