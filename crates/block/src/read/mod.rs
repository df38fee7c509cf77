//! The block reader, which queries a block by reading byte ranges of its files.
//!
//! With empty caches, `BlockReader::select` needs three sequential round trips before its first
//! result. It reads the footers of all required files, then pages of `series.parquet`, and then the
//! samples together with the timestamps that several series share (`prefetch.rs`).
//!
//! Memory usage is bounded by the batch size. The caller must account for the memory of the batches
//! that it receives.

mod batching;
mod budget;
mod column;
mod days;
mod deletions;
mod density;
mod extras;
mod hash_filter;
mod matched_rows;
mod page_cache;
mod pages;
mod pool;
mod prefetch;
mod prune;
mod retained;
mod rollups;
mod row_selection;
mod rows;
mod sample_table;
mod samples;
mod scan;
mod scan_gate;
mod select;
mod sequential;
mod series_table;
mod source;
mod trim;
mod usage;
mod vectors;
mod verify;
mod vocabulary;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use futures::lock::Mutex;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::format::Data;
use varve_model::{
    Exemplar, HashRange, Labels, Matcher, Metadata, PageBuilder, TimeRange, TimeRanges,
};
use varve_runtime::TimeSlice;
use varve_runtime::memory::Lease;

use self::deletions::Deletions;
pub use self::density::Density;
pub use self::pool::ReaderPool;
use self::rows::{LabelProjection, LabelRows, SampleLocations};
use self::sample_table::SampleTable;
use self::samples::ChunkReader;
use self::scan::{scan, scan_memory, schema_of};
use self::scan_gate::ScanGate;
pub(crate) use self::sequential::{FullSeries, SequentialReader};
use self::series_table::SeriesTable;
use self::source::Source;
use self::vectors::VectorCache;
pub use self::verify::verify;
use crate::schema::{
    self, EXEMPLARS, LABELS, METADATA, ROLLUP, SAMPLES, SERIES, SUMS, TIMESTAMPS, VECTORS,
};
use crate::{BlockEntry, BlockError, BlockFiles, Digests, Estimate, Result};

/// The approximate memory usage of a reader without any open file, in bytes.
const READER_OVERHEAD: usize = 4 << 10;
/// The Parquet files that a block may have.
const FILES: [&str; 9] =
    [SERIES, LABELS, SAMPLES, TIMESTAMPS, EXEMPLARS, METADATA, ROLLUP, SUMS, VECTORS];
/// The number of `select` batches fetched concurrently.
const BATCHES_AHEAD: usize = 2;

/// The exemplars of one series.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesExemplars {
    /// The label set of the series.
    pub labels: Labels,
    /// The exemplars in time order.
    pub exemplars: Vec<Exemplar>,
}

/// A reader for one block. Clones are cheap and share the file footers, which are read once.
#[derive(Clone)]
pub struct BlockReader {
    inner: Arc<Inner>,
    deletions: Arc<Deletions>,
    gate: ScanGate,
    /// The series that selects return.
    hash_range: HashRange,
    digests: Option<Arc<Digests>>,
    /// The days whose series lookups return, unless these are all days of the block.
    days: Option<TimeRange>,
}

struct Inner {
    entry: BlockEntry,
    files: Arc<dyn BlockFiles>,
    open: [Mutex<Option<Source>>; FILES.len()],
    series_table: OnceLock<Arc<SeriesTable>>,
    sample_table: OnceLock<Arc<SampleTable>>,
    pool: Arc<ReaderPool>,
    /// The cache of the timestamp sequences in `timestamps.parquet`.
    vectors: Arc<Mutex<VectorCache>>,
    /// The cache of the integer sequences in `vectors.parquet`, which only rollup blocks have.
    window_vectors: Arc<Mutex<VectorCache>>,
    /// The memory used by the entry, the footers and the tables.
    lease: Arc<Lease>,
}

impl BlockReader {
    /// Creates a reader for the block that `entry` describes, without doing any I/O.
    pub fn new(entry: BlockEntry, files: Arc<dyn BlockFiles>) -> Self {
        Self::with_pool(Arc::default(), entry, files)
    }

    /// Creates a reader whose caches use the memory budget of `pool`.
    pub fn with_pool(pool: Arc<ReaderPool>, entry: BlockEntry, files: Arc<dyn BlockFiles>) -> Self {
        let gate = ScanGate::open(pool.budget.clone());
        let digests = entry.digests.clone().map(Arc::new);
        let inner = Arc::new(Inner::new(pool, entry, files));
        let (deletions, hash_range) = (Arc::default(), HashRange::ALL);
        Self { inner, deletions, gate, hash_range, digests, days: None }
    }

