//! Reads series from rollup blocks, fetching only the samples and aggregate columns that a query
//! needs.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::lock::Mutex;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::varint::take_varint;
use varve_model::{Matcher, TimeRange, TimeRanges};

use super::batching::batched;
use super::prefetch::Prefetch;
use super::rows::MatchedSeries;
use super::sample_table::{LocatedRow, SampleTable};
use super::samples::{ChunkReader, row_ranges};
use super::source::Source;
use super::vectors::{VectorCache, VectorsById};
use super::{BATCHES_AHEAD, BlockReader, Inner, pages, until_error};
use crate::rollup::{EncodedRollup, EncodedWindows, IntegerSlice, all_parts, row_span};
use crate::schema::{ROLLUP, SUMS, VECTORS};
use crate::{BlockError, ChunkKind, Result};

/// A reader for the files of a rollup block.
#[derive(Clone)]
pub(super) struct RollupReader {
    chunks: ChunkReader,
    rollup: Source,
    /// The `sums.parquet` file, or `None` if the block omits it because all its columns would be
    /// empty.
    sums: Option<Source>,
    /// The `vectors.parquet` file, or `None` if no rows share an integer sequence.
    vectors: Option<Source>,
    /// The cache of the integer sequences in `vectors.parquet`.
    vector_cache: Arc<Mutex<VectorCache>>,
    resolution: Resolution,
    imported_at: Option<u64>,
    /// The samples and aggregate columns that the block stores.
    pub(super) stored: RollupNeeds,
}

impl BlockReader {
    /// Streams the rollups of the series that satisfy all matchers and have windows overlapping
    /// `range`, in block order.
    ///
    /// Each rollup has the samples and aggregate columns that `needs` requests, if the block
    /// stores them. The stream ends after the first error. For a raw block, the stream's
    /// first item is an error.
    pub fn select_rollups(
        &self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        needs: RollupNeeds,
    ) -> BoxStream<'static, Result<Vec<EncodedRollup>>> {
        let Self { inner, deletions, gate, hash_range, .. } = self.clone();
        let open = async move {
            let (rollups, (series, table)) =
                futures::try_join!(RollupReader::open(&inner), inner.tables())?;
            let all = rollups.stored;
            let (squares, products) =
                (needs.squares && all.squares, needs.products && all.products);
            let needs = RollupNeeds { squares, products, ..needs };
            // The first and last windows may extend beyond the range.
            let window = |time: i64| rollups.resolution.window(time);
            let range =
                TimeRange::new(window(range.start.saturating_add(1)).start, window(range.end).end);
            if !inner.entry.may_match(&matchers, &range) {
                return Ok(stream::empty().boxed());
            }
            let matched = series.find(matchers, inner.narrowing(hash_range), gate);
            let pool = Arc::clone(&inner.pool);
            let matched = matched.map(move |rows| rows?.to_pooled_series(&pool)).boxed();
            let matched = batched(matched, rollups.chunks.row_bytes());
            let read = move |matched: Result<Vec<MatchedSeries>>| {
                let (rollups, deletions) = (rollups.clone(), Arc::clone(&deletions));
                let table = Arc::clone(&table);
                async move {
                    // The kept samples show whether a deletion affects a window.
                    let columns =
                        RollupNeeds { samples: needs.samples || !deletions.is_empty(), ..needs };
                    let mut read = rollups.read(matched?, Some(&table), range, columns).await?;
                    for one in &mut read {
                        one.needs = needs;
                    }
                    deletions.apply_to_rollups(&mut read).await;
                    Ok(read)
                }
            };
            Ok::<_, BlockError>(matched.map(read).buffered(BATCHES_AHEAD).boxed())
        };
        let batches = stream::once(open).try_flatten();
        until_error(batches.try_filter(|batch| std::future::ready(!batch.is_empty())).boxed())
    }
}

impl RollupReader {
    pub(super) async fn open(inner: &Inner) -> Result<Self> {
        let ms = inner.entry.resolution;
        let resolution = Resolution::from_ms(ms).filter(|r| *r != Resolution::Raw);
        let unknown = || BlockError::corrupt(ROLLUP, format!("{ms} ms is not a rollup resolution"));
        let resolution = resolution.ok_or_else(unknown)?;
        let (chunks, rollup, sums, vectors) = futures::try_join!(
            inner.chunks(),
            inner.require(ROLLUP),
            inner.open(SUMS),
            inner.open(VECTORS)
        )?;
        let vector_cache = Arc::clone(&inner.window_vectors);
        let stored = all_parts(resolution, inner.entry.lacks_moments);
        let import = inner.entry.provenance.imports().first().copied().unwrap_or_default();
        let imported_at = inner.entry.is_imported_rollup().then(|| import.timestamp_ms());
        Ok(Self { chunks, rollup, sums, vectors, vector_cache, resolution, imported_at, stored })
    }

