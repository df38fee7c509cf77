//! An in-memory cache for a block that is queried repeatedly.
//!
//! The cache holds the decoded label columns, the label sets built so far, and the row metadata of
//! `samples.parquet`. Without it, a query for a few series spends most of its time decoding these
//! columns, because the Parquet library creates a decompressor for each column. Filling the cache
//! takes several bucket requests, so the first query on a block does not use it.

use std::collections::HashSet;
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arrow_array::{Array, BinaryArray, RecordBatch};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::RowGroupSelection;
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use varve_model::{Labels, Matcher, TimeRange, TimeRanges};

use super::column::{DictionaryColumn, column, ints, longs};
use super::pool::LabelPool;
use super::prune::select_rows;
use super::rows::{LabelProjection, LabelRows, MatchedSeries, SampleLocations};
use super::samples::LocatedRow;
use super::scan::{ColumnFilter, Plan, scan};
use super::source::{Source, batches, from_parquet};
use crate::schema::{LABEL_PREFIX, REST, SAMPLES, SERIES};
use crate::{BlockError, Result};

/// The number of series per cached batch. A query either skips or scans each batch as a whole.
const SERIES_ROWS: usize = 1024;
/// The number of sample rows per decoded batch.
const SAMPLE_ROWS: usize = 4096;

/// The cached series and sample tables of a block.
pub(super) struct BlockTables {
    pub(super) series: SeriesTable,
    pub(super) samples: SampleTable,
}

/// The decoded rows of `series.parquet`.
pub(super) struct SeriesTable {
    source: Source,
    /// The batches of each row group.
    groups: Vec<Vec<SeriesRows>>,
    memory: AtomicUsize,
    pool: Arc<LabelPool>,
}

/// One decoded batch of a row group.
struct SeriesRows {
    /// The index of the batch's first row within the row group.
    first: usize,
    batch: RecordBatch,
    /// The range of dictionary keys in each label column.
    key_ranges: Vec<RangeInclusive<i32>>,
    /// The label set of each row. A label set is built when its row first matches a query.
    labels: OnceLock<Box<[OnceLock<Labels>]>>,
}

/// The metadata of one row of `samples.parquet`.
#[derive(Clone, Copy)]
pub(super) struct SampleRow {
    pub(super) series: i64,
    pub(super) min_time: i64,
    pub(super) max_time: i64,
    pub(super) kind: i32,
    pub(super) count: i32,
    pub(super) ts_id: i32,
    pub(super) ts_first: i32,
    /// Whether the row has start timestamps.
    pub(super) starts: bool,
}

impl SampleRow {
    pub(super) fn overlaps(&self, times: &TimeRanges) -> bool {
        times.overlaps(TimeRange::between(self.min_time, self.max_time))
    }
}

/// The metadata of all rows of `samples.parquet`.
pub(super) struct SampleTable(Vec<SampleRow>);

/// Streams the series that satisfy all matchers, in block order. Uses the cached tables if they are
/// available, and otherwise scans the file.
pub(super) fn find(
    series: Source,
    tables: Option<&BlockTables>,
    matchers: Vec<Matcher>,
) -> BoxStream<'static, Result<Vec<MatchedSeries>>> {
    match tables {
        Some(tables) => stream::iter([tables.series.find(matchers)]).boxed(),
        None => scan(series, matchers, LabelProjection::All),
    }
}

impl BlockTables {
    /// Loads both tables.
    pub(super) async fn read(
        series: &Source,
        samples: &Source,
        pool: Arc<LabelPool>,
    ) -> Result<Self> {
        let (series, samples) =
            futures::try_join!(SeriesTable::read(series, pool), SampleTable::read(samples))?;
        Ok(Self { series, samples })
    }

    /// Returns the memory usage in bytes, excluding pooled label sets.
    pub(super) fn memory(&self) -> usize {
        self.series.memory.load(Ordering::Relaxed) + self.samples.0.len() * size_of::<SampleRow>()
    }
}

