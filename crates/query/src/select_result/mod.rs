//! The result of a select: coded series as they came, and which of them are one
//! series. Chunks stay where they are until they are decoded.

mod answers;
mod numbers;
mod rolled;

use std::ops::Range;
use std::sync::Arc;

use futures::future::FutureExt;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use varve_block::{ChunkKind, EncodedChunk, EncodedSeries, merge::Merger};
use varve_model::{Error, Labels, Renaming, Series, TimeRange};
use varve_promql::order::sorted;
use varve_promql::source::{Decoded, MemoryBudget, Reservation, SeriesBatch};

pub(crate) use self::answers::{Answers, Parts};
use self::numbers::{Grouped, Numbers};
pub(crate) use self::rolled::Extent;
use self::rolled::RolledSeries;

/// Series that are sorted in before it is looked whether anybody waits: a read
/// that nobody waits for ends wherever it waits itself.
const SERIES_IN_ONE_GO: usize = 1 << 12;
/// Places of which the memory is freed at once, and not by another thread.
const PLACES_AT_ONCE: usize = 1 << 10;
/// What it takes to find out which series a coded one is of, in bytes.
const PLACE_BYTES: usize = 64;
/// How many floats a histogram is work for, about.
const HISTOGRAM_WORK: usize = 16;
/// Batches that are made of what would fit into fewer.
const BATCHES: usize = 8;
/// A batch of fewer samples is not worth another thread.
const LEAST_WORK: usize = 1 << 13;

/// The order of the series of a select.
pub(crate) enum Order {
    /// That of labels: one for all selects, so that what depends on order (`limitk`, ties,
    /// the last digit of a sum) is the same whenever it is asked, and within one query.
    Labels,
    /// That of the labels which they are given here, and have from then on.
    Renamed(Renaming),
    /// As they came.
    Any,
}

/// Coded series, each with all that came of it, and the memory that they are charged with.
pub(crate) struct SelectResult {
    raw: Grouped<EncodedSeries>,
    /// Of the same series, where rollups answer some of the time.
    rolled: Option<RolledSeries>,
    labels: Vec<Labels>,
    charges: Vec<Reservation>,
    /// Those that are not at work: they know the times that batches share.
    mergers: Mutex<Vec<Merger>>,
    runtime: Handle,
}

impl Drop for SelectResult {
    /// Frees many small pieces of memory where no query waits for it.
    fn drop(&mut self) {
        let many = self.raw.len() >= PLACES_AT_ONCE || self.rolled.is_some();
        let coded = (std::mem::take(&mut self.raw), self.rolled.take());
        let all = (coded, std::mem::take(&mut self.labels), std::mem::take(&mut self.charges));
        if many {
            self.runtime.spawn_blocking(move || drop(all));
        }
    }
}

impl SelectResult {
    /// Finds out which are one series, and puts them in order. Of windows at the ends of
    /// `range` comes what `extent` says.
    pub(crate) async fn new(
        answers: Answers,
        range: TimeRange,
        extent: Extent,
        order: Order,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<Self, Error> {
        let Answers { mut raw, rolled, resolutions, late, mut charges } = answers;
        // Blocks answer in any order; in that of time most series need not be sorted.
        raw.sort_by_key(|part| Some(part.first()?.chunks.first()?.min_time));
        let count =
            raw.iter().map(Vec::len).sum::<usize>() + rolled.iter().map(Vec::len).sum::<usize>();
        charges.push(Reservation::new(budget, count * PLACE_BYTES)?);
        let mut numbers = Numbers::default();
        let raw_numbers = numbers.of(&raw).await?;
        let rolled_numbers = numbers.of(&rolled).await?;
        let mut labels: Vec<(Labels, u32)> = numbers.labels.into_iter().zip(0..).collect();
        let count = labels.len();
        if let Order::Renamed(name) = &order {
            labels.iter_mut().for_each(|(labels, _)| *labels = name(labels));
        }
        if !matches!(order, Order::Any) {
            labels = sorted(labels, |a, b| a.0.cmp(&b.0), pause).await?;
        }
        let (labels, order): (Vec<Labels>, Vec<u32>) = labels.into_iter().unzip();
        let raw = Grouped::new(raw, &raw_numbers, count).arranged(&order);
        let rolled = (!rolled.is_empty()).then(|| {
            let series = Grouped::new(rolled, &rolled_numbers, count).arranged(&order);
            RolledSeries::new(series, &resolutions, late, (range, extent))
        });
        let (mergers, runtime) = (Mutex::default(), Handle::current());
        Ok(Self { raw, rolled, labels, charges, mergers, runtime })
    }

    /// Whether no rollups answer.
    pub(crate) fn is_raw(&self) -> bool {
        self.rolled.is_none()
    }

    /// Batches of a bounded number of samples, each decoded by the thread that takes
    /// it. Of few samples they are smaller, so that there is one for each of
    /// several threads.
    pub(crate) fn batches(
        self: Arc<Self>,
        range: TimeRange,
        limit: usize,
        budget: Arc<dyn MemoryBudget>,
    ) -> impl Iterator<Item = SeriesBatch> + Send + use<> {
        let all: usize = (0..self.labels.len()).map(|series| self.work(series)).sum();
        let limit = (all / BATCHES).max(LEAST_WORK).min(limit);
        let mut next = 0;
        std::iter::from_fn(move || {
            let (first, mut samples) = (next, 0);
            while samples < limit && next < self.labels.len() {
                samples += self.work(next);
                next += 1;
            }
            let (gathered, budget, some) = (Arc::clone(&self), Arc::clone(&budget), first..next);
            (!some.is_empty())
                .then(|| SeriesBatch::later(move || gathered.decode(some, range, &budget)))
        })
    }

    fn chunks(&self, series: usize) -> impl Iterator<Item = &EncodedChunk> + Clone {
        self.raw.of(series).flat_map(|one| &one.chunks)
    }

    /// What it takes to decode a series, in floats.
    fn work(&self, series: usize) -> usize {
        let rolled = self.rolled.as_ref().map_or(0, |rolled| rolled.work(series));
        self.chunks(series).map(work).sum::<usize>() + rolled
    }

    /// Series with their samples in `range`; those without any are left out.
    fn decode(
        &self,
        some: Range<usize>,
        range: TimeRange,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<Decoded, Error> {
        // Charged before it is allocated: 16 bytes a sample, 24 with start timestamps.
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
            let join = |all: &RolledSeries| {
                all.join(series, labels, &mut samples, &mut merger, &mut reserved)
            };
            let its = self.rolled.as_ref().map(join).transpose()?;
            let (floats, histograms) = samples;
            let has_windows = its.as_ref().is_some_and(|its| !its.is_empty());
            if !floats.is_empty() || !histograms.is_empty() || has_windows {
                out.push(Series { labels: labels.clone(), floats, histograms });
                windows.extend(its);
            }
        }
        self.mergers.lock().push(merger);
        Ok(Decoded { series: out, windows, reserved })
    }
}

/// Looks whether anybody waits.
fn pause() -> impl Future<Output = Result<(), Error>> {
    tokio::task::yield_now().map(Ok)
}

/// What it takes to decode a chunk, in floats.
fn work(chunk: &EncodedChunk) -> usize {
    let count = chunk.count as usize;
    match chunk.kind {
        ChunkKind::Float | ChunkKind::Stream => count,
        ChunkKind::Histogram => HISTOGRAM_WORK * count,
    }
}