    /// Reads the rollups of the `matched` series for the windows that overlap `range`. Only the
    /// samples and columns in `needs` are read.
    ///
    /// `table` is the cached row metadata of `samples.parquet`. If it is `None`, the metadata is
    /// read from the file.
    pub(super) async fn read(
        &self,
        matched: Vec<MatchedSeries>,
        table: Option<&SampleTable>,
        range: TimeRange,
        needs: RollupNeeds,
    ) -> Result<Vec<EncodedRollup>> {
        // Keep every row whose span (the day or week that contains the row) overlaps `range`, even
        // if the row's own samples do not. The first row of a span stores the aggregates for the
        // whole span.
        let mut cached = None;
        if let Some(table) = table {
            let missing = table.missing_pages(&matched)?;
            if !missing.is_empty() {
                self.prefetch(&matched, (table, &missing), needs)?.run().await?;
                table.load(&self.chunks.samples, missing).await?;
            }
            cached = table.locate(&matched, &TimeRange::ALL.into())?;
        }
        let mut rows = match cached {
            Some(rows) => rows,
            None => self.chunks.locate(&matched).await?,
        };
        rows.retain(|r| row_span(self.resolution, r.row.min_time).overlaps(&range));
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let windows = self.windows(&row_ranges(&rows), rows.len(), needs).await?;
        let new = |matched: MatchedSeries| EncodedRollup {
            labels: matched.labels,
            resolution: self.resolution,
            needs,
            // Most series have one row per block, but an empty `Vec` grows to a capacity of four.
            chunks: Vec::with_capacity(1),
            windows: Vec::with_capacity(1),
            deleted: TimeRanges::EMPTY,
            imported_at: self.imported_at,
        };
        let mut out: Vec<EncodedRollup> = matched.into_iter().map(new).collect();
        // For each series, record whether its kept float samples must be read to compute an omitted
        // min or max column.
        let mut needs_floats = vec![false; out.len()];
        for (row, windows) in rows.iter().zip(windows) {
            needs_floats[row.at] |= windows.lacks_bounds(needs);
            if windows.windows.count > 0 {
                out[row.at].windows.push(windows);
            }
        }
        let times = range.into();
        let wanted = |row: &LocatedRow| {
            let is_histogram = row.row.kind == ChunkKind::Histogram as i32;
            let needed = needs.samples
                || (needs.sum && is_histogram)
                || (needs_floats[row.at] && !is_histogram);
            needed && row.row.overlaps(&times)
        };
        let rows: Vec<LocatedRow> = rows.into_iter().filter(wanted).collect();
        for (row, chunk) in rows.iter().zip(self.chunks.read_rows(&rows).await?) {
            out[row.at].chunks.push(chunk);
        }
        out.retain(|series| !series.windows.is_empty() || !series.chunks.is_empty());
        Ok(out)
    }

