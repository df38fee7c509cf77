//! A k-way merge over the source blocks of a compaction. It yields each series once, together with
//! the data that every block has for that series.

use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::{TryFutureExt, try_join_all};
use futures::stream::{self, BoxStream, Peekable, StreamExt};
use ulid::Ulid;
use varve_model::{Exemplar, Labels, TimeRange};

use super::label_memory::LabelMemory;
use super::{CompactError, CompactSpec, MAX_SOURCES};
use crate::read::{FullSeries, SequentialReader};
use crate::{BlockReader, EncodedChunk, EncodedRollup, block_order};

/// Encoded samples get `1 / SAMPLE_SHARE` of the buffer memory. The rest is for the two kinds of files
/// with shared vectors. A file that does not fit is fetched repeatedly.
const SAMPLE_SHARE: u64 = 16;
/// The maximum target size of one batch in bytes.
const BATCH_BYTES: u64 = 1 << 20;
/// The maximum target size of one batch of every source together, in bytes. Sources are read
/// concurrently, so this size also determines the bytes in flight.
const ALL_BATCHES_BYTES: u64 = 8 << 20;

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
    /// The raw rows of the [compared](CompactSpec::compared) blocks.
    pub(super) compared: Vec<SourceRow>,
    /// The data from rollup blocks, with the ID and time range of each block.
    pub(super) rollups: Vec<(Ulid, TimeRange, EncodedRollup)>,
    pub(super) exemplars: Vec<Exemplar>,
}

/// A set of sources, with one bit for each index.
type SourceSet = u64;

const _: () = assert!(MAX_SOURCES <= SourceSet::BITS as usize);

/// A set of blocks that are read sequentially.
pub(super) struct Sources {
    all: Vec<Source>,
    /// The distinct next series of the sources, in reverse block order. Each has the sources that
    /// contain it.
    queue: Vec<(Labels, SourceSet)>,
    /// The sources that are neither exhausted nor in the queue.
    unqueued: SourceSet,
}

struct Source {
    id: (usize, Ulid),
    range: TimeRange,
    is_compared: bool,
    batches: Peekable<BoxStream<'static, crate::Result<Vec<FullSeries>>>>,
    batch: std::vec::IntoIter<FullSeries>,
}

impl Sources {
    /// Starts reading the series whose hash is in `hashes`, from at most [`MAX_SOURCES`] blocks.
    pub(super) async fn open(
        blocks: &[BlockReader],
        hashes: RangeInclusive<u64>,
        spec: &CompactSpec,
    ) -> Result<(Self, LabelMemory), CompactError> {
        let count = blocks.len().max(1) as u64;
        let per_source = spec.buffer_bytes / count;
        let sample_bytes = per_source / SAMPLE_SHARE;
        // Each source buffers two batches: the current one and the next.
        let batch_bytes = (sample_bytes / 2).min(BATCH_BYTES).min(ALL_BATCHES_BYTES / count);
        let vector_bytes = (per_source - sample_bytes) / 2;
        let mut opening = Vec::new();
        for block in blocks {
            let id = block.entry().id;
            let open = SequentialReader::open(block, hashes.clone(), batch_bytes, vector_bytes);
            let open = open.map_err(move |error| CompactError::source(id, error));
            opening.push(open.map_ok(move |reader| (id, reader)));
        }
        let mut readers = try_join_all(opening).await?;
        let memory = LabelMemory::for_sources(&spec.label_limits, &mut readers).await?;
        let all = readers.into_iter().enumerate().map(|(number, (id, reader))| Source {
            id: (number, id),
            range: blocks[number].entry().range,
            is_compared: number + spec.compared >= blocks.len(),
            batches: reader.into_stream().peekable(),
            batch: Vec::new().into_iter(),
        });
        let unqueued = (0..blocks.len()).map(|at| 1 << at).sum();
        Ok((Self { all: all.collect(), queue: Vec::new(), unqueued }, memory))
    }

    /// Returns the next series in `block_order`, or `None` if all sources are exhausted.
    pub(super) async fn next(&mut self) -> Result<Option<SourceSeries>, CompactError> {
        self.fill().await?;
        for at in indices(self.unqueued) {
            let Some(FullSeries { labels, .. }) = self.all[at].batch.as_slice().first() else {
                continue;
            };
            match self.queue.binary_search_by(|(queued, _)| block_order(labels, queued)) {
                Ok(position) => self.queue[position].1 |= 1 << at,
                Err(position) => self.queue.insert(position, (labels.clone(), 1 << at)),
            }
        }
        self.unqueued = 0;
        let Some((labels, sources)) = self.queue.pop() else { return Ok(None) };
        self.unqueued = sources;
        let mut out = SourceSeries {
            labels,
            rows: Vec::new(),
            compared: Vec::new(),
            rollups: Vec::new(),
            exemplars: Vec::new(),
        };
        for at in indices(sources) {
            let source = &mut self.all[at];
            let Some(FullSeries { chunks, rollup, exemplars, .. }) = source.batch.next() else {
                continue;
            };
            let id = source.id;
            let rows = chunks.into_iter().map(|chunk| SourceRow { source: id, chunk });
            if source.is_compared {
                out.compared.extend(rows);
                continue;
            }
            out.rows.extend(rows);
            out.rollups.extend(rollup.map(|rollup| (id.1, source.range, rollup)));
            out.exemplars.extend(exemplars);
        }
        Ok(Some(out))
    }

    /// Waits until every source has a buffered series or is exhausted. While waiting for one source,
    /// the others keep prefetching.
    async fn fill(&mut self) -> Result<(), CompactError> {
        if indices(self.unqueued).all(|at| self.all[at].batch.len() > 0) {
            return Ok(());
        }
        poll_fn(|cx| {
            let mut all = Poll::Ready(Ok(()));
            for source in &mut self.all {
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
        .await
    }
}

/// Returns the indices in `set`, in ascending order.
fn indices(mut set: SourceSet) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let at = (set != 0).then(|| set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(at)
    })
}

impl Source {
    /// Polls until the source has a buffered series or is exhausted.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<crate::Result<()>> {
        if self.batch.len() == 0 {
            match ready!(self.batches.poll_next_unpin(cx)) {
                Some(batch) => self.batch = batch?.into_iter(),
                None => {
                    // Free the reader's buffers.
                    self.batches = stream::empty().boxed().peekable();
                    return Poll::Ready(Ok(()));
                }
            }
        }
        // Start prefetching the next batch without waiting for it.
        let _ = Pin::new(&mut self.batches).poll_peek(cx);
        Poll::Ready(Ok(()))
    }
}
