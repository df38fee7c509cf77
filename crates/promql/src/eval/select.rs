//! Instant selectors: the newest sample of each series within the lookback of
//! every step, left-open; a stale marker ends a series.

use std::sync::Arc;

use futures::StreamExt;
use varve_model::rollup::{Resolution, Windows};
use varve_model::{Histogram, HistogramSamples, Series, TimeRange, is_stale};

use super::context::Context;
use super::cursor::Cursor;
use super::histogram::{of_storage, stats};
use super::row::Row;
use super::sample_stats;
use super::stream::BatchStream;
use super::work::spread;
use crate::annotations::Annotation;
use crate::plan::{Grid, Node, Select};
use crate::source::Decoded;

/// What is taken of the sample that a step sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Take {
    /// Its value.
    Value,
    /// Its time, in seconds.
    Time,
    /// Its start timestamp, in seconds.
    Start,
    /// The time of a float, in seconds, or a histogram as it is.
    FloatTime,
}

/// The rows of a selector.
pub(crate) fn rows<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    select: &'a Select,
    take: Take,
) -> BatchStream<'a> {
    let grid = node.grid;
    if grid.steps == 0 {
        return futures::stream::empty().boxed();
    }
    let selection = select.selection(&grid);
    let [on_hours, on_five_minutes] = [Resolution::Hour, Resolution::FiveMinutes]
        .map(|resolution| selection.rollups.ranges.iter().all(|ranges| ranges.fit(resolution)));
    let request = ctx.request(node.part, selection);
    spread(ctx, ctx.source.select(request), move |batch| {
        let Decoded { series: all, windows, reserved: _charge } = batch.decode()?;
        let _room = ctx.room(all.len(), grid.steps)?;
        let mut rows = Vec::with_capacity(all.len());
        let mut counts = sample_stats::Counts {
            series: all.len() as u64,
            ..sample_stats::Counts::new(grid.steps)
        };
        ctx.count_read(node.part, &all, &windows);
        for (i, mut series) in all.into_iter().enumerate() {
            ctx.check()?;
            let cuts = |w: &&Windows| {
                let cut = |step| w.cut_at(select.lookup.of(grid.time(step))).is_some();
                let on_grid = on_hours || on_five_minutes && w.resolution() != Resolution::Hour;
                !on_grid && (0..grid.steps).any(cut)
            };
            let cut = windows.get(i).filter(cuts);
            if let Some(windows) = cut {
                let name = series.labels.metric_name();
                ctx.annotate(Annotation::approximate(windows.resolution(), name, node.span));
                remove_markers(&mut series, windows);
            }
            if select.stats_only {
                series.histograms = stats(series.histograms, select.fetch(&grid));
            }
            let series = &series;
            if select.smoothed {
                rows.push(super::smooth::row(ctx, node, select, series));
                if ctx.options.query_cost {
                    super::smooth::count(&mut counts, grid, select, series);
                }
            } else {
                let row = match cut {
                    None if take == Take::Value
                        && series.histograms.is_empty()
                        && select.lookback > 0 =>
                    {
                        float_row(grid, select, series)
                    }
                    None => row(grid, select, series, take, |_| None),
                    Some(windows) => row(grid, select, series, take, |at| windows.cut_at(at)),
                };
                counts.row(&row, take == Take::Value);
                rows.push(row);
            }
        }
        ctx.count(node.scope, &counts)?;
        ctx.batch(rows)
    })
}

/// The newest sample up to `at`: its time and its place.
fn newest(cursor: &mut Cursor, times: &[i64], at: i64) -> Option<(i64, usize)> {
    let newest = cursor.up_to(times, at).checked_sub(1)?;
    Some((times[newest], newest))
}

/// Removes the stale markers at the ends of windows, as the window that a step
/// lies within answers for the time before, too.
fn remove_markers(series: &mut Series, windows: &Windows) {
    let within = |t: i64| windows.holding(t).is_some();
    let (floats, histograms) = (std::mem::take(&mut series.floats), &series.histograms);
    for i in 0..floats.len() {
        if !is_stale(floats.values[i]) || !within(floats.times[i]) {
            series.floats.push(floats.times[i], floats.values[i], floats.start(i));
        }
    }
    let mut kept = HistogramSamples::default();
    for (i, h) in histograms.values.iter().enumerate() {
        if !h.is_stale() || !within(histograms.times[i]) {
            kept.push(histograms.times[i], Arc::clone(h), histograms.start(i));
        }
    }
    series.histograms = kept;
}

/// The values of a series of floats on the grid. A stale marker is an empty cell as it is.
fn float_row(grid: Grid, select: &Select, series: &Series) -> Row {
    let (mut row, mut next) = (Row::empty(series.labels.clone(), grid.steps), Cursor::default());
    for (step, cell) in row.floats.iter_mut().enumerate() {
        let at = select.lookup.of(grid.time(step));
        if let Some((t, i)) = newest(&mut next, &series.floats.times, at)
            && t > at.saturating_sub(select.lookback)
        {
            *cell = series.floats.values[i];
        }
    }
    row
}

/// Any series on the grid. Where `cut` tells a window that a step lies within,
/// the newest sample of that answers.
fn row(
    grid: Grid,
    select: &Select,
    series: &Series,
    take: Take,
    cut: impl Fn(i64) -> Option<TimeRange>,
) -> Row {
    let mut row = Row::empty(series.labels.clone(), grid.steps);
    let (floats, histograms) = (&series.floats, &series.histograms);
    let (mut next_float, mut next_histogram) = (Cursor::default(), Cursor::default());
    // The histogram seen last, already with float counts.
    let mut seen: Option<(usize, Arc<Histogram>)> = None;
    for step in 0..grid.steps {
        let at = select.lookup.of(grid.time(step));
        let (at, oldest) = match cut(at) {
            None => (at, at.saturating_sub(select.lookback)),
            Some(window) => (window.end, window.start),
        };
        let float = newest(&mut next_float, &floats.times, at);
        let histogram = newest(&mut next_histogram, &histograms.times, at);
        // The newer of the two is seen, and hides the other even when it is
        // too old or stale.
        let is_float = float.map(|f| f.0) > histogram.map(|h| h.0);
        let Some((t, i)) = (if is_float { float } else { histogram }) else { continue };
        // Without any lookback Prometheus still sees what is of the step's own
        // time, unless it is before all that was read.
        if t <= oldest && (t < at || (step == 0 && select.reach == 0)) {
            continue;
        }
        if is_float {
            if !is_stale(floats.values[i]) {
                row.floats[step] = match take {
                    Take::Value => floats.values[i],
                    Take::Time | Take::FloatTime => t as f64 / 1000.0,
                    Take::Start => floats.start(i) as f64 / 1000.0,
                };
            }
        } else if !histograms.values[i].is_stale() {
            match take {
                Take::Time => row.floats[step] = t as f64 / 1000.0,
                Take::Start => row.floats[step] = histograms.start(i) as f64 / 1000.0,
                Take::Value | Take::FloatTime => {
                    let h = match seen.take() {
                        Some((before, h)) if before == i => h,
                        _ if select.stats_only => Arc::clone(&histograms.values[i]),
                        _ => of_storage(&histograms.values[i]),
                    };
                    row.set_histogram(step, Arc::clone(&h));
                    seen = Some((i, h));
                }
            }
        }
    }
    row
}