impl SeriesTable {
    async fn read(source: &Source, pool: Arc<LabelPool>) -> Result<Self> {
        let mut groups = Vec::new();
        let (mut memory, mut dictionaries) = (0, HashSet::new());
        for group in 0..source.metadata.metadata().num_row_groups() {
            let stream = ParquetRecordBatchStreamBuilder::new_with_metadata(
                source.clone(),
                source.metadata.clone(),
            )
            .with_batch_size(SERIES_ROWS)
            .with_row_groups(vec![group])
            .build()
            .map_err(|e| from_parquet(SERIES, e))?;
            let mut stream = batches(SERIES, stream);
            let (mut cached, mut first) = (Vec::new(), 0);
            while let Some(batch) = stream.try_next().await? {
                let mut key_ranges = vec![0..=0; batch.num_columns()];
                let columns = batch.schema_ref().fields().iter().zip(batch.columns());
                for ((field, array), key_ranges) in columns.zip(&mut key_ranges) {
                    if field.name().starts_with(LABEL_PREFIX) || field.name() == REST {
                        let dictionary = DictionaryColumn::new(SERIES, array)?;
                        *key_ranges = dictionary.span();
                        memory += size_of_val(dictionary.keys);
                        if dictionaries.insert(Arc::as_ptr(dictionary.values).cast::<()>().addr()) {
                            memory += dictionary.values.get_array_memory_size();
                        }
                    } else {
                        memory += array.get_array_memory_size();
                    }
                }
                let rows = batch.num_rows();
                cached.push(SeriesRows { first, batch, key_ranges, labels: OnceLock::new() });
                first += rows;
            }
            groups.push(cached);
        }
        Ok(Self { source: source.clone(), groups, memory: memory.into(), pool })
    }

    /// Returns the series that satisfy all matchers, in block order.
    pub(super) fn find(&self, matchers: Vec<Matcher>) -> Result<Vec<MatchedSeries>> {
        let metadata = self.source.metadata.metadata();
        let plan = Plan::new(metadata, matchers, LabelProjection::All);
        let mut matched = Vec::new();
        for (group, cached) in self.groups.iter().enumerate() {
            let Some(selection) = select_rows(metadata, group, &plan.bounded()) else { continue };
            let mut filters: Vec<ColumnFilter> = plan.filters(metadata);
            let mut rows: Vec<Range<usize>> = Vec::new();
            let mut at = 0;
            for selector in selection.iter() {
                if !selector.skip {
                    rows.push(at..at + selector.row_count);
                }
                at += selector.row_count;
            }
            for cached_rows in cached {
                let SeriesRows { first, batch, key_ranges, .. } = cached_rows;
                let all = *first..first + batch.num_rows();
                let begun = rows.partition_point(|r| r.end <= all.start);
                let within: Vec<_> =
                    rows[begun..].iter().take_while(|r| r.start < all.end).collect();
                if within.is_empty() || !may_match(&mut filters, batch, key_ranges)? {
                    continue;
                }
                let mut keep = vec![false; batch.num_rows()];
                for range in within {
                    let part = range.start.max(all.start)..range.end.min(all.end);
                    keep[part.start - first..part.end - first].fill(true);
                }
                for filter in &mut filters {
                    filter.run(batch, &mut keep)?;
                }
                if keep.contains(&true) {
                    self.build(cached_rows, &keep, &mut matched)?;
                }
            }
        }
        Ok(matched)
    }

    /// Appends the series for the rows marked in `keep`, building each label set only once.
    fn build(
        &self,
        cached_rows: &SeriesRows,
        keep: &[bool],
        matched: &mut Vec<MatchedSeries>,
    ) -> Result<()> {
        let locations = SampleLocations::new(&cached_rows.batch)?;
        let label_sets = cached_rows.labels.get_or_init(|| {
            self.memory.fetch_add(keep.len() * size_of::<OnceLock<Labels>>(), Ordering::Relaxed);
            keep.iter().map(|_| OnceLock::new()).collect()
        });
        let mut rows = None;
        for i in (0..keep.len()).filter(|i| keep[*i]) {
            let labels = match label_sets[i].get() {
                Some(labels) => labels.clone(),
                None => {
                    let rows = match &mut rows {
                        Some(rows) => rows,
                        None => {
                            rows.insert(LabelRows::new(&cached_rows.batch, &LabelProjection::All)?)
                        }
                    };
                    let built = self.pool.intern(rows.build(i)?);
                    label_sets[i].get_or_init(|| built).clone()
                }
            };
            matched.push(locations.to_series(i, labels)?);
        }
        Ok(())
    }
}

