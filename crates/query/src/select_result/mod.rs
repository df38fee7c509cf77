//! The series that match one selector, collected from all sources (ingesters and store-gateways)
//! and grouped by rank. Chunks stay in their column batches until they are decoded.

mod filter;
mod reader;
mod responses;
mod rollups;

use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use varve_block::merge::Merger;
use varve_block::{ChunkBatch, ChunkKind};
use varve_model::{Error, Lists, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation, SeriesBatch, SharedLabels};

pub(crate) use self::reader::ReadOptions;
use self::reader::ResultReader;
pub(crate) use self::responses::SelectResponses;
pub(crate) use self::rollups::Extent;
use self::rollups::{RollupSeries, distinct_labels};
use crate::series_index::{Resolved, SeriesIndex};

/// Memory needed to assign one series of a source to its rank, in bytes.
const GROUPING_BYTES: usize = 24;
/// Approximate cost of decoding a histogram, relative to a float.
const HISTOGRAM_WORK: usize = 16;
/// Approximate cost of a row of the engine apart from its cells, relative to a cell.
const ROW_WORK: usize = 32;
/// Number of batches that a small result is split into, so that several threads can decode it.
const TARGET_BATCHES: usize = 8;
/// Minimum number of samples in a batch. A smaller batch is not worth another thread.
const MIN_BATCH_SAMPLES: usize = 1 << 13;
/// The rank of a series whose samples another fetch has returned too.
const SUPERSEDED: u32 = u32::MAX;

/// The position of a series in the responses: the index of its part, and its index in that part.
type Location = (u32, u32);

/// The encoded series that match one selector in label order, with their memory reservations.
///
/// Some results depend on the order of series, such as `limitk`, ties and the rounding of sums. Label
/// order makes these results reproducible.
pub(crate) struct SelectResult {
    pub(crate) labels: SharedLabels,
    raw: Arc<RawSeries>,
    /// The rollups of the same series, if any were read.
    rollups: Option<Arc<RollupSeries>>,
    /// The cost of decoding each rank, as an equivalent number of floats. 0 if the result lacks the series.
    costs: Vec<u32>,
    _costs_charge: Reservation,
}

/// The raw chunks of one read, which the results of its selectors share.
struct RawSeries {
    batches: Vec<ChunkBatch>,
    /// The locations in `batches`, by rank.
    locations: Lists<Location>,
    /// The reservations for all responses of the read.
    _charges: Vec<Reservation>,
    /// A pool of idle chunk mergers. Each merger caches decoded timestamps, which later batches can
    /// reuse.
    mergers: Mutex<Vec<Merger>>,
}

