//! The rows of `series.parquet` that satisfy a selector, before any of their labels are built.

use std::cell::OnceCell;
use std::sync::{Arc, OnceLock};

use arrow_array::RecordBatch;
use varve_model::{LabelTable, Labels};

use super::pool::ReaderPool;
use super::rows::{LabelProjection, LabelRows, MatchedSeries, SampleLocations};
use crate::{IdCursor, Result};

/// A label set in a table, or `None` if the querier knows the labels.
pub(super) type CodedLabels = Option<(Arc<LabelTable>, u32)>;

/// The matching rows of one decoded batch.
pub(super) struct MatchedRows {
    pub(super) batch: RecordBatch,
    /// Indexes into `batch`, in ascending order.
    pub(super) rows: Vec<usize>,
    /// The label sets that earlier queries have built, by row. Empty unless the batch is a cached
    /// page of a rollup block.
    pub(super) built: Arc<[OnceLock<Labels>]>,
}

impl MatchedRows {
    /// Selects the rows that are marked in `keep`.
    pub(super) fn new(batch: RecordBatch, keep: &[bool]) -> Self {
        let mut rows = Vec::with_capacity(keep.len());
        rows.extend((0..keep.len()).filter(|row| keep[*row]));
        Self { batch, rows, built: Arc::default() }
    }

    /// Returns a function that builds all labels of a row. The label columns are checked at its first call.
    fn label_builder(&self) -> impl Fn(usize) -> Result<Labels> {
        let columns = OnceCell::new();
        move |row| match columns.get() {
            Some(columns) => LabelRows::build(columns, row),
            None => {
                let new = LabelRows::new(&self.batch, &LabelProjection::All)?;
                columns.get_or_init(|| new).build(row)
            }
        }
    }

    /// Keeps the rows that satisfy `keep`, which receives the row number in the file and a function
    /// that computes the series hash.
    pub(super) fn retain(
        self,
        keep: impl Fn(i64, &dyn Fn() -> Result<u64>) -> Result<bool>,
    ) -> Result<Self> {
        let (locations, build) = (SampleLocations::new(&self.batch)?, self.label_builder());
        let mut rows = Vec::with_capacity(self.rows.len());
        for &row in &self.rows {
            if keep(locations.file_row(row), &|| Ok(build(row)?.hash64()))? {
                rows.push(row);
            }
        }
        drop(build);
        Ok(Self { rows, ..self })
    }

    /// Builds the series with the labels and locations that `projection` requests.
    pub(super) fn to_series(&self, projection: &LabelProjection) -> Result<Vec<MatchedSeries>> {
        let labels = LabelRows::new(&self.batch, projection)?;
        let locations =
            projection.has_location().then(|| SampleLocations::new(&self.batch)).transpose()?;
        let series = |&row: &usize| match (&locations, labels.build(row)?) {
            (Some(locations), labels) => locations.to_series(row, labels),
            (None, labels) => Ok(MatchedSeries { labels, series: 0, row: 0, rows: 0 }),
        };
        self.rows.iter().map(series).collect()
    }

    /// Builds the series with all labels, which a cached page shares with other blocks through `pool`.
    pub(super) fn to_pooled_series(&self, pool: &ReaderPool) -> Result<Vec<MatchedSeries>> {
        let (locations, build) = (SampleLocations::new(&self.batch)?, self.label_builder());
        let labels = |row: usize| {
            let Some(slot) = self.built.get(row) else { return build(row) };
            if let Some(labels) = slot.get() {
                return Ok(labels.clone());
            }
            let built = build(row)?;
            Ok(pool.intern(&built).map_or(built, |pooled| slot.get_or_init(|| pooled).clone()))
        };
        self.rows.iter().map(|&row| locations.to_series(row, labels(row)?)).collect()
    }

    /// Returns the series with coded labels, except for the series in the sorted list `known`.
    pub(super) fn to_coded_series(&self, known: &[u64]) -> Result<Vec<MatchedSeries<CodedLabels>>> {
        let (locations, mut known) = (SampleLocations::new(&self.batch)?, IdCursor::new(known));
        let mut series = Vec::with_capacity(self.rows.len());
        let (mut new_rows, mut new_series) = (Vec::new(), Vec::new());
        for &row in &self.rows {
            if known.find(locations.file_row(row) as u64).is_none() {
                new_rows.push(row);
                new_series.push(series.len());
            }
            series.push(locations.to_series(row, None)?);
        }
        if !new_rows.is_empty() {
            let table =
                Arc::new(LabelRows::new(&self.batch, &LabelProjection::All)?.to_table(&new_rows)?);
            for (set, index) in (0..).zip(new_series) {
                series[index].labels = Some((Arc::clone(&table), set));
            }
        }
        Ok(series)
    }
}
