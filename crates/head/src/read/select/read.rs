//! The result of a select: a snapshot of one or more slices.

use std::collections::VecDeque;

use varve_block::{ChunkBatch, EncodedSeries, Estimate};
use varve_model::TimeRange;

use super::slice::Slice;
use crate::Result;

/// The series that a select returned, which can be read as column batches or one by one.
///
/// Reading performs blocking work: it encodes histograms and reads sealed files.
pub struct HeadRead {
    /// The highest catalog version that contains samples of the tenant that this head has released
    /// (dropped after shipping), or 0 if there is none.
    ///
    /// A reader that uses an older catalog version would find these samples neither in the head nor
    /// in its blocks. Such a reader must switch to a newer version.
    pub released_at: u64,
    /// The non-empty slices, each with the number of its series that are already in batches.
    slices: VecDeque<(Slice, usize)>,
    /// The remaining series of the batch that the iterator is reading.
    current: std::vec::IntoIter<EncodedSeries>,
}

impl HeadRead {
    pub(super) fn new(slices: impl IntoIterator<Item = Slice>) -> Self {
        let mut slices: VecDeque<_> = slices.into_iter().map(|slice| (slice, 0)).collect();
        let released_at = slices.iter().map(|(slice, _)| slice.released_at).max().unwrap_or(0);
        slices.retain(|(slice, _)| !slice.references.is_empty());
        Self { released_at, slices, current: Vec::new().into_iter() }
    }

    /// Returns the number of remaining series.
    pub fn len(&self) -> usize {
        self.unread().count() + self.current.len()
    }

    /// Returns whether no series remain.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the next batch, which has at least one series and at most about 1 MiB.
    ///
    /// # Errors
    /// Fails if a sealed file is corrupt or unreadable. The read then skips the affected slice.
    pub fn next_batch(&mut self) -> Option<Result<ChunkBatch>> {
        let (mut slice, first) = self.slices.pop_front()?;
        Some(slice.batch(first).inspect(|batch| {
            if first + batch.len() < slice.references.len() {
                self.slices.push_front((slice, first + batch.len()));
            }
        }))
    }

    /// Estimates the size of the unread series without encoding or reading them.
    pub fn estimate(&self) -> Estimate {
        let mut sum = Estimate::default();
        self.unread().for_each(|(slice, series)| sum += estimate(slice, series));
        sum
    }

    /// Returns the time range from the first to the last sample of each unread chunk.
    pub fn spans(&self) -> impl Iterator<Item = TimeRange> {
        let chunks = self.unread().flat_map(|(slice, series)| slice.chunks.get(series));
        chunks.map(|chunk| TimeRange::between(chunk.span.0, chunk.span.1))
    }

    /// Like [`Self::estimate`], but returns one estimate per series, with the series' value of label
    /// `by`. With `with_hashes`, also returns each series' [`varve_model::Labels::hash64`], which is slower.
    pub fn usage<'a>(
        &'a self,
        by: &'a str,
        with_hashes: bool,
    ) -> impl Iterator<Item = (&'a str, Option<u64>, Estimate)> {
        self.unread().filter_map(move |(slice, series)| {
            let pairs = slice.pairs.get(slice.label_sets[series]? as usize);
            let hash = with_hashes.then(|| slice.dictionary.labels(pairs).hash64());
            Some((slice.dictionary.value(pairs, by), hash, estimate(slice, series)))
        })
    }

    /// Returns the slice and the index of each series that is in no batch yet.
    fn unread(&self) -> impl Iterator<Item = (&Slice, usize)> {
        self.slices.iter().flat_map(|(slice, first)| {
            (*first..slice.references.len()).map(move |series| (slice, series))
        })
    }
}

fn estimate(slice: &Slice, series: usize) -> Estimate {
    let mut estimate = Estimate { series: 1, ..Estimate::default() };
    for chunk in slice.chunks.get(series) {
        let bytes = chunk.sizes.into_iter().map(u64::from).sum();
        estimate.add_spread(chunk.span, chunk.count.into(), bytes, slice.range);
    }
    estimate
}

impl Iterator for HeadRead {
    type Item = Result<EncodedSeries>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.current.len() == 0 {
            match self.next_batch()? {
                Ok(batch) => self.current = batch.to_series().into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
        self.current.next().map(Ok)
    }
}
