//! The input samples of range functions: stored series without stale markers, or the rows of a
//! subquery.

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use varve_model::rollup::Windows;
use varve_model::{Error, FloatSamples, Histogram, HistogramSamples, ResetHint, is_stale};

use super::super::context::{Context, MemoryGuard};
use super::super::histogram::{normalize_stored, stats, stripped};
use super::super::omitted::{Estimator, Interpolation, Splits};
use super::super::row::{Batch, Row, is_absent};
use super::super::sample_stats::Counts;
use crate::plan::{Grid, RangeFrom, RangeSource};
use crate::source::{SeriesBatch, SeriesLabels, SeriesReader};

/// A series prepared for range functions: stale markers are removed and histograms have float
/// counts.
#[derive(Debug)]
pub(crate) struct RangeSeries {
    pub(crate) labels: SeriesLabels,
    /// The labels of the stored series, for the result of a subquery in a shard.
    pub(crate) origin: Option<SeriesLabels>,
    /// Whether an inner expression has already marked the metric name for removal.
    pub(crate) drop_name: bool,
    pub(crate) floats: FloatSamples,
    pub(crate) histograms: HistogramSamples,
    /// The rollup windows of the series, if any. During these windows, `floats` and `histograms`
    /// contain only the few raw samples that the rollup kept, and estimated samples around `splits`.
    pub(crate) windows: Option<Box<Windows>>,
    /// The range boundaries that fall inside `windows`.
    pub(crate) splits: Splits,
}

impl RangeSeries {
    /// Creates a series without rollup windows.
    pub(super) fn new(
        labels: SeriesLabels,
        drop_name: bool,
        (floats, histograms): (FloatSamples, HistogramSamples),
    ) -> Self {
        let splits = Splits::default();
        Self { labels, origin: None, drop_name, floats, histograms, windows: None, splits }
    }

    /// Prepares the samples of a stored series.
    fn prepare(
        &mut self,
        ctx: &Context<'_>,
        (grid, source): (Grid, &RangeSource),
        interpolation: Option<Interpolation>,
    ) -> Result<(), Error> {
        let RangeFrom::Series { stats_only, rollups, .. } = &source.from else { return Ok(()) };
        let Self { floats, histograms, windows, splits, .. } = self;
        let sums_histograms = rollups.needs.sum;
        if let Some((windows, interpolation)) = windows.as_mut().zip(interpolation) {
            let estimator =
                Estimator { ranges: source.ranges(&grid), interpolation, sums_histograms };
            *splits = estimator.insert(ctx, (floats, histograms), windows)?;
        }
        remove_stale(floats);
        if !histograms.is_empty() {
            let stored = std::mem::take(histograms);
            *histograms = match stats_only {
                true => without_stale_histograms(stats(stored, source.fetch(&grid)), Arc::clone),
                false => without_stale_histograms(stored, normalize_stored),
            };
        }
        if let Some(windows) = windows.as_ref().filter(|_| sums_histograms) {
            *histograms = with_sums(histograms, &windows.histogram_sums, *stats_only);
        }
        Ok(())
    }

    /// Returns the memory used by the series, in bytes.
    pub(crate) fn memory(&self) -> usize {
        let windows = self.windows.as_ref().map_or(0, |windows| windows.memory());
        self.labels.memory() + self.floats.memory() + self.histograms.memory() + windows
    }
}

/// A batch of series that are decoded and prepared one at a time.
pub(crate) struct RangeBatch {
    series: BatchSeries,
    /// The guard for the rows of a subquery, and for the samples of the largest series so far.
    guard: MemoryGuard,
}

enum BatchSeries {
    Stored(Box<dyn SeriesReader>),
    /// The rows of a subquery with the given grid.
    Rows(Grid, Vec<Row>),
}

impl RangeBatch {
    /// Returns an upper bound on the number of series.
    pub(super) fn max_series(&self) -> usize {
        match &self.series {
            BatchSeries::Stored(reader) => reader.remaining(),
            BatchSeries::Rows(_, rows) => rows.len(),
        }
    }

