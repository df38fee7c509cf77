//! Decodes the series of a select result, one at a time, into the engine's buffer.

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;
use varve_block::merge::Merger;
use varve_block::{ChunkKind, ChunkRef};
use varve_model::{Error, FloatSamples, TimeRange};
use varve_promql::source::{
    MemoryBudget, Reservation, SeriesLabels, SeriesReader, SharedLabels, StoredSeries,
};

use super::SelectResult;

/// Memory size of a sample with its start timestamp.
pub(super) const SAMPLE_BYTES: usize = 24;
/// Number of series whose cache misses overlap.
const PREFETCH_SERIES: usize = 16;

/// The samples that one selector needs from a result.
pub(crate) struct ReadOptions {
    pub(crate) range: TimeRange,
    /// Whether only the newest sample of each series in the range is needed.
    pub(crate) newest_only: bool,
    pub(crate) budget: Arc<dyn MemoryBudget>,
}

/// A reader for consecutive ranks.
pub(super) struct ResultReader {
    result: Arc<SelectResult>,
    labels: Arc<SharedLabels>,
    ranks: Range<usize>,
    range: TimeRange,
    newest_only: bool,
    /// The merger, which is borrowed from the result's pool at the first read.
    merger: Option<Merger>,
    reserved: Reservation,
    /// The number of floats for which memory is reserved.
    capacity: usize,
}

impl ResultReader {
    pub(super) fn new(
        result: Arc<SelectResult>,
        ranks: Range<usize>,
        options: &ReadOptions,
    ) -> Result<Self, Error> {
        Ok(Self {
            labels: Arc::new(result.labels.clone()),
            ranks,
            range: options.range,
            newest_only: options.newest_only,
            merger: None,
            reserved: Reservation::new(&options.budget, 0)?,
            capacity: 0,
            result,
        })
    }
}

impl SeriesReader for ResultReader {
    fn remaining(&self) -> usize {
        self.result.costs[self.ranks.clone()].iter().filter(|cost| **cost > 0).count()
    }

    fn read(&mut self, mut floats: FloatSamples) -> Result<Option<StoredSeries>, Error> {
        let Self { result, reserved, .. } = self;
        let merger =
            self.merger.get_or_insert_with(|| result.raw.mergers.lock().pop().unwrap_or_default());
        while let Some(rank) = self.ranks.next() {
            if rank.is_multiple_of(PREFETCH_SERIES) {
                prefetch(result, rank..self.ranks.end.min(rank + PREFETCH_SERIES));
            }
            if result.costs[rank] == 0 {
                continue;
            }
            let mut chunks: SmallVec<_, 10> = SmallVec::new();
            for (batch, series) in result.raw.locations.get(rank) {
                chunks.extend(result.raw.batches[*batch as usize].chunks(*series as usize));
            }
            let count: usize = chunks.iter().map(|chunk| chunk.count as usize).sum();
            if count > self.capacity {
                reserved.grow(SAMPLE_BYTES * (count - self.capacity))?;
                self.capacity = count;
            }
            let range = match &result.rollups {
                Some(rollups) => rollups.raw_range(rank).unwrap_or(self.range),
                None if self.newest_only => newest_range(&chunks, self.range),
                None => self.range,
            };
            let mut histograms = merger.merge_into(&mut chunks, range, &mut floats)?;
            // The rows of the whole batch may refer to the histograms.
            if !histograms.is_empty() {
                reserved.grow(histograms.memory())?;
            }
            let (labels, mut windows) = (SeriesLabels::ranked(&self.labels, rank as u32), None);
            if let Some(rollups) = &result.rollups {
                let mut samples = (floats, histograms);
                let joined = rollups.join(rank, &mut samples, merger, reserved)?;
                ((floats, histograms), windows) =
                    (samples, (!joined.is_empty()).then(|| Box::new(joined)));
            }
            if !floats.is_empty() || !histograms.is_empty() || windows.is_some() {
                return Ok(Some(StoredSeries { labels, floats, histograms, windows }));
            }
        }
        result.raw.mergers.lock().extend(self.merger.take());
        Ok(None)
    }

    fn reservation(&self) -> &Reservation {
        &self.reserved
    }

    fn may_have_label(&self, name: &str) -> bool {
        self.labels.ranked.has_label(name)
    }
}

/// Narrows `range` so that it still contains its newest sample, and overlaps as few chunks as possible.
fn newest_range(chunks: &[ChunkRef<'_>], range: TimeRange) -> TimeRange {
    // The reset hint of a histogram can depend on where the range starts.
    if chunks.iter().any(|chunk| chunk.kind == ChunkKind::Histogram) {
        return range;
    }
    let times =
        chunks.iter().map(|c| if c.max_time <= range.end { c.max_time } else { c.min_time });
    let newest_known = times.filter(|time| range.contains(*time)).max();
    newest_known.map_or(range, |time| TimeRange::new(time - 1, range.end))
}

/// Loads the chunks of several series into the CPU cache. Label order is unrelated to the order in the
/// batches, so each series would otherwise wait for memory several times in a row.
fn prefetch(result: &SelectResult, ranks: Range<usize>) {
    let mut all: SmallVec<_, { 2 * PREFETCH_SERIES }> = SmallVec::new();
    for rank in ranks.filter(|rank| result.costs[*rank] > 0) {
        for (batch, series) in result.raw.locations.get(rank) {
            let columns = result.raw.batches[*batch as usize].columns();
            all.push((columns, columns.chunks.get(*series as usize)));
        }
    }
    let mut sink = 0;
    for (_, chunks) in &all {
        for chunk in *chunks {
            sink ^= chunk.min_time as u8 ^ chunk.kind as u8;
        }
    }
    for (columns, chunks) in &all {
        for chunk in *chunks {
            sink ^= columns.data.get(chunk.offset).unwrap_or(&0)
                ^ columns.data.get(chunk.end().wrapping_sub(1)).unwrap_or(&0);
            sink ^= columns.times.get(chunk.times as usize).first().unwrap_or(&0);
        }
    }
    black_box(sink);
}
