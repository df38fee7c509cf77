//! The series that match one selector, collected from all sources (ingesters and store-gateways)
//! and grouped by label set. Chunks are not copied or moved until they are decoded.

mod numbers;
mod responses;
mod rollups;

use std::ops::Range;
use std::sync::Arc;

use futures::future::FutureExt;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use varve_block::{ChunkKind, EncodedChunk, EncodedSeries, merge::Merger};
use varve_model::{Error, LabelRewriter, Labels, Series, TimeRange};
use varve_promql::order::sorted;
use varve_promql::source::{DecodedBatch, MemoryBudget, Reservation, SeriesBatch};

use self::numbers::{GroupedSeries, SeriesNumbering};
pub(crate) use self::responses::{Parts, SelectResponses};
pub(crate) use self::rollups::Extent;
use self::rollups::RollupSeries;

/// Number of series that are grouped before yielding to the runtime. A canceled read can stop only
/// when it yields.
const SERIES_PER_YIELD: usize = 1 << 12;
/// Minimum number of encoded series at which a result is freed on a background thread.
const BACKGROUND_DROP_THRESHOLD: usize = 1 << 10;
/// Memory needed to assign one encoded series to its group, in bytes.
const GROUPING_BYTES: usize = 64;
/// Approximate cost of decoding a histogram, relative to a float.
const HISTOGRAM_WORK: usize = 16;
/// Number of batches that a small result is split into, so that several threads can decode it.
const TARGET_BATCHES: usize = 8;
/// Minimum number of samples in a batch. A smaller batch is not worth another thread.
const MIN_BATCH_SAMPLES: usize = 1 << 13;

/// The order of the series in a select result.
pub(crate) enum Order {
    /// Sorted by labels. Some results depend on the order of series, such as `limitk`, ties and the
    /// rounding of sums. Sorting makes these results reproducible, both within a query and across
    /// queries.
    Labels,
    /// Sorted by the labels that the `LabelRewriter` returns. These labels replace the original
    /// ones in the result.
    Renamed(LabelRewriter),
    /// Unsorted: the series stay in the order in which they arrived.
    Any,
}

/// The encoded series that match one selector, grouped by label set, together with their memory
/// reservations.
pub(crate) struct SelectResult {
    raw: GroupedSeries<EncodedSeries>,
    /// The rollups of the same series, if any were read.
    rollups: Option<RollupSeries>,
    labels: Vec<Labels>,
    charges: Vec<Reservation>,
    /// A pool of idle chunk mergers. Each merger caches decoded timestamps, which later batches can
    /// reuse.
    mergers: Mutex<Vec<Merger>>,
    runtime: Handle,
}

impl Drop for SelectResult {
    /// Frees a large result on a background thread, so that the query does not wait for its many
    /// small allocations.
    fn drop(&mut self) {
        let many = self.raw.len() >= BACKGROUND_DROP_THRESHOLD || self.rollups.is_some();
        let encoded = (std::mem::take(&mut self.raw), self.rollups.take());
        let all = (encoded, std::mem::take(&mut self.labels), std::mem::take(&mut self.charges));
        if many {
            self.runtime.spawn_blocking(move || drop(all));
        }
    }
}