    /// Restricts the reader's selects and estimates to the series in `hash_range`.
    #[must_use]
    pub fn within(self, hash_range: HashRange) -> Self {
        Self { hash_range, ..self }
    }

    /// Replaces the digests. A cached reader may have been created from an entry without them.
    #[must_use]
    pub fn with_digests(self, digests: Option<Digests>) -> Self {
        Self { digests: digests.map(Arc::new), ..self }
    }

    /// Returns the block's catalog entry.
    pub fn entry(&self) -> &BlockEntry {
        &self.inner.entry
    }

    /// Returns the hashes of the block's series, label names and label values. Returns `None` if
    /// the block has no digests, or if deletions or hidden days may have invalidated them.
    pub fn digests(&self) -> Option<&Digests> {
        self.digests.as_deref().filter(|_| !self.has_deletions() && !self.hides_days())
    }

    /// Estimates how much data [`BlockReader::select`] would return, from the row counts of the
    /// matching series and the average row size. Assumes that the series are spread evenly over the
    /// block's hash range.
    pub async fn estimate(
        &self,
        matchers: Vec<Matcher>,
        times: impl Into<TimeRanges>,
    ) -> Result<Estimate> {
        let (inner, entry, times) = (&self.inner, &self.inner.entry, times.into());
        let mut estimate = Estimate::default();
        if !entry.matches_names(&matchers) || !times.overlaps(entry.span()) {
            return Ok(estimate);
        }
        let (table, samples) = futures::try_join!(inner.series_table(), inner.require(SAMPLES))?;
        let mut matched =
            table.find_columns(matchers, LabelProjection::Location, self.gate.clone());
        let mut rows = 0;
        while let Some(found) = matched.try_next().await? {
            let locations = SampleLocations::new(&found.batch)?;
            estimate.series += found.rows.len() as u64;
            rows += found.rows.iter().map(|row| locations.row_count(*row)).sum::<u64>();
        }
        let all = samples.metadata.metadata().file_metadata().num_rows().max(1) as f64;
        let in_range = entry.share_in(self.hash_range);
        estimate.series = (estimate.series as f64 * in_range).round() as u64;
        let share = |whole: u64| (whole as f64 * in_range * rows as f64 / all).round() as u64;
        // For a rollup, count `samples.parquet` and `rollup.parquet`. Skip `sums.parquet`, which
        // queries rarely read.
        let files = [SAMPLES, ROLLUP].iter().filter_map(|name| entry.files.get(*name));
        let bytes = files.map(|file| file.size).sum();
        let span = (entry.min_time, entry.max_time);
        for range in times.as_slice() {
            estimate.add_spread(span, share(entry.samples), 0, *range);
        }
        // A row of a week block covers a day.
        let rows_of = |range: &TimeRange| {
            if entry.is_raw_week() { trim::returned_range(*range) } else { *range }
        };
        let fetched: TimeRanges = times.as_slice().iter().map(rows_of).collect();
        for range in fetched.as_slice() {
            estimate.add_spread(span, 0, share(bytes), *range);
        }
        Ok(estimate)
    }

