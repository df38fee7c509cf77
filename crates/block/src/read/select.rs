//! Selects the raw samples of a block as column batches.

use std::future::ready;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::{LabelTable, Matcher, TimeRanges, WINDOW_MS};

use super::batching::batched;
use super::matched_rows::CodedLabels;
use super::rows::MatchedSeries;
use super::samples::ChunkSink;
use super::trim::Trimmer;
use super::{BATCHES_AHEAD, BlockReader, until_error};
use crate::{BatchBuilder, BlockError, ChunkBatch, ChunkRef, EncodedSeries, Result, SourceId};

impl BlockReader {
    /// Streams the series that satisfy all matchers, with their chunks that overlap `times`.
    ///
    /// Series are returned in block order, in batches of bounded size. Series without such chunks
    /// are omitted. The stream ends after the first error.
    pub fn select(
        &self,
        matchers: Vec<Matcher>,
        times: impl Into<TimeRanges>,
    ) -> BoxStream<'static, Result<Vec<EncodedSeries>>> {
        self.select_by_hashes(matchers, times.into(), Arc::default())
    }

    /// Streams series like [`BlockReader::select`], restricted to those whose label hash is in the
    /// sorted list `hashes`. An empty list selects all series.
    pub fn select_by_hashes(
        &self,
        matchers: Vec<Matcher>,
        times: TimeRanges,
        hashes: Arc<[u64]>,
    ) -> BoxStream<'static, Result<Vec<EncodedSeries>>> {
        let batches = self.select_batches(matchers, times, hashes, Arc::default());
        batches.map_ok(|batch| batch.to_series()).boxed()
    }

    /// Streams series like [`BlockReader::select_by_hashes`], but as non-empty column batches. They
    /// may omit the labels of the series whose IDs are in the sorted list `known`.
    pub fn select_batches(
        &self,
        matchers: Vec<Matcher>,
        times: TimeRanges,
        hashes: Arc<[u64]>,
        known: Arc<[u64]>,
    ) -> BoxStream<'static, Result<ChunkBatch>> {
        let entry = self.entry();
        if !entry.matches_names(&matchers) || !times.overlaps(entry.span()) {
            return stream::empty().boxed();
        }
        let whole = TimeRanges::from(entry.span()).without(&times).is_empty();
        let filter = !whole && entry.max_time.saturating_sub(entry.min_time) > WINDOW_MS;
        let (source, times) = (SourceId::of_block(entry.id), Arc::new(times));
        let Self { inner, deletions, gate, hash_range, .. } = self.clone();
        // Deletions are matched against the labels of every series.
        let known = if deletions.is_empty() { known } else { Arc::default() };
        let open = async move {
            let ((series, table), chunks) = futures::try_join!(inner.tables(), inner.chunks())?;
            let matched =
                series.find(matchers, inner.narrowing(hash_range), gate).map(move |rows| {
                    let rows = match hashes.is_empty() {
                        true => rows?,
                        false => {
                            rows?.retain(|_, hash| Ok(hashes.binary_search(&hash()?).is_ok()))?
                        }
                    };
                    rows.to_coded_series(&known)
                });
            let matched = batched(matched.boxed(), chunks.row_bytes());
            let read = move |matched: Result<Vec<MatchedSeries<CodedLabels>>>| {
                let (chunks, table, times) =
                    (chunks.clone(), Arc::clone(&table), Arc::clone(&times));
                async move {
                    let matched = matched?;
                    let mut out = Assembler::new(source, &matched, &times);
                    chunks.read(&matched, &table, (&times, filter), &mut out).await?;
                    Ok::<_, BlockError>(stream::iter(out.finish()).map(Ok::<_, BlockError>))
                }
            };
            Ok::<_, BlockError>(matched.map(read).buffered(BATCHES_AHEAD).try_flatten().boxed())
        };
        let batches = stream::once(open).try_flatten().and_then(move |batch| {
            let deletions = Arc::clone(&deletions);
            async move { deletions.apply_to_batch(batch).await }
        });
        until_error(batches.try_filter(|batch| ready(!batch.is_empty())).boxed())
    }
}

/// Combines the chunks of one read with the IDs and labels of their series.
struct Assembler<'a> {
    source: SourceId,
    matched: &'a [MatchedSeries<CodedLabels>],
    times: &'a TimeRanges,
    trimmer: Trimmer,
    /// The number of chunks that have not been added yet, and the size of their values.
    remaining: (usize, usize),
    /// The index in `matched` of the series whose chunks are being added.
    current: Option<usize>,
    builder: BatchBuilder,
    /// The label table of the previous series.
    table: Option<&'a Arc<LabelTable>>,
    /// The ID in the builder of each pair of `table` that has been copied.
    copied: Vec<Option<u32>>,
    full: Vec<ChunkBatch>,
}

impl ChunkSink for Assembler<'_> {
    fn begin(&mut self, chunks: usize, bytes: usize) {
        self.remaining = (chunks, bytes);
        self.builder = BatchBuilder::new(self.source, self.matched.len(), chunks, bytes);
    }

    #[inline]
    fn push(&mut self, series: usize, chunk: ChunkRef<'_>) -> Result<()> {
        if self.current != Some(series) {
            self.end_series();
            self.current = Some(series);
        }
        self.remaining = (self.remaining.0 - 1, self.remaining.1 - chunk.values.len());
        self.builder.push_chunk(self.trimmer.trim(chunk, self.times)?);
        Ok(())
    }
}

impl<'a> Assembler<'a> {
    fn new(
        source: SourceId,
        matched: &'a [MatchedSeries<CodedLabels>],
        times: &'a TimeRanges,
    ) -> Self {
        let (trimmer, remaining, current, builder, table, copied, full) = Default::default();
        Self { source, matched, times, trimmer, remaining, current, builder, table, copied, full }
    }

    fn end_series(&mut self) {
        let Some(index) = self.current else { return };
        let MatchedSeries { labels, series, .. } = &self.matched[index];
        let labels = labels.as_ref().map(|(table, set)| self.copy_labels(table, *set));
        self.builder.end_series(*series as u64, labels);
        if self.builder.is_full() {
            let (series, (chunks, bytes)) = (self.matched.len() - index, self.remaining);
            let next = BatchBuilder::new(self.source, series, chunks, bytes);
            self.full.push(std::mem::replace(&mut self.builder, next).finish());
            self.table = None;
        }
    }

    fn copy_labels(&mut self, from: &'a Arc<LabelTable>, set: u32) -> u32 {
        if !self.table.replace(from).is_some_and(|previous| Arc::ptr_eq(previous, from)) {
            self.copied = vec![None; from.pairs().len()];
        }
        self.builder.labels().copy_set(from, set, &mut self.copied)
    }

    fn finish(mut self) -> Vec<ChunkBatch> {
        self.end_series();
        self.full.push(self.builder.finish());
        self.full
    }
}