    /// Plans the reads for a batch whose row metadata is in the `missing` pages of a table.
    fn prefetch(
        &self,
        matched: &[MatchedSeries],
        missing: (&SampleTable, &BTreeSet<u64>),
        needs: RollupNeeds,
    ) -> Result<Prefetch<'_>> {
        let (mut prefetch, (columns, sums)) = (Prefetch::new(matched), Self::columns(needs));
        // An omitted min or max column is computed from the kept samples.
        let with_chunks = needs.samples || needs.min || needs.max || needs.sum;
        prefetch.add_samples(&self.chunks, missing, with_chunks)?;
        prefetch.add_columns(Some(&self.rollup), &columns)?;
        prefetch.add_columns(self.sums.as_ref(), &sums)?;
        prefetch.add_vectors(self.vectors.as_ref());
        Ok(prefetch)
    }

    /// Returns the columns of `rollup.parquet` and of `sums.parquet` that `needs` requires.
    fn columns(needs: RollupNeeds) -> ([Option<&'static str>; 7], [Option<&'static str>; 4]) {
        let column_if = |needed: bool, column: &'static str| needed.then_some(column);
        let columns = [
            Some("windows"),
            column_if(needs.changes, "changes"),
            column_if(needs.min || needs.sum, "min"),
            column_if(needs.max, "max"),
            column_if(needs.sum, "sum"),
            column_if(needs.decreases, "falls"),
            column_if(needs.decreases, "lost"),
        ];
        let sums = [
            column_if(needs.products, "ages"),
            column_if(needs.squares, "squares"),
            column_if(needs.products, "products"),
            column_if(needs.sum, "histograms"),
        ];
        (columns, sums)
    }

    /// Reads the window columns for the given row ranges. `count` is the total number of rows in
    /// the ranges.
    async fn windows(
        &self,
        rows: &[Range<u64>],
        count: usize,
        needs: RollupNeeds,
    ) -> Result<Vec<EncodedWindows>> {
        let (columns, sums) = Self::columns(needs);
        let sums = async {
            match &self.sums {
                Some(source) if sums.iter().any(Option::is_some) => {
                    pages::read(source, sums, rows).await
                }
                _ => Ok(Default::default()),
            }
        };
        let rollup = pages::read(&self.rollup, columns, rows);
        let ([windows, rollup @ ..], [ages, sums @ ..]) = futures::try_join!(rollup, sums)?;
        let mut out = Vec::with_capacity(count);
        let mut shared = Vec::new();
        for i in 0..count {
            let windows = parse_vector_ref(&windows.get(i), ROLLUP, &mut shared)?;
            let ages = parse_vector_ref(&ages.get(i), SUMS, &mut shared)?;
            let (rollup, sums) = (rollup.each_ref(), sums.each_ref());
            let (rollup, sums) = (rollup.map(|c| c.get(i)), sums.map(|c| c.get(i)));
            out.push((EncodedWindows { rollup, sums, ..Default::default() }, windows, ages));
        }
        let shared = self.shared(shared).await?;
        let finish = |(row, windows, ages): (EncodedWindows, VectorRef, VectorRef)| {
            let (windows, ages) = (windows.resolve(&shared)?, ages.resolve(&shared)?);
            Ok(EncodedWindows { windows, ages, ..row })
        };
        out.into_iter().map(finish).collect()
    }

    /// Returns the integer sequences with the given IDs from `vectors.parquet`.
    async fn shared(&self, mut ids: Vec<i32>) -> Result<VectorsById> {
        ids.sort_unstable();
        ids.dedup();
        if ids.is_empty() {
            return Ok(VectorsById::default());
        }
        let missing = || BlockError::corrupt(VECTORS, "file is missing");
        let source = self.vectors.as_ref().ok_or_else(missing)?;
        VectorCache::read(&self.vector_cache, source, ids).await
    }
}

/// A row's sequence of integers, stored either in the row itself or in `vectors.parquet`.
enum VectorRef {
    Inline(IntegerSlice),
    Shared { id: i32, first: usize, count: usize },
}

/// Parses a `windows` or `ages` value, which holds either inline integers or a reference to
/// `vectors.parquet`. For a reference, also appends the vector's ID to `shared`.
fn parse_vector_ref(bytes: &Bytes, file: &str, shared: &mut Vec<i32>) -> Result<VectorRef> {
    if bytes.is_empty() {
        return Ok(VectorRef::Inline(IntegerSlice::default()));
    }
    let invalid = || BlockError::corrupt(file, "invalid vector reference");
    let mut rest = &bytes[..];
    let mut next = || take_varint(&mut rest).ok().and_then(|n| usize::try_from(n).ok());
    let (id, count) = (next().ok_or_else(invalid)?, next().ok_or_else(invalid)?);
    let Some(id) = id.checked_sub(1) else {
        let encoded = bytes.slice(bytes.len() - rest.len()..);
        return Ok(VectorRef::Inline(IntegerSlice { encoded, first: 0, count }));
    };
    let (id, first) = (i32::try_from(id).map_err(|_| invalid())?, next().ok_or_else(invalid)?);
    shared.push(id);
    Ok(VectorRef::Shared { id, first, count })
}

impl VectorRef {
    fn resolve(self, shared: &VectorsById) -> Result<IntegerSlice> {
        match self {
            Self::Inline(integers) => Ok(integers),
            Self::Shared { id, first, count } => {
                let missing = || BlockError::corrupt(VECTORS, format!("vector {id} is missing"));
                let (_, encoded) = shared.get(&id).ok_or_else(missing)?.clone();
                Ok(IntegerSlice { encoded, first, count })
            }
        }
    }
}