/// Returns whether a batch with the given key ranges may pass all filters.
fn may_match(
    filters: &mut [ColumnFilter],
    batch: &RecordBatch,
    key_ranges: &[RangeInclusive<i32>],
) -> Result<bool> {
    for filter in filters {
        if !filter.may_match(batch, key_ranges)? {
            return Ok(false);
        }
    }
    Ok(true)
}

impl SampleTable {
    async fn read(source: &Source) -> Result<Self> {
        Self::read_rows(source, None).await.map(Self)
    }

    /// Reads the metadata of the selected rows, or of all rows if `selections` is `None`.
    pub(super) async fn read_rows(
        source: &Source,
        selections: Option<Vec<RowGroupSelection>>,
    ) -> Result<Vec<SampleRow>> {
        let mask = ProjectionMask::columns(
            source.metadata.parquet_schema(),
            ["series", "kind", "count", "min_time", "max_time", "ts_id", "ts_first", "starts"],
        );
        let mut builder = ParquetRecordBatchStreamBuilder::new_with_metadata(
            source.clone(),
            source.metadata.clone(),
        )
        .with_batch_size(SAMPLE_ROWS)
        .with_projection(mask);
        if let Some(selections) = selections {
            builder = builder.with_row_group_selections(selections);
        }
        let stream = builder.build().map_err(|e| from_parquet(SAMPLES, e))?;
        let mut stream = batches(SAMPLES, stream);
        let mut rows = Vec::new();
        while let Some(batch) = stream.try_next().await? {
            let long = |name: &str| longs(SAMPLES, &batch, name);
            let int = |name: &str| ints(SAMPLES, &batch, name);
            let (series, min, max) = (long("series")?, long("min_time")?, long("max_time")?);
            let (kind, count) = (int("kind")?, int("count")?);
            let (ts_id, ts_first) = (int("ts_id")?, int("ts_first")?);
            let starts: &BinaryArray = column(SAMPLES, &batch, "starts")?;
            rows.extend((0..series.len()).map(|i| SampleRow {
                series: series[i],
                min_time: min[i],
                max_time: max[i],
                kind: kind[i],
                count: count[i],
                ts_id: ts_id[i],
                ts_first: ts_first[i],
                starts: starts.value_length(i) > 0,
            }));
        }
        rows.shrink_to_fit();
        Ok(rows)
    }

    /// Returns the rows of the given series that overlap `times`.
    pub(super) fn locate(
        &self,
        matched: &[MatchedSeries],
        times: &TimeRanges,
    ) -> Result<Vec<LocatedRow>> {
        let mut out = Vec::new();
        for (at, one) in matched.iter().enumerate() {
            for (number, row) in self.series_rows(one, times)? {
                one.check_row(number, &row)?;
                out.push(LocatedRow { at, number, row });
            }
        }
        Ok(out)
    }

    /// Returns the rows of one series that overlap `times`, with their row numbers.
    fn series_rows<'a>(
        &'a self,
        matched: &MatchedSeries,
        times: &'a TimeRanges,
    ) -> Result<impl Iterator<Item = (u64, SampleRow)> + use<'a>> {
        let bad = || {
            BlockError::corrupt(
                SAMPLES,
                format!("series {} has an invalid row range", matched.series),
            )
        };
        let start = usize::try_from(matched.row).map_err(|_| bad())?;
        let rows: Range<usize> = start..start + usize::try_from(matched.rows).map_err(|_| bad())?;
        let all = self.0.get(rows).ok_or_else(bad)?;
        let numbered = (start as u64..).zip(all.iter().copied());
        Ok(numbered.filter(move |(_, row)| row.overlaps(times)))
    }
}
