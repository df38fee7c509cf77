//! Reads the encoded samples of matching series from `samples.parquet`, along with any timestamps
//! that their rows reference in `timestamps.parquet`.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::RecordBatch;
use bytes::Bytes;
use futures::lock::Mutex;
use futures::stream::TryStreamExt;
use parquet::arrow::ProjectionMask;
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use varve_model::TimeRanges;

use super::column::{Blobs, ints, longs};
use super::pages;
use super::prefetch::Prefetch;
use super::row_selection::group_selections;
use super::rows::MatchedSeries;
use super::sample_table::{LocatedRow, SampleRow, SampleTable, read_rows};
use super::source::{Source, batches, from_parquet};
use super::vectors::{SharedVectors, VectorCache};
use crate::schema::{INLINE, SAMPLES};
use crate::{BlockError, ChunkKind, ChunkRef, EncodedChunk, EncodedSeries, Result, chunk};

/// The number of rows per decoded batch.
const BATCH_ROWS: usize = 1024;
/// The maximum number of unneeded rows whose metadata is decoded, because skipping them costs more.
const MAX_DECODED_GAP: u64 = 48;

/// A reader that assembles chunks from `samples.parquet` and `timestamps.parquet`.
#[derive(Clone)]
pub(super) struct ChunkReader {
    pub(super) samples: Source,
    /// The `timestamps.parquet` file, or `None` if every row stores its own timestamps.
    pub(super) timestamps: Option<Source>,
    /// The cache of shared timestamp vectors.
    pub(super) vectors: Arc<Mutex<VectorCache>>,
    /// Whether rows may have a *time mask*: a bitmap that selects some of the timestamps in a
    /// shared sequence. Only rollups use time masks.
    pub(super) has_time_masks: bool,
}

/// A receiver of the chunks of one read.
pub(super) trait ChunkSink {
    /// Announces the number of chunks and the total size of their values.
    fn begin(&mut self, chunks: usize, bytes: usize);

    fn push(&mut self, series: usize, chunk: ChunkRef<'_>) -> Result<()>;
}

/// The encoded columns of a row.
struct EncodedColumns {
    times: Bytes,
    values: Bytes,
    starts: Bytes,
}

/// A builder that collects chunks by series.
struct SeriesBuilder(Vec<EncodedSeries>);

impl SeriesBuilder {
    fn new(matched: Vec<MatchedSeries>) -> Self {
        let empty = |f: MatchedSeries| EncodedSeries { labels: f.labels, chunks: Vec::new() };
        Self(matched.into_iter().map(empty).collect())
    }

    fn push(&mut self, at: usize, chunk: EncodedChunk) {
        let chunks = &mut self.0[at].chunks;
        if chunks.is_empty() {
            // Most series have one row per block.
            chunks.reserve_exact(1);
        }
        chunks.push(chunk);
    }
}

impl ChunkReader {
    /// Passes each chunk that overlaps `times` to `sink`, with the index of its series in
    /// `matched`. The chunks of a series are consecutive.
    ///
    /// If `table` has the series' row metadata, only the `chunk` column is fetched, plus the `times`
    /// and `starts` columns if any row needs them. Otherwise the metadata is fetched in the same round trip.
    ///
    /// Set `filter` if some rows may be outside `times`. Large chunks are then fetched only after
    /// their metadata.
    pub(super) async fn read<L: Sync>(
        &self,
        matched: &[MatchedSeries<L>],
        table: &SampleTable,
        (times, filter): (&TimeRanges, bool),
        sink: &mut (impl ChunkSink + Send),
    ) -> Result<()> {
        let uncached;
        let (reader, rows) = match table.locate(matched, times)? {
            Some(rows) => (self, rows),
            None => {
                uncached = Self { samples: self.samples.remembering(), ..self.clone() };
                (&uncached, uncached.load(matched, table, (times, filter)).await?)
            }
        };
        let ([values, times, starts], shared) =
            futures::try_join!(reader.read_columns(&rows), reader.vectors_of(&rows))?;
        sink.begin(rows.len(), values.bytes());
        rows.iter().enumerate().try_for_each(|(i, LocatedRow { at, row, .. })| {
            let columns = [times.slice(i), values.slice(i), starts.slice(i)];
            sink.push(*at, Self::view(row, columns, |id, end| shared.times(id, end))?)
        })
    }