impl SelectResult {
    /// Groups the responses by label set and sorts them by `order`. `extent` determines how rollup
    /// windows at the ends of `range` are handled.
    pub(crate) async fn new(
        responses: SelectResponses,
        range: TimeRange,
        extent: Extent,
        order: Order,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<Self, Error> {
        let SelectResponses { mut raw, rollups, resolutions, late, mut charges } = responses;
        // Responses from blocks arrive in any order. Sort them by time now, so that the chunks of
        // most series are already in order when they are merged.
        raw.sort_by_key(|part| Some(part.first()?.chunks.first()?.min_time));
        let count =
            raw.iter().map(Vec::len).sum::<usize>() + rollups.iter().map(Vec::len).sum::<usize>();
        charges.push(Reservation::new(budget, count * GROUPING_BYTES)?);
        let mut numbers = SeriesNumbering::default();
        let raw_numbers = numbers.of(&raw).await?;
        let rollup_numbers = numbers.of(&rollups).await?;
        let mut labels: Vec<(Labels, u32)> = numbers.labels.into_iter().zip(0..).collect();
        let count = labels.len();
        if let Order::Renamed(name) = &order {
            labels.iter_mut().for_each(|(labels, _)| *labels = name(labels));
        }
        if !matches!(order, Order::Any) {
            labels = sorted(labels, |a, b| a.0.cmp(&b.0), yield_point).await?;
        }
        let (labels, order): (Vec<Labels>, Vec<u32>) = labels.into_iter().unzip();
        let raw = GroupedSeries::new(raw, &raw_numbers, count).reordered(&order);
        let rollups = (!rollups.is_empty()).then(|| {
            let series = GroupedSeries::new(rollups, &rollup_numbers, count).reordered(&order);
            RollupSeries::new(series, &resolutions, late, (range, extent))
        });
        let (mergers, runtime) = (Mutex::default(), Handle::current());
        Ok(Self { raw, rollups, labels, charges, mergers, runtime })
    }

    /// Returns whether the result has no rollups.
    pub(crate) fn is_raw(&self) -> bool {
        self.rollups.is_none()
    }

    /// Splits the result into batches of at most roughly `limit` samples. Each batch is decoded by
    /// the thread that consumes it. A small result is split into smaller batches, so that several
    /// threads can work on it.
    ///
    /// The engine allocates one cell per series and step, so a series counts as at least `steps`
    /// samples.
    pub(crate) fn batches(
        self: Arc<Self>,
        range: TimeRange,
        (limit, steps): (usize, usize),
        budget: Arc<dyn MemoryBudget>,
    ) -> impl Iterator<Item = SeriesBatch> + Send + use<> {
        let all: usize = (0..self.labels.len()).map(|s| self.decode_cost(s).max(steps)).sum();
        let limit = (all / TARGET_BATCHES).max(MIN_BATCH_SAMPLES).min(limit);
        let mut next = 0;
        std::iter::from_fn(move || {
            let (first, mut samples) = (next, 0);
            while samples < limit && next < self.labels.len() {
                samples += self.decode_cost(next).max(steps);
                next += 1;
            }
            let (gathered, budget, some) = (Arc::clone(&self), Arc::clone(&budget), first..next);
            (!some.is_empty())
                .then(|| SeriesBatch::lazy(move || gathered.decode(some, range, &budget)))
        })
    }

    /// Returns the number of series.
    pub(crate) fn series_count(&self) -> usize {
        self.labels.len()
    }

    fn chunks(&self, series: usize) -> impl Iterator<Item = &EncodedChunk> + Clone {
        self.raw.of(series).flat_map(|one| &one.chunks)
    }

    /// Returns the cost of decoding a series, as an equivalent number of float samples.
    fn decode_cost(&self, series: usize) -> usize {
        let rollups = self.rollups.as_ref().map_or(0, |rollups| rollups.decode_cost(series));
        self.chunks(series).map(decode_cost).sum::<usize>() + rollups
    }

    /// Decodes the samples in `range` of the given series. Series without such samples are omitted.
    fn decode(
        &self,
        some: Range<usize>,
        range: TimeRange,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<DecodedBatch, Error> {
        // Reserve before allocating: 16 bytes per sample, or 24 with start timestamps.
        let count: usize =
            some.clone().flat_map(|s| self.chunks(s)).map(|c| c.count as usize).sum();
        let labels: usize = self.labels[some.clone()].iter().map(Labels::memory).sum();
        let mut reserved = Reservation::new(budget, 24 * count + labels)?;
        let mut merger = self.mergers.lock().pop().unwrap_or_default();
        let mut out = Vec::with_capacity(some.len());
        let mut windows = Vec::new();
        for series in some {
            let labels = &self.labels[series];
            let mut samples = merger.merge(self.chunks(series), range)?;
            let histograms = samples.1.memory();
            if histograms > 0 {
                reserved.grow(histograms)?;
            }
            let join = |all: &RollupSeries| {
                all.join(series, labels, &mut samples, &mut merger, &mut reserved)
            };
            let series_rollup = self.rollups.as_ref().map(join).transpose()?;
            let (floats, histograms) = samples;
            let has_windows =
                series_rollup.as_ref().is_some_and(|series_rollup| !series_rollup.is_empty());
            if !floats.is_empty() || !histograms.is_empty() || has_windows {
                out.push(Series { labels: labels.clone(), floats, histograms });
                windows.extend(series_rollup);
            }
        }
        self.mergers.lock().push(merger);
        Ok(DecodedBatch { series: out, windows, reserved })
    }
}

/// Yields to the runtime, so that a canceled read can stop.
fn yield_point() -> impl Future<Output = Result<(), Error>> {
    tokio::task::yield_now().map(Ok)
}

/// Returns the cost of decoding a chunk, as an equivalent number of float samples.
fn decode_cost(chunk: &EncodedChunk) -> usize {
    let count = chunk.count as usize;
    match chunk.kind {
        ChunkKind::Float | ChunkKind::Stream => count,
        ChunkKind::Histogram => HISTOGRAM_WORK * count,
    }
}
