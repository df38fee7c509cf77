//! A cache of the decoded rows of `series.parquet`, filled page by page as queries need it.
//!
//! Without the cache, a query for a few series spends most of its time decoding label columns,
//! because the Parquet library creates a decompressor for each column. A query caches only the pages
//! that the file's statistics cannot rule out, which it would have to decode anyway. If the memory
//! budget is exhausted, the query scans the file instead.

use std::collections::HashSet;
use std::future::poll_fn;
use std::ops::{Range, RangeInclusive};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use arrow_array::types::Int32Type;
use arrow_array::{Array, ArrayRef, DictionaryArray, Int32Array, LargeStringArray, RecordBatch};
use futures::lock::Mutex;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parquet::arrow::arrow_reader::{RowGroupSelection, RowSelection};
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use varve_model::{HashRange, Labels, Matcher};
use varve_runtime::memory::Lease;
use varve_runtime::{TimeSlice, block_in_place};

use super::budget::try_borrow;
use super::column::DictionaryColumn;
use super::hash_filter::HashPrefixes;
use super::matched_rows::MatchedRows;
use super::prune::select_rows;
use super::rows::LabelProjection;
use super::scan::{ColumnFilter, MAX_SINGLE_READ_ROWS, Plan};
use super::scan_gate::ScanGate;
use super::source::{Source, batches, from_parquet};
use crate::schema::{LABEL_PREFIX, REST, SERIES};
use crate::{BlockError, Result};

/// The number of series per cached page.
const PAGE_ROWS: usize = 1024;
/// Maximum product of the rows and columns that are decoded on an async worker. Decoding this many
/// values takes a few milliseconds.
const MAX_INLINE_VALUES: usize = 1 << 19;

/// A label column of a page in which no series has that label. Series are sorted by metric name, so
/// most label columns of a page are like this. All such columns share one array.
static ABSENT: LazyLock<ArrayRef> = LazyLock::new(|| {
    let (keys, values) = (Int32Array::from(vec![0; PAGE_ROWS]), LargeStringArray::from(vec![""]));
    Arc::new(DictionaryArray::<Int32Type>::new(keys, Arc::new(values)))
});

/// The cached rows of one block.
pub(super) struct SeriesTable {
    source: Source,
    /// The pages of each row group.
    groups: Vec<Box<[OnceLock<Page>]>>,
    prefixes: HashPrefixes,
    /// Whether a request has scanned the file because caching would not pay for a single request.
    was_scanned: AtomicBool,
    /// Held while pages are loaded, so that concurrent queries do not decode them twice.
    loading: Mutex<()>,
    lease: Arc<Lease>,
    /// Whether pages keep the label sets that queries have built. Only rollups are returned with label text.
    keeps_labels: bool,
}

/// Consecutive decoded rows of a row group.
struct Page {
    batch: RecordBatch,
    /// The range of dictionary keys in each label column.
    key_ranges: Vec<RangeInclusive<i32>>,
    /// See [`MatchedRows::built`].
    labels: Arc<[OnceLock<Labels>]>,
}

impl SeriesTable {
    pub(super) fn new(source: Source, lease: Arc<Lease>, keeps_labels: bool) -> Self {
        let pages =
            |rows: i64| (0..(rows as usize).div_ceil(PAGE_ROWS)).map(|_| OnceLock::new()).collect();
        let groups = source.metadata.metadata().row_groups().iter();
        let groups: Vec<Box<[_]>> = groups.map(|group| pages(group.num_rows())).collect();
        lease.force(groups.iter().map(|pages| size_of_val(&**pages) as u64).sum());
        let (was_scanned, loading) = Default::default();
        let prefixes = HashPrefixes::new(source.rows(), Arc::clone(&lease));
        Self { source, groups, prefixes, was_scanned, loading, lease, keeps_labels }
    }