    /// Streams the label sets that satisfy all matchers, in block order. Returns at most `limit`
    /// label sets, where 0 means no limit.
    pub fn series(
        &self,
        matchers: Vec<Matcher>,
        limit: usize,
    ) -> BoxStream<'static, Result<Vec<Labels>>> {
        if !self.inner.entry.matches_names(&matchers) {
            return stream::empty().boxed();
        }
        let reader = self.clone();
        let open = async move {
            let series = reader.inner.require(SERIES).await?;
            let projection =
                if reader.hides_days() { LabelProjection::All } else { LabelProjection::Labels };
            let matched = scan(series, &reader.gate, matchers, projection);
            let matched =
                matched.and_then(move |matched| {
                    let reader = reader.clone();
                    async move {
                        reader.drop_deleted_series(reader.labels_in_days(matched).await?).await
                    }
                });
            let mut left = if limit == 0 { usize::MAX } else { limit };
            let labels = matched.map_ok(move |mut labels| {
                labels.truncate(left);
                left -= labels.len();
                (left, labels)
            });
            // Stop after the batch that reaches the limit.
            let mut full = false;
            let labels = labels.try_take_while(move |(left, _)| {
                let proceed = !full;
                full = *left == 0;
                std::future::ready(Ok(proceed))
            });
            Ok::<_, BlockError>(labels.map_ok(|(_, labels)| labels))
        };
        let batches = stream::once(open).try_flatten();
        until_error(batches.try_filter(|batch| std::future::ready(!batch.is_empty())).boxed())
    }

    /// Adds the label names of the series that satisfy all matchers to `page`.
    pub async fn label_names(&self, matchers: Vec<Matcher>, page: &mut PageBuilder) -> Result<()> {
        if matchers.is_empty() && !self.has_deletions() {
            return match self.inner.open(LABELS).await? {
                Some(source) => vocabulary::names(&source, page).await,
                None => {
                    vocabulary::names_of_series(
                        &self.inner.require(SERIES).await?,
                        &self.gate,
                        page,
                    )
                    .await
                }
            };
        }
        let mut series = self.series(matchers, 0);
        while let Some(batch) = series.try_next().await? {
            for (name, _) in batch.iter().flatten() {
                page.add(name);
            }
        }
        Ok(())
    }

    /// Returns whether [`Self::label_values`] needs only cached rows for these non-empty matchers.
    pub fn has_cached_values(&self, matchers: &[Matcher]) -> bool {
        let table =
            self.inner.series_table.get().filter(|_| !self.has_deletions() && !self.hides_days());
        table.is_some_and(|table| table.is_cached(matchers))
    }

    /// Adds the values of label `name` in the series that satisfy all matchers to `page`.
    pub async fn label_values(
        &self,
        name: &str,
        matchers: Vec<Matcher>,
        page: &mut PageBuilder,
    ) -> Result<()> {
        if self.has_deletions() || (self.hides_days() && !matchers.is_empty()) {
            let mut series = self.series(matchers, 0);
            while let Some(batch) = series.try_next().await? {
                for labels in &batch {
                    page.add(labels.get(name));
                }
            }
            return Ok(());
        }
        if matchers.is_empty() {
            return match self.inner.open(LABELS).await? {
                Some(source) => vocabulary::values(&source, name, page).await,
                None => {
                    let source = self.inner.require(SERIES).await?;
                    vocabulary::values_of_series(&source, &self.gate, name, page).await
                }
            };
        }
        if !self.inner.entry.matches_names(&matchers) {
            return Ok(());
        }
        let (table, projection) =
            (self.inner.series_table().await?, LabelProjection::Only(name.to_owned()));
        let mut matched = table.find_columns(matchers, projection.clone(), self.gate.clone());
        while let Some(found) = matched.try_next().await? {
            let column = LabelRows::new(&found.batch, &projection)?;
            column.values(name, &found.rows, |value| _ = page.add(value))?;
        }
        Ok(())
    }

    /// Returns the exemplars in `range` for the series that match any of the `selectors`, in block
    /// order.
    pub async fn exemplars(
        &self,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> Result<Vec<SeriesExemplars>> {
        let Some(source) = self.inner.open(EXEMPLARS).await? else {
            return Ok(Vec::new());
        };
        let mut series: HashMap<i64, Labels> = HashMap::new();
        let mut slice = TimeSlice::default();
        for matchers in selectors {
            slice.checkpoint().await;
            if !self.inner.entry.matches_names(&matchers) {
                continue;
            }
            let mut matched =
                scan(self.inner.require(SERIES).await?, &self.gate, matchers, LabelProjection::All);
            while let Some(batch) = matched.try_next().await? {
                series.extend(batch.into_iter().map(|f| (f.series, f.labels)));
            }
        }
        let mut matched: Vec<(i64, Vec<Exemplar>)> =
            extras::exemplars(&source, &series, range).await?.into_iter().collect();
        matched.sort_by_key(|(series, _)| *series);
        let mut all = Vec::with_capacity(matched.len());
        for (row, mut exemplars) in matched {
            let Some(labels) = series.remove(&row) else { continue };
            let deleted = self.deletions.times(&labels, &mut slice).await;
            exemplars.retain(|exemplar| !deleted.contains(exemplar.timestamp));
            all.extend((!exemplars.is_empty()).then_some(SeriesExemplars { labels, exemplars }));
        }
        Ok(all)
    }

    /// Estimates the memory needed to scan the labels of the block's series, in bytes. Reads only the
    /// footer of `series.parquet`.
    pub async fn scan_memory(&self) -> Result<u64> {
        Ok(scan_memory(&self.inner.require(SERIES).await?))
    }

    /// Reads every byte of the block's files and verifies its checksum. Needs no `block.json`.
    pub async fn verify(&self) -> Result<()> {
        for name in FILES {
            if let Some(source) = self.inner.open(name).await? {
                source.verify().await?;
            }
        }
        Ok(())
    }

    /// Returns all metadata, sorted by metric family name.
    pub async fn metadata(&self) -> Result<Vec<(String, Metadata)>> {
        let mut all = Vec::new();
        self.scan_metadata(|metric, metadata| all.push((metric.to_owned(), metadata))).await?;
        Ok(all)
    }

    /// Calls `add` with the family name of each metadata entry, in order of the names. The scan holds
    /// one compressed row group and a few hundred decoded entries at a time.
    pub async fn scan_metadata(&self, add: impl FnMut(&str, Metadata)) -> Result<()> {
        match self.inner.open(METADATA).await? {
            Some(source) => extras::metadata(&source, add).await,
            None => Ok(()),
        }
    }
}