    /// Calls `visit` with each series, and adds the samples that `visit` counts to the query's statistics.
    /// If `interpolation` is `None`, the samples that rollups omitted are not estimated.
    pub(super) fn for_each(
        mut self,
        ctx: &Context<'_>,
        (grid, source): (Grid, &RangeSource),
        interpolation: Option<Interpolation>,
        mut visit: impl FnMut(&RangeSeries, &mut Counts) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (mut counts, mut largest) = (Counts::new(grid.steps), 0);
        let mut admit = |samples: u64, bytes_per_sample: u64| {
            if samples > largest {
                let more = samples - std::mem::replace(&mut largest, samples);
                self.guard.merge(ctx.reserve((more * bytes_per_sample) as usize, more)?);
            }
            ctx.check()
        };
        match self.series {
            // The series of a subquery were counted when the subquery was evaluated.
            BatchSeries::Rows(inner, rows) => {
                for row in rows {
                    let samples = row.samples();
                    admit(samples, size_of::<(i64, f64)>() as u64)?;
                    ctx.profile(source.id).inspect(|profile| profile.count(1, samples));
                    visit(&of_row(inner, row), &mut counts)?;
                }
            }
            BatchSeries::Stored(mut reader) => {
                let mut buffer = FloatSamples::default();
                while let Some(stored) = reader.read(buffer)? {
                    admit(ctx.count_read(source.id, &stored), 0)?;
                    counts.series += 1;
                    let mut series =
                        RangeSeries::new(stored.labels, false, (stored.floats, stored.histograms));
                    series.windows = stored.windows;
                    series.prepare(ctx, (grid, source), interpolation)?;
                    visit(&series, &mut counts)?;
                    buffer = series.floats;
                }
            }
        }
        ctx.count(source.scope, &counts)
    }
}

/// A batch of range function input, before conversion to [`RangeSeries`].
pub(crate) enum RangeInput {
    /// Series read from storage.
    Stored(SeriesBatch),
    /// Rows produced by a subquery.
    Rows(Batch),
}

/// Streams the input of a range selector or subquery for the steps of `grid`. The batches are not
/// yet decoded or converted to `RangeSeries`.
pub(crate) fn inputs<'a>(
    ctx: &'a Context<'a>,
    grid: Grid,
    source: &'a RangeSource,
) -> BoxStream<'a, Result<RangeInput, Error>> {
    if grid.steps == 0 {
        return futures::stream::empty().boxed();
    }
    let stored = source
        .selection(&grid)
        .map(|selection| ctx.select(source.id, selection).map_ok(RangeInput::Stored).boxed());
    let rows = |node| super::super::vector(ctx, node).map_ok(RangeInput::Rows).boxed();
    let inputs = stored.or_else(|| source.subquery().map(rows));
    let inputs = inputs.unwrap_or_else(|| futures::stream::empty().boxed());
    match ctx.profile(source.id) {
        Some(profile) => profile.watch(inputs).boxed(),
        None => inputs,
    }
}

/// Streams the series of a range selector or subquery on `grid`.
pub(crate) fn series<'a>(
    ctx: &'a Context<'a>,
    grid: Grid,
    source: &'a RangeSource,
) -> BoxStream<'a, Result<RangeBatch, Error>> {
    inputs(ctx, grid, source).map(move |input| input?.series(ctx, source)).boxed()
}

impl RangeInput {
    /// Opens the input as a batch of [`RangeSeries`].
    pub(crate) fn series(
        self,
        ctx: &Context<'_>,
        source: &RangeSource,
    ) -> Result<RangeBatch, Error> {
        match (self, &source.from) {
            (Self::Rows(Batch { rows, guard }), RangeFrom::Subquery(node)) => {
                Ok(RangeBatch { series: BatchSeries::Rows(node.grid, rows), guard })
            }
            (Self::Stored(batch), RangeFrom::Series { .. }) => Ok(RangeBatch {
                series: BatchSeries::Stored(batch.into_reader()?),
                guard: ctx.reserve(0, 0)?,
            }),
            (Self::Rows(_), RangeFrom::Series { .. })
            | (Self::Stored(_), RangeFrom::Subquery(_)) => {
                Err(Error::invalid("internal error: range input does not match its plan node"))
            }
        }
    }
}