    /// Streams the rows that satisfy all matchers and are in `hash_range`, in block order.
    pub(super) fn find(
        self: Arc<Self>,
        matchers: Vec<Matcher>,
        hash_range: Option<HashRange>,
        gate: ScanGate,
    ) -> BoxStream<'static, Result<MatchedRows>> {
        let matched = Arc::clone(&self).find_columns(matchers, LabelProjection::All, gate);
        let Some(range) = hash_range else { return matched };
        matched
            .map(move |rows| rows?.retain(|row, hash| self.prefixes.is_in(range, row, hash)))
            .boxed()
    }

    /// Streams the rows that satisfy all matchers, with at least the columns of `projection`.
    pub(super) fn find_columns(
        self: Arc<Self>,
        matchers: Vec<Matcher>,
        projection: LabelProjection,
        gate: ScanGate,
    ) -> BoxStream<'static, Result<MatchedRows>> {
        let plan = Arc::new(Plan::new(self.source.metadata.metadata(), matchers, projection));
        let groups = stream::iter(0..self.groups.len());
        let is_repeated = self.was_scanned.load(Ordering::Relaxed);
        let find = move |group| {
            Arc::clone(&self).find_in_group(Arc::clone(&plan), gate.clone(), group, is_repeated)
        };
        groups.then(find).try_flatten().boxed()
    }

    /// Returns whether all rows that may satisfy the matchers are cached.
    pub(super) fn is_cached(&self, matchers: &[Matcher]) -> bool {
        let metadata = self.source.metadata.metadata();
        let plan = Plan::new(metadata, matchers.to_vec(), LabelProjection::Location);
        self.groups.iter().enumerate().all(|(group, pages)| {
            let selection = select_rows(metadata, group, &plan.bounded());
            selection.iter().flat_map(pages_of).all(|page| pages[page].get().is_some())
        })
    }

    async fn find_in_group(
        self: Arc<Self>,
        plan: Arc<Plan>,
        gate: ScanGate,
        group: usize,
        is_repeated: bool,
    ) -> Result<BoxStream<'static, Result<MatchedRows>>> {
        let metadata = self.source.metadata.metadata();
        let Some(selection) = select_rows(metadata, group, &plan.bounded()) else {
            return Ok(stream::empty().boxed());
        };
        let pages = pages_of(&selection);
        if !self.load(group, &pages, &plan.projection, is_repeated).await? {
            return plan.open(self.source.clone(), gate, group).await;
        }
        let scan = (plan.filters(metadata), self, pages.into_iter(), TimeSlice::default());
        let matched = stream::try_unfold(scan, move |mut scan| async move {
            let (filters, table, pages, slice) = &mut scan;
            for page in pages {
                let Some(page) = table.groups[group][page].get() else {
                    let detail = "a row group has fewer rows than its footer specifies";
                    return Err(BlockError::corrupt(SERIES, detail));
                };
                let found = page.find(filters, slice).await?;
                if let Some(rows) = found {
                    return Ok(Some((rows, scan)));
                }
            }
            Ok(None)
        });
        Ok(matched.boxed())
    }

    /// Caches `pages` of a row group. Returns `false` if the query should scan the file instead.
    async fn load(
        &self,
        group: usize,
        pages: &[usize],
        projection: &LabelProjection,
        is_repeated: bool,
    ) -> Result<bool> {
        let is_missing = |page: &usize| self.groups[group][*page].get().is_none();
        if !pages.iter().any(is_missing) {
            return Ok(true);
        }
        let _loading = self.loading.lock().await;
        let missing: Vec<usize> = pages.iter().copied().filter(is_missing).collect();
        let rows = missing.len() * PAGE_ROWS;
        if rows == 0 {
            return Ok(true);
        }
        // A scan reads only the projected columns, and for many rows only the matching rows of these.
        // It is therefore cheaper for a block that is queried only once.
        let prefers_scan = rows > MAX_SINGLE_READ_ROWS || *projection != LabelProjection::All;
        if prefers_scan && !is_repeated {
            // An estimate and the select that follows it count as one request.
            self.was_scanned.fetch_or(*projection != LabelProjection::Location, Ordering::Relaxed);
            return Ok(false);
        }
        let metadata = self.source.metadata.metadata().row_group(group);
        // The file's uncompressed size bounds the size of its dictionaries.
        let dictionaries = usize::try_from(metadata.total_byte_size()).unwrap_or(usize::MAX);
        let per_row = metadata.num_columns() * size_of::<i32>() + size_of::<OnceLock<Labels>>();
        let Some(_reserved) =
            try_borrow(self.lease.pool(), dictionaries.saturating_add(rows * per_row))
        else {
            return Ok(false);
        };
        let all = usize::try_from(metadata.num_rows()).unwrap_or(0);
        let ranges = missing.iter().map(|page| page * PAGE_ROWS..all.min((page + 1) * PAGE_ROWS));
        let selection = RowSelection::from_consecutive_ranges(ranges, all);
        let stream = ParquetRecordBatchStreamBuilder::new_with_metadata(
            self.source.clone(),
            self.source.metadata.clone(),
        )
        .with_batch_size(PAGE_ROWS)
        .with_row_group_selections(vec![RowGroupSelection::new(group, Some(selection))])
        .build()
        .map_err(|e| from_parquet(SERIES, e))?;
        let (mut stream, mut dictionaries) = (batches(SERIES, stream), HashSet::new());
        let mut fill = pin!(async move {
            for number in missing {
                let Some(batch) = stream.try_next().await? else { break };
                let (page, bytes) = Page::new(&batch, self.keeps_labels, &mut dictionaries)?;
                self.lease.force(bytes as u64);
                let _ = self.groups[group][number].set(page);
            }
            Ok(true)
        });
        // Other queries wait for the lock, so a large fill hands over its worker instead of pausing.
        match rows * metadata.num_columns() > MAX_INLINE_VALUES {
            true => poll_fn(|context| block_in_place(|| fill.as_mut().poll(context))).await,
            false => fill.await,
        }
    }
}

