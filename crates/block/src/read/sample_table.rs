//! A cache of the row metadata of `samples.parquet`, filled page by page as queries need it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use arrow_array::BinaryArray;
use futures::stream::TryStreamExt;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::RowGroupSelection;
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use varve_model::{TimeRange, TimeRanges};
use varve_runtime::memory::Lease;

use super::budget::try_borrow;
use super::column::{column, ints, longs};
use super::row_selection::group_selections;
use super::rows::MatchedSeries;
use super::source::{Source, batches, from_parquet};
use crate::schema::SAMPLES;
use crate::{BlockError, Result};

/// The number of rows per cached page.
const PAGE_ROWS: u64 = 1024;
/// The columns from which a [`SampleRow`] is read.
pub(super) const METADATA_COLUMNS: [&str; 8] =
    ["series", "kind", "count", "min_time", "max_time", "ts_id", "ts_first", "starts"];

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

/// The metadata of a row of `samples.parquet`, with its row number and the series that it belongs
/// to.
#[derive(Clone, Copy)]
pub(super) struct LocatedRow {
    /// The index of the series in the caller's list.
    pub(super) at: usize,
    /// The row number in the file.
    pub(super) number: u64,
    pub(super) row: SampleRow,
}

impl LocatedRow {
    /// Checks that `row` belongs to `series`, whose index in the caller's list is `at`.
    pub(super) fn new<L>(
        (at, series): (usize, &MatchedSeries<L>),
        number: u64,
        row: SampleRow,
    ) -> Result<Self> {
        if row.series == series.series {
            return Ok(Self { at, number, row });
        }
        let detail = format!("row {number} unexpectedly belongs to series {}", row.series);
        Err(BlockError::corrupt(SAMPLES, detail))
    }
}

/// The cached row metadata of one block.
pub(super) struct SampleTable {
    /// The number of rows in the file.
    rows: u64,
    pages: Box<[OnceLock<Box<[SampleRow]>>]>,
    lease: Arc<Lease>,
}

impl SampleTable {
    pub(super) fn new(rows: u64, lease: Arc<Lease>) -> Self {
        let pages: Box<[_]> = (0..rows.div_ceil(PAGE_ROWS)).map(|_| OnceLock::new()).collect();
        lease.force(size_of_val(&*pages) as u64);
        Self { rows, pages, lease }
    }

    /// Returns the rows of the given series that overlap `times`, or `None` if some of them are not
    /// cached.
    pub(super) fn locate<L>(
        &self,
        matched: &[MatchedSeries<L>],
        times: &TimeRanges,
    ) -> Result<Option<Vec<LocatedRow>>> {
        let mut out = Vec::with_capacity(matched.len());
        for (at, one) in matched.iter().enumerate() {
            for number in self.rows_of(one)? {
                let Some(page) = self.pages[(number / PAGE_ROWS) as usize].get() else {
                    return Ok(None);
                };
                let row = page[(number % PAGE_ROWS) as usize];
                let located = LocatedRow::new((at, one), number, row)?;
                out.extend(row.overlaps(times).then_some(located));
            }
        }
        Ok(Some(out))
    }

    /// Returns the numbers of the uncached pages that hold rows of the given series.
    pub(super) fn missing_pages<L>(&self, matched: &[MatchedSeries<L>]) -> Result<BTreeSet<u64>> {
        let mut missing = BTreeSet::new();
        for one in matched {
            let rows = self.rows_of(one)?;
            let pages = rows.start / PAGE_ROWS..rows.end.div_ceil(PAGE_ROWS);
            missing.extend(pages.filter(|page| self.pages[*page as usize].get().is_none()));
        }
        Ok(missing)
    }

    /// Returns the rows of each of `pages`.
    pub(super) fn row_ranges(&self, pages: &BTreeSet<u64>) -> Vec<Range<u64>> {
        pages.iter().map(|page| page * PAGE_ROWS..self.rows.min((page + 1) * PAGE_ROWS)).collect()
    }

    /// Reads and caches `pages` from `source`, unless the budget is exhausted.
    pub(super) async fn load(&self, source: &Source, pages: BTreeSet<u64>) -> Result<()> {
        let ranges = self.row_ranges(&pages);
        let count: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        // The rows exist twice while they are copied into pages.
        let Some(_reserved) =
            try_borrow(self.lease.pool(), 2 * count as usize * size_of::<SampleRow>())
                .filter(|_| count > 0)
        else {
            return Ok(());
        };
        let read = read_rows(source, group_selections(source, &ranges)?).await?;
        if read.len() as u64 != count {
            return Err(BlockError::corrupt(
                SAMPLES,
                format!("found {} of {count} rows", read.len()),
            ));
        }
        for (page, rows) in pages.into_iter().zip(read.chunks(PAGE_ROWS as usize)) {
            if self.pages[page as usize].set(rows.into()).is_ok() {
                self.lease.force(size_of_val(rows) as u64);
            }
        }
        Ok(())
    }

    fn rows_of<L>(&self, series: &MatchedSeries<L>) -> Result<Range<u64>> {
        let rows = Some(series.sample_rows()).filter(|rows| rows.end <= self.rows);
        rows.ok_or_else(|| {
            BlockError::corrupt(
                SAMPLES,
                format!("series {} has an invalid row range", series.series),
            )
        })
    }
}

/// Reads the metadata of the selected rows.
pub(super) async fn read_rows(
    source: &Source,
    selections: Vec<RowGroupSelection>,
) -> Result<Vec<SampleRow>> {
    let mask = ProjectionMask::columns(source.metadata.parquet_schema(), METADATA_COLUMNS);
    let stream =
        ParquetRecordBatchStreamBuilder::new_with_metadata(source.clone(), source.metadata.clone())
            .with_batch_size(4 * PAGE_ROWS as usize)
            .with_projection(mask)
            .with_row_group_selections(selections)
            .build()
            .map_err(|e| from_parquet(SAMPLES, e))?;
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
    Ok(rows)
}