    /// Fetches the pages of a read, and returns the rows that overlap `times`. Adds the rows to `table`
    /// unless its budget is exhausted.
    async fn load<L: Sync>(
        &self,
        matched: &[MatchedSeries<L>],
        table: &SampleTable,
        (times, filter): (&TimeRanges, bool),
    ) -> Result<Vec<LocatedRow>> {
        let missing = table.missing_pages(matched)?;
        let mut prefetch = Prefetch::new(matched);
        let with_chunks = !filter || prefetch.has_short_series(self);
        prefetch.add_samples(self, (table, &missing), with_chunks)?;
        prefetch.run().await?;
        table.load(&self.samples, missing).await?;
        if let Some(rows) = table.locate(matched, times)? {
            return Ok(rows);
        }
        let mut rows = self.locate(matched).await?;
        rows.retain(|located| located.row.overlaps(times));
        Ok(rows)
    }

    /// Reads all chunks of the series, without a cache.
    pub(super) async fn read_all(&self, matched: Vec<MatchedSeries>) -> Result<Vec<EncodedSeries>> {
        let rows = self.rows(&matched).await?;
        let shared = self.shared(rows.iter().map(|(_, row, _)| row.ts_id)).await?;
        let mut out = SeriesBuilder::new(matched);
        for (at, row, parts) in rows {
            out.push(at, Self::chunk(&row, parts, &shared)?);
        }
        Ok(out.0)
    }

    /// Reads the `chunk`, `times` and `starts` columns of the rows.
    async fn read_columns(&self, rows: &[LocatedRow]) -> Result<[pages::Values; 3]> {
        if rows.is_empty() {
            return Ok(Default::default());
        }
        let inline = self.has_time_masks || rows.iter().any(|r| r.row.ts_id == INLINE);
        let starts = rows.iter().any(|r| r.row.starts);
        let columns = [Some("chunk"), inline.then_some("times"), starts.then_some("starts")];
        pages::read(&self.samples, columns, &row_ranges(rows)).await
    }

    /// Reads the chunk of each row.
    pub(super) async fn read_rows(&self, rows: &[LocatedRow]) -> Result<Vec<EncodedChunk>> {
        let ids = rows.iter().map(|r| r.row.ts_id);
        let ([values, times, starts], shared) =
            futures::try_join!(self.read_columns(rows), self.shared(ids))?;
        let mut chunks = Vec::with_capacity(rows.len());
        for (i, LocatedRow { row, .. }) in rows.iter().enumerate() {
            let parts = EncodedColumns {
                times: times.get(i),
                values: values.get(i),
                starts: starts.get(i),
            };
            chunks.push(Self::chunk(row, parts, &shared)?);
        }
        Ok(chunks)
    }

    /// Reads the row metadata of the given series, without their samples.
    pub(super) async fn locate<L: Sync>(
        &self,
        matched: &[MatchedSeries<L>],
    ) -> Result<Vec<LocatedRow>> {
        let is_near = |a: &MatchedSeries<L>, b: &MatchedSeries<L>| {
            let gap = b.sample_rows().start.checked_sub(a.sample_rows().end);
            gap.is_some_and(|gap| gap <= MAX_DECODED_GAP)
        };
        let span = |run: &[MatchedSeries<L>]| {
            run[0].sample_rows().start..run[run.len() - 1].sample_rows().end
        };
        let spans: Vec<_> = matched.chunk_by(is_near).map(span).collect();
        let read = read_rows(&self.samples, group_selections(&self.samples, &spans)?).await?;
        let mut read = spans.into_iter().flatten().zip(read);
        let mut out = Vec::with_capacity(matched.len());
        for (at, one) in matched.iter().enumerate() {
            for number in one.sample_rows() {
                let missing = || BlockError::corrupt(SAMPLES, format!("row {number} is missing"));
                let (_, row) = read.find(|(other, _)| *other == number).ok_or_else(missing)?;
                out.push(LocatedRow::new((at, one), number, row)?);
            }
        }
        Ok(out)
    }

    /// Returns the average encoded size of a row of `samples.parquet`, in bytes.
    pub(super) fn row_bytes(&self) -> u64 {
        let metadata = self.samples.metadata.metadata();
        let groups = metadata.row_groups().iter();
        let size: u64 = groups.map(|g| u64::try_from(g.compressed_size()).unwrap_or(0)).sum();
        size / self.samples.rows().max(1)
    }

    async fn rows(
        &self,
        matched: &[MatchedSeries],
    ) -> Result<Vec<(usize, SampleRow, EncodedColumns)>> {
        let ranges: Vec<Range<u64>> = matched.iter().map(MatchedSeries::sample_rows).collect();
        let positions: HashMap<i64, usize> =
            matched.iter().enumerate().map(|(i, f)| (f.series, i)).collect();
        let selections = group_selections(&self.samples, &ranges)?;
        let metadata = self.samples.metadata.clone();
        let described = metadata.parquet_schema();
        let builder = ParquetRecordBatchStreamBuilder::new_with_metadata(
            self.samples.clone(),
            metadata.clone(),
        )
        .with_batch_size(BATCH_ROWS)
        .with_row_group_selections(selections);
        let mask = ProjectionMask::columns(
            described,
            [
                "series", "kind", "count", "min_time", "max_time", "ts_id", "ts_first", "times",
                "chunk", "starts",
            ],
        );
        let stream = builder.with_projection(mask).build().map_err(|e| from_parquet(SAMPLES, e))?;
        let mut stream = batches(SAMPLES, stream);
        let mut out = Vec::new();
        while let Some(batch) = stream.try_next().await? {
            self.parse(&batch, &positions, &mut out)?;
        }
        Ok(out)
    }