impl Page {
    /// Returns the rows that satisfy all filters, if there are any.
    async fn find(
        &self,
        filters: &mut [ColumnFilter],
        slice: &mut TimeSlice,
    ) -> Result<Option<MatchedRows>> {
        let Self { batch, key_ranges, labels } = self;
        let mut undecided = Vec::new();
        for filter in filters {
            match filter.common_result(batch, key_ranges, slice)? {
                Some(false) => return Ok(None),
                Some(true) => {}
                None => undecided.push(filter),
            }
        }
        let mut keep = vec![true; batch.num_rows()];
        for filter in undecided {
            filter.run(batch, &mut keep, slice).await?;
        }
        let matched =
            || MatchedRows { built: Arc::clone(labels), ..MatchedRows::new(batch.clone(), &keep) };
        Ok(keep.contains(&true).then(matched))
    }

    /// Returns the page for a batch, and its size in bytes. The size excludes the dictionaries whose
    /// addresses are in `counted`, and the others are added to it.
    fn new(
        batch: &RecordBatch,
        keeps_labels: bool,
        counted: &mut HashSet<usize>,
    ) -> Result<(Self, usize)> {
        let slots = if keeps_labels { batch.num_rows() } else { 0 };
        let labels: Arc<[_]> = (0..slots).map(|_| OnceLock::new()).collect();
        let (mut columns, mut key_ranges) =
            (batch.columns().to_vec(), vec![0..=0; batch.num_columns()]);
        let mut bytes = size_of_val(&*labels) + size_of_val(&*columns) + size_of_val(&*key_ranges);
        let fields = batch.schema_ref().fields().iter().zip(batch.columns());
        for ((field, array), (column, key_range)) in
            fields.zip(columns.iter_mut().zip(&mut key_ranges))
        {
            if !field.name().starts_with(LABEL_PREFIX) && field.name() != REST {
                bytes += array.get_array_memory_size();
                continue;
            }
            let dictionary = DictionaryColumn::new(SERIES, array)?;
            let (first, last) = dictionary.span().into_inner();
            if field.name() != REST && first == last && dictionary.text(first).is_empty() {
                *column = if array.len() == PAGE_ROWS {
                    Arc::clone(&ABSENT)
                } else {
                    ABSENT.slice(0, array.len())
                };
                continue;
            }
            *key_range = first..=last;
            bytes += size_of_val(dictionary.keys);
            if counted.insert(Arc::as_ptr(dictionary.values).cast::<()>().addr()) {
                bytes += dictionary.values.get_array_memory_size();
            }
        }
        let batch = RecordBatch::try_new(batch.schema(), columns)
            .map_err(|e| BlockError::corrupt(SERIES, e))?;
        Ok((Self { batch, key_ranges, labels }, bytes))
    }
}

/// Returns the numbers of the pages that hold selected rows, in ascending order.
fn pages_of(selection: &RowSelection) -> Vec<usize> {
    let (mut pages, mut at) = (Vec::new(), 0);
    for selector in selection.iter() {
        let rows: Range<usize> = at..at + selector.row_count;
        if !selector.skip && !rows.is_empty() {
            pages.extend(rows.start / PAGE_ROWS..rows.end.div_ceil(PAGE_ROWS));
        }
        at = rows.end;
    }
    pages.dedup();
    pages
}
