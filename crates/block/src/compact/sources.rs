//! A k-way merge over the source blocks of a compaction. It yields each series once, together with
//! the data that every block has for that series.

use std::cmp::Ordering;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::stream::{BoxStream, Peekable, StreamExt};
use ulid::Ulid;
use varve_model::{Exemplar, Labels, TimeRange};

use super::CompactError;
use crate::read::FullSeries;
use crate::{BlockReader, EncodedChunk, EncodedRollup, block_order};

/// The target size in bytes of the encoded samples buffered for all sources together. Each source
/// buffers two batches: the current one and the next.
const READ_BYTES: u64 = 64 << 20;
/// The maximum target size of one batch in bytes.
const BATCH_BYTES: u64 = 1 << 20;
/// The maximum size in bytes of the files of shared timestamps that stay in memory, for all sources
/// together. A larger file is fetched repeatedly.
const VECTOR_BYTES: u64 = 256 << 20;

/// One sample row of a source block.
pub(super) struct SourceRow {
    /// The index and ID of the source block.
    pub(super) source: (usize, Ulid),
    pub(super) chunk: EncodedChunk,
}

/// The data of one series from all sources.
pub(super) struct SourceSeries {
    pub(super) labels: Labels,
    /// The raw rows. Rows from the same source are ordered by window, kind and time.
    pub(super) rows: Vec<SourceRow>,
    /// The data from rollup blocks, with the ID and time range of each block.
    pub(super) rollups: Vec<(Ulid, TimeRange, EncodedRollup)>,
    pub(super) exemplars: Vec<Exemplar>,
}

/// A set of blocks that are read sequentially.
pub(super) struct Sources {
    /// The sources that are not exhausted.
    open: Vec<Source>,
    /// Scratch space for the indices of the sources that have the next series.
    next: Vec<usize>,
}

struct Source {
    id: (usize, Ulid),
    range: TimeRange,
    batches: Peekable<BoxStream<'static, crate::Result<Vec<FullSeries>>>>,
    batch: std::vec::IntoIter<FullSeries>,
}

impl Sources {
    /// Starts reading the series whose hash is in `hashes`.
    pub(super) fn open(blocks: &[BlockReader], hashes: RangeInclusive<u64>) -> Self {
        let count = blocks.len().max(1) as u64;
        let bytes = (READ_BYTES / 2 / count).min(BATCH_BYTES);
        let open = |(number, block): (usize, &BlockReader)| Source {
            id: (number, block.entry().id),
            range: block.entry().range,
            batches: block
                .read_sequentially(hashes.clone(), bytes, VECTOR_BYTES / count)
                .peekable(),
            batch: Vec::new().into_iter(),
        };
        Self { open: blocks.iter().enumerate().map(open).collect(), next: Vec::new() }
    }

    /// Returns the next series in `block_order`, or `None` if all sources are exhausted. Each call
    /// makes one label set comparison per source.
    pub(super) async fn next(&mut self) -> Result<Option<SourceSeries>, CompactError> {
        self.fill().await?;
        for (i, source) in self.open.iter().enumerate() {
            let order = match self.next.first().map(|first| &self.open[*first]) {
                Some(first) => source.order(first),
                None => Ordering::Equal,
            };
            if order.is_lt() {
                self.next.clear();
            }
            if order.is_le() {
                self.next.push(i);
            }
        }
        let mut out: Option<SourceSeries> = None;
        for i in self.next.drain(..) {
            let source = &mut self.open[i];
            let Some(series) = source.batch.next() else { continue };
            let FullSeries { labels, chunks, rollup, exemplars } = series;
            let out = out.get_or_insert_with(|| SourceSeries {
                labels,
                rows: Vec::new(),
                rollups: Vec::new(),
                exemplars: Vec::new(),
            });
            let id = source.id;
            out.rows.extend(chunks.into_iter().map(|chunk| SourceRow { source: id, chunk }));
            out.rollups.extend(rollup.map(|rollup| (id.1, source.range, rollup)));
            out.exemplars.extend(exemplars);
        }
        Ok(out)
    }

    /// Waits until every source has a buffered series, and drops exhausted sources. While waiting
    /// for one source, the others keep prefetching.
    async fn fill(&mut self) -> Result<(), CompactError> {
        if self.open.iter().all(|source| source.batch.len() > 0) {
            return Ok(());
        }
        poll_fn(|cx| {
            let mut all = Poll::Ready(Ok(()));
            for source in &mut self.open {
                match source.poll_fill(cx) {
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(e)) => {
                        return Poll::Ready(Err(CompactError::source(source.id.1, e)));
                    }
                    Poll::Pending => all = Poll::Pending,
                }
            }
            all
        })
        .await?;
        self.open.retain(|source| source.batch.len() > 0);
        Ok(())
    }
}

impl Source {
    /// Polls until the source has a buffered series or is exhausted.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<crate::Result<()>> {
        if self.batch.len() == 0 {
            match ready!(self.batches.poll_next_unpin(cx)) {
                Some(batch) => self.batch = batch?.into_iter(),
                None => return Poll::Ready(Ok(())),
            }
        }
        // Start prefetching the next batch without waiting for it.
        let _ = Pin::new(&mut self.batches).poll_peek(cx);
        Poll::Ready(Ok(()))
    }

    fn labels(&self) -> Option<&Labels> {
        self.batch.as_slice().first().map(|series| &series.labels)
    }

    fn order(&self, other: &Self) -> Ordering {
        match (self.labels(), other.labels()) {
            (Some(a), Some(b)) => block_order(a, b),
            (a, b) => b.is_some().cmp(&a.is_some()),
        }
    }
}