fn remove_stale(floats: &mut FloatSamples) {
    // Most series have no stale markers. A stale marker is a NaN, so first check for any NaN with a
    // fast, branch-free scan.
    if !floats.values.iter().fold(false, |any, v| any | v.is_nan()) {
        return;
    }
    let Some(first) = floats.values.iter().position(|v| is_stale(*v)) else { return };
    // Usually only the last sample is a stale marker, because the series has ended.
    let FloatSamples { times, values, starts } = floats;
    let mut kept = first;
    for i in first + 1..values.len() {
        if !is_stale(values[i]) {
            (times[kept], values[kept]) = (times[i], values[i]);
            if !starts.is_empty() {
                starts[kept] = starts[i];
            }
            kept += 1;
        }
    }
    times.truncate(kept);
    values.truncate(kept);
    starts.truncate(kept);
}

fn without_stale_histograms(
    histograms: HistogramSamples,
    of: impl Fn(&Arc<Histogram>) -> Arc<Histogram>,
) -> HistogramSamples {
    let mut kept = HistogramSamples::default();
    for (i, h) in histograms.values.iter().enumerate() {
        if !h.is_stale() {
            kept.push(histograms.times[i], of(h), histograms.start(i));
        }
    }
    kept
}

/// Merges the histograms that a rollup kept with the sums of the histograms that it omitted, in
/// time order.
///
/// The sums are never marked as counter resets, because a rollup does not omit a histogram that
/// follows a reset.
fn with_sums(
    kept: &HistogramSamples,
    sums: &HistogramSamples,
    stats_only: bool,
) -> HistogramSamples {
    if sums.is_empty() {
        return kept.clone();
    }
    let mut all = HistogramSamples::default();
    let mut next = 0;
    for (time, sum) in sums.times.iter().zip(&sums.values) {
        while kept.times.get(next).is_some_and(|t| t < time) {
            all.push(kept.times[next], Arc::clone(&kept.values[next]), kept.start(next));
            next += 1;
        }
        let hint = match sum.reset_hint {
            ResetHint::Gauge => ResetHint::Gauge,
            _ => ResetHint::NotCounterReset,
        };
        let sum = match stats_only {
            true => stripped(sum, hint),
            false => Histogram { reset_hint: hint, ..(**sum).clone() },
        };
        all.push(*time, Arc::new(sum), 0);
    }
    for i in next..kept.len() {
        all.push(kept.times[i], Arc::clone(&kept.values[i]), kept.start(i));
    }
    all
}

fn of_row(grid: Grid, row: Row) -> RangeSeries {
    let mut floats = FloatSamples::default();
    for (step, v) in row.floats.iter().enumerate().filter(|(_, v)| !is_absent(**v)) {
        floats.push(grid.time(step), *v, 0);
    }
    let mut histograms = HistogramSamples::default();
    for (step, h) in row.histograms.iter().flat_map(|h| h.iter().enumerate()) {
        if let Some(h) = h {
            histograms.push(grid.time(step), without_reset_hint(h), 0);
        }
    }
    let series = RangeSeries::new(row.labels, row.drop_name, (floats, histograms));
    RangeSeries { origin: row.origin, ..series }
}

/// Clears the counter reset hint of a histogram produced by a subquery. The hint refers to the
/// previous stored sample, which may differ from the sample at the subquery's previous step.
fn without_reset_hint(h: &Arc<Histogram>) -> Arc<Histogram> {
    match h.reset_hint {
        ResetHint::Unknown | ResetHint::Gauge => Arc::clone(h),
        ResetHint::CounterReset | ResetHint::NotCounterReset => {
            Arc::new(Histogram { reset_hint: ResetHint::Unknown, ..(**h).clone() })
        }
    }
}