impl Inner {
    fn new(pool: Arc<ReaderPool>, entry: BlockEntry, files: Arc<dyn BlockFiles>) -> Self {
        let lease = Arc::new(pool.lease());
        lease.force(
            (READER_OVERHEAD + entry.filter.as_ref().map_or(0, |filter| filter.size())) as u64,
        );
        Self {
            entry,
            files,
            open: Default::default(),
            series_table: OnceLock::new(),
            sample_table: OnceLock::new(),
            vectors: VectorCache::new(pool.lease()),
            window_vectors: VectorCache::new(pool.lease()),
            pool,
            lease,
        }
    }

    /// Returns the caches of the block's decoded series and row metadata.
    async fn tables(&self) -> Result<(Arc<SeriesTable>, Arc<SampleTable>)> {
        let (series, samples) = futures::try_join!(self.series_table(), self.require(SAMPLES))?;
        let create = || Arc::new(SampleTable::new(samples.rows(), Arc::clone(&self.lease)));
        Ok((series, Arc::clone(self.sample_table.get_or_init(create))))
    }

    async fn series_table(&self) -> Result<Arc<SeriesTable>> {
        let (source, is_rollup) = (self.require(SERIES).await?, self.entry.resolution != 0);
        let create = || Arc::new(SeriesTable::new(source, Arc::clone(&self.lease), is_rollup));
        Ok(Arc::clone(self.series_table.get_or_init(create)))
    }

    /// Returns `range`, or `None` if it contains all series of the block.
    fn narrowing(&self, range: HashRange) -> Option<HashRange> {
        let BlockEntry { min_hash, max_hash, .. } = self.entry;
        (!range.contains(min_hash) || !range.contains(max_hash)).then_some(range)
    }

    /// Opens a file and caches its footer. Returns `None` if the block does not have the file.
    async fn open(&self, name: &'static str) -> Result<Option<Source>> {
        let unsupported = |source| BlockError::Version { id: self.entry.id.to_string(), source };
        Data::Block.check_version(self.entry.version).map_err(unsupported)?;
        let Some(entry) = self.entry.files.get(name) else {
            return Ok(None);
        };
        let slot = FILES.iter().position(|n| *n == name).and_then(|i| self.open.get(i));
        let Some(slot) = slot else {
            return Ok(None);
        };
        let mut slot = slot.lock().await;
        if let Some(source) = &*slot {
            return Ok(Some(source.clone()));
        }
        let source = Source::open(Arc::clone(&self.files), name, entry, |metadata| match name {
            SERIES => schema_of(metadata),
            LABELS => Ok(schema::labels()),
            SAMPLES => Ok(schema::samples()),
            TIMESTAMPS | VECTORS => Ok(schema::timestamps()),
            ROLLUP => Ok(schema::rollup()),
            SUMS => Ok(schema::sums()),
            EXEMPLARS => Ok(schema::exemplars()),
            _ => Ok(schema::metadata()),
        });
        let mut source = source.await?;
        source.page_cache = self.pool.pages.as_ref().map(|pages| Arc::new(pages.file()));
        self.lease.force(source.metadata.metadata().memory_size() as u64);
        *slot = Some(source.clone());
        Ok(Some(source))
    }

    async fn require(&self, name: &'static str) -> Result<Source> {
        let missing = || {
            BlockError::corrupt(name, "required file is not listed in the block's catalog entry")
        };
        self.open(name).await?.ok_or_else(missing)
    }

    async fn chunks(&self) -> Result<ChunkReader> {
        let (samples, timestamps) =
            futures::try_join!(self.require(SAMPLES), self.open(TIMESTAMPS))?;
        let (vectors, has_time_masks) = (Arc::clone(&self.vectors), self.entry.resolution != 0);
        Ok(ChunkReader { samples, timestamps, vectors, has_time_masks })
    }
}

/// Ends a stream after its first error.
fn until_error<T: Send + 'static>(
    stream: BoxStream<'static, Result<T>>,
) -> BoxStream<'static, Result<T>> {
    stream::try_unfold(stream, |mut stream| async move {
        Ok(stream.try_next().await?.map(|item| (item, stream)))
    })
    .boxed()
}