impl SelectResult {
    /// Groups the responses of one or more fetches by label set, and returns a result for each fetch.
    /// All results have the same raw samples of all series, and only their own rollups.
    ///
    /// `extent` determines how rollup windows at the ends of a fetch's range are handled. `known` must
    /// be the index that the requests listed. `has_times_of` returns whether the fetch with the first
    /// index has all times of the second.
    ///
    /// Also returns the index for the next select, which is `known` unless the series have changed.
    pub(crate) async fn of_fetches(
        fetches: Vec<(SelectResponses, TimeRange)>,
        has_times_of: impl Fn(usize, usize) -> bool,
        (known, extent): (Arc<SeriesIndex>, Extent),
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<(Vec<Self>, Arc<SeriesIndex>), Error> {
        let series: u64 = fetches.iter().map(|(responses, _)| responses.series()).sum();
        let mut charges = vec![Reservation::new(budget, series as usize * GROUPING_BYTES)?];
        let (mut batches, mut rollups, mut plans) = (Vec::new(), Vec::new(), Vec::new());
        for (fetch, (responses, range)) in fetches.into_iter().enumerate() {
            plans.push((responses.resolutions, responses.rollups.len(), responses.late, range));
            batches.extend(responses.raw.into_iter().map(|batch| (fetch, batch)));
            rollups.extend(responses.rollups);
            charges.extend(responses.charges);
        }
        // Responses from blocks arrive in any order. Sort them by time now, so that the chunks of
        // most series are already in order when they are merged.
        batches.sort_by_key(|(_, batch)| {
            batch.columns().chunks.items().first().map(|chunk| chunk.min_time)
        });
        let (origins, batches): (Vec<_>, Vec<_>) = batches.into_iter().unzip();
        let (rollup_labels, mut rollup_ranks) = distinct_labels(&rollups).await?;
        let Resolved { index, batches: mut ranks, others } =
            known.resolve(&batches, &rollup_labels, budget).await?;
        rollup_ranks.iter_mut().flatten().for_each(|rank| *rank = others[*rank as usize]);
        let reserved = Arc::new(Reservation::new(budget, index.labels.memory())?);
        let labels = SharedLabels { ranked: Arc::clone(&index.labels), reserved };

        let count = labels.ranked.count();
        if plans.len() > 1 {
            let is_raw = |fetch: usize| plans[fetch].0.is_raw();
            let supersedes = |a, b| a != b && is_raw(a) && is_raw(b) && has_times_of(a, b);
            mark_superseded(count, (&origins, &mut ranks), supersedes);
        }
        let mut raw_costs = vec![0_u32; count];
        for (batch, ranks) in batches.iter().zip(&ranks) {
            for (chunks, rank) in batch.columns().chunks.iter().zip(ranks) {
                let cost = chunks.iter().map(|c| decode_cost(c.kind, c.count)).sum();
                add_cost(&mut raw_costs, *rank, cost);
            }
        }
        let (locations, mergers) = (by_rank(count, &ranks), Mutex::default());
        let raw = Arc::new(RawSeries { batches, locations, _charges: charges, mergers });

        let mut results = Vec::with_capacity(plans.len());
        let (mut rollups, mut rollup_ranks) = (rollups.into_iter(), rollup_ranks.into_iter());
        let all_costs = std::iter::repeat_n(raw_costs, plans.len());
        for ((resolutions, parts, late, range), mut costs) in plans.into_iter().zip(all_costs) {
            let _costs_charge = Reservation::new(budget, size_of_val(&*costs))?;
            let own: Vec<_> = rollups.by_ref().take(parts).collect();
            let ranks: Vec<_> = rollup_ranks.by_ref().take(parts).collect();
            for (rollup, rank) in own.iter().flatten().zip(ranks.iter().flatten()) {
                add_cost(&mut costs, *rank, rollups::rollup_cost(rollup));
            }
            let rollups = (parts > 0).then(|| {
                let own = (own, by_rank(count, &ranks));
                Arc::new(RollupSeries::new(own, &resolutions, late, (range, extent)))
            });
            let (labels, raw) = (labels.clone(), Arc::clone(&raw));
            results.push(Self { labels, raw, rollups, costs, _costs_charge });
        }
        Ok((results, index))
    }

    /// Returns whether the result has no rollups.
    pub(crate) fn is_raw(&self) -> bool {
        self.rollups.is_none()
    }

    /// Returns a period of the selected range in which a series has only rollups, if there is one. The
    /// kept samples of the rollups must have been read.
    pub(crate) async fn rolled_up_period(
        self: &Arc<Self>,
        options: &ReadOptions,
    ) -> Result<Option<TimeRange>, Error> {
        let Some(rollups) = &self.rollups else { return Ok(None) };
        if let Some(period) = rollups.derived_period() {
            return Ok(Some(period));
        }
        // Raw samples can hide all imported windows, which only the decoded series reveals.
        for rank in 0..self.costs.len() {
            if rollups.raw_range(rank).is_none() {
                continue;
            }
            yield_point().await?;
            let batch = self.batch(rank..rank + 1, options)?.decode()?;
            let windows = batch.windows.iter().flat_map(|windows| windows.ranges.iter().copied());
            if let Some(period) = windows.reduce(TimeRange::hull) {
                return Ok(Some(period));
            }
        }
        Ok(None)
    }

    /// Returns the number of series.
    pub(crate) fn series_count(&self) -> usize {
        self.costs.iter().filter(|cost| **cost > 0).count()
    }

    /// Splits the result into batches of at most roughly `limit` samples. Each batch is decoded by
    /// the thread that consumes it. A small result is split into smaller batches, so that several
    /// threads can work on it.
    ///
    /// The engine allocates one cell per series and step, and each of the `steps` cells counts as a sample.
    pub(crate) fn batches(
        self: Arc<Self>,
        (limit, steps): (usize, usize),
        options: ReadOptions,
    ) -> impl Iterator<Item = Result<SeriesBatch, Error>> + Send + use<> {
        let work = move |cost: &u32| if *cost == 0 { 0 } else { *cost as usize + steps + ROW_WORK };
        let all: usize = self.costs.iter().map(work).sum();
        let limit = (all / TARGET_BATCHES).max(MIN_BATCH_SAMPLES).min(limit);
        let mut next = 0;
        std::iter::from_fn(move || {
            let (first, mut samples) = (next, 0);
            while samples < limit && next < self.costs.len() {
                samples += work(&self.costs[next]);
                next += 1;
            }
            (samples > 0).then(|| self.batch(first..next, &options))
        })
    }

    /// Returns a batch of the series with the given ranks. It omits series without samples in the range.
    pub(crate) fn batch(
        self: &Arc<Self>,
        ranks: Range<usize>,
        options: &ReadOptions,
    ) -> Result<SeriesBatch, Error> {
        ResultReader::new(Arc::clone(self), ranks, options).map(SeriesBatch::of_reader)
    }
}

/// Marks the series of each part that an earlier fetch supersedes, so that their samples need no merge.
/// `origins` has the fetch of each part.
fn mark_superseded(
    count: usize,
    (origins, ranks): (&[usize], &mut [Vec<u32>]),
    supersedes: impl Fn(usize, usize) -> bool,
) {
    let mut first_fetch = vec![usize::MAX; count];
    for (fetch, ranks) in origins.iter().zip(&*ranks) {
        for rank in ranks {
            let first = &mut first_fetch[*rank as usize];
            *first = (*first).min(*fetch);
        }
    }
    for (fetch, ranks) in origins.iter().zip(ranks) {
        let is_superseded = |rank: &&mut u32| supersedes(first_fetch[**rank as usize], *fetch);
        ranks.iter_mut().filter(is_superseded).for_each(|rank| *rank = SUPERSEDED);
    }
}

fn add_cost(costs: &mut [u32], rank: u32, cost: usize) {
    if rank != SUPERSEDED {
        let total = &mut costs[rank as usize];
        *total = total.saturating_add(u32::try_from(cost.max(1)).unwrap_or(u32::MAX));
    }
}

/// Groups locations by rank. `ranks` has one list for each part.
fn by_rank(count: usize, ranks: &[Vec<u32>]) -> Lists<Location> {
    let parts = (0..).zip(ranks);
    let locations =
        parts.flat_map(|(part, ranks)| (0..).zip(ranks).map(move |(at, rank)| (*rank, (part, at))));
    Lists::grouped(count, locations.filter(|(rank, _)| *rank != SUPERSEDED))
}

/// Yields to the runtime, so that a canceled read can stop.
pub(crate) fn yield_point() -> impl Future<Output = Result<(), Error>> {
    tokio::task::yield_now().map(Ok)
}

/// Returns the cost of decoding a chunk, as an equivalent number of float samples.
fn decode_cost(kind: ChunkKind, count: u32) -> usize {
    match kind {
        ChunkKind::Float | ChunkKind::Stream => count as usize,
        ChunkKind::Histogram => HISTOGRAM_WORK * count as usize,
    }
}