    fn parse(
        &self,
        batch: &RecordBatch,
        positions: &HashMap<i64, usize>,
        out: &mut Vec<(usize, SampleRow, EncodedColumns)>,
    ) -> Result<()> {
        let (series, kind) = (longs(SAMPLES, batch, "series")?, ints(SAMPLES, batch, "kind")?);
        let (min, max) = (longs(SAMPLES, batch, "min_time")?, longs(SAMPLES, batch, "max_time")?);
        let (count, ts_id) = (ints(SAMPLES, batch, "count")?, ints(SAMPLES, batch, "ts_id")?);
        let ts_first = ints(SAMPLES, batch, "ts_first")?;
        let times = Blobs::new(SAMPLES, batch, "times")?;
        let values = Blobs::new(SAMPLES, batch, "chunk")?;
        let starts = Blobs::new(SAMPLES, batch, "starts")?;
        for i in 0..series.len() {
            let at = *positions.get(&series[i]).ok_or_else(|| {
                let detail =
                    format!("row of series {} is in the row range of another series", series[i]);
                BlockError::corrupt(SAMPLES, detail)
            })?;
            let row = SampleRow {
                series: series[i],
                min_time: min[i],
                max_time: max[i],
                kind: kind[i],
                count: count[i],
                ts_id: ts_id[i],
                ts_first: ts_first[i],
                starts: false,
            };
            let parts = EncodedColumns {
                times: times.get(i),
                values: values.get(i),
                starts: starts.get(i),
            };
            out.push((at, row, parts));
        }
        Ok(())
    }

    /// Validates a row and builds its chunk.
    fn chunk(
        row: &SampleRow,
        parts: EncodedColumns,
        shared: &SharedVectors,
    ) -> Result<EncodedChunk> {
        let EncodedColumns { times, values, starts } = parts;
        let ChunkRef { kind, min_time, max_time, count, .. } =
            Self::view(row, [&times, &values, &starts], |id, end| Ok(shared.times(id, end)?))?;
        let (times, time_mask) = match row.ts_id {
            INLINE => (times, Bytes::new()),
            id => (shared.times(id, 0)?.clone(), times),
        };
        Ok(EncodedChunk { kind, min_time, max_time, count, times, time_mask, values, starts })
    }

    /// Validates a row and returns a view of its chunk. `vector` is like [`SharedVectors::times`].
    #[inline]
    fn view<'a>(
        row: &SampleRow,
        [times, values, starts]: [&'a [u8]; 3],
        vector: impl FnOnce(i32, u64) -> Result<&'a [u8]>,
    ) -> Result<ChunkRef<'a>> {
        let bad = |problem: &str| {
            BlockError::corrupt(SAMPLES, format!("a row of series {} has {problem}", row.series))
        };
        let kind = match row.kind {
            0 => ChunkKind::Float,
            1 => ChunkKind::Histogram,
            _ => return Err(bad("an unknown kind")),
        };
        let count = u32::try_from(row.count)
            .ok()
            .filter(|n| (1..=chunk::MAX_CHUNK_SAMPLES).contains(&(*n as usize)))
            .ok_or_else(|| bad("an invalid sample count"))?;
        let first = u32::try_from(row.ts_first).map_err(|_| bad("a negative ts_first"))?;
        let (times, time_mask): (&[u8], &[u8]) = match row.ts_id {
            INLINE => (times, &[]),
            // The row references shared timestamps, of which it uses the range from `min_time` to
            // `max_time`. Its `times` column is then either empty or a bitmap that selects
            // timestamps within that range.
            id => (vector(id, u64::from(first) + u64::from(count))?, times),
        };
        let (min_time, max_time) = (row.min_time, row.max_time);
        Ok(ChunkRef { kind, min_time, max_time, count, times, time_mask, values, starts })
    }
}

/// Coalesces sorted rows into ranges of consecutive row numbers.
pub(super) fn row_ranges(rows: &[LocatedRow]) -> Vec<Range<u64>> {
    let mut out: Vec<Range<u64>> = Vec::new();
    for LocatedRow { number, .. } in rows {
        match out.last_mut() {
            Some(last) if last.end == *number => last.end += 1,
            _ => out.push(*number..number + 1),
        }
    }
    out
}
