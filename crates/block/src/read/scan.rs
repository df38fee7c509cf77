//! Finds the matching series in `series.parquet`.
//!
//! Matchers are evaluated once per distinct label value (dictionary key), and label sets are built
//! only for matching rows.
//!
//! If many rows must be checked, they are filtered column by column, and each column is read only
//! for the rows that still match. If there are few rows, all columns are read at once, because an
//! extra round trip to the bucket costs more than the extra bytes.
//!
//! Matchers run in time slices, so a slow matcher neither occupies an async worker nor outlives its
//! request. The row filters of the Parquet library cannot pause, and are therefore not used.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use arrow_array::{ArrayRef, BooleanArray, RecordBatch};
use arrow_schema::SchemaRef;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{RowGroupSelection, RowSelection};
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use varve_model::{Labels, METRIC_NAME, MatchOp, Matcher};
use varve_runtime::TimeSlice;

use super::column::DictionaryColumn;
use super::matched_rows::MatchedRows;
use super::prune::select_rows;
use super::rows::{LOCATION_COLUMNS, LabelProjection, MatchedSeries, parse_rest};
use super::scan_gate::ScanGate;
use super::source::{Source, batches, from_parquet};
use crate::schema::{self, LABEL_PREFIX, MAX_LABEL_COLUMNS, REST, SERIES};
use crate::{BlockError, Result};

/// The number of rows per decoded batch.
const BATCH_ROWS: usize = 4096;
/// The maximum number of candidate rows in a row group for which all columns are read at once. With
/// more rows, the columns are read and filtered one at a time.
pub(super) const MAX_SINGLE_READ_ROWS: usize = 64 << 10;
/// The maximum number of dictionary keys that `ColumnFilter::common_result` evaluates in order to skip
/// a batch. A batch with a wider key range is checked row by row.
const MAX_PRECHECKED_KEYS: usize = 16;

/// Derives the Arrow schema of a `series.parquet` from its column names.
pub(super) fn schema_of(metadata: &ParquetMetaData) -> Result<SchemaRef> {
    let columns = metadata.file_metadata().schema_descr().columns();
    let names: Vec<&str> =
        columns.iter().filter_map(|c| c.name().strip_prefix(LABEL_PREFIX)).collect();
    if names.len() > MAX_LABEL_COLUMNS {
        let detail =
            format!("file has {} label columns, the limit is {MAX_LABEL_COLUMNS}", names.len());
        return Err(BlockError::corrupt(SERIES, detail));
    }
    Ok(schema::series(&names))
}

/// Estimates the memory that a scan of all labels needs, in bytes. A scan holds one row group, its
/// decoded dictionaries, and one batch of label sets.
pub(super) fn scan_memory(source: &Source) -> u64 {
    let of_group = |group: &RowGroupMetaData| {
        let batch_share = (BATCH_ROWS as f64 / group.num_rows().max(1) as f64).min(1.0);
        let columns = group.columns().iter().map(|column| {
            let decoded = column.uncompressed_size();
            let text = column.unencoded_byte_array_data_bytes().unwrap_or(0).max(decoded);
            // A dictionary exists as a page and as an array. Label names double a label set.
            column.compressed_size() as f64 + 2.0 * (decoded as f64 + text as f64 * batch_share)
        });
        columns.sum::<f64>() as u64
    };
    source.metadata.metadata().row_groups().iter().map(of_group).max().unwrap_or(0)
}

/// Streams the series that satisfy all matchers, in block order.
pub(super) fn scan(
    source: Source,
    gate: &ScanGate,
    matchers: Vec<Matcher>,
    projection: LabelProjection,
) -> BoxStream<'static, Result<Vec<MatchedSeries>>> {
    let metadata = Arc::clone(source.metadata.metadata());
    let plan = Arc::new(Plan::new(&metadata, matchers, projection.clone()));
    let groups = metadata.num_row_groups();
    let gate = gate.clone();
    let open = move |group| Arc::clone(&plan).open(source.clone(), gate.clone(), group);
    let matched = stream::iter(0..groups).then(open).try_flatten();
    matched.map(move |rows| rows?.to_series(&projection)).boxed()
}

/// The columns to read and the order in which matchers are evaluated.
pub(super) struct Plan {
    /// Column indices by label name.
    columns: BTreeMap<String, usize>,
    rest: usize,
    /// The matchers, grouped by the index of the column that holds their label. Matchers on labels
    /// without a dedicated column are grouped under the `rest` column.
    predicates: Vec<(usize, Vec<Matcher>)>,
    pub(super) projection: LabelProjection,
}

impl Plan {
    pub(super) fn new(
        metadata: &ParquetMetaData,
        matchers: Vec<Matcher>,
        projection: LabelProjection,
    ) -> Self {
        let mut columns = BTreeMap::new();
        let mut rest = 0;
        let described = metadata.file_metadata().schema_descr();
        for (i, column) in described.columns().iter().enumerate() {
            match column.name().strip_prefix(LABEL_PREFIX) {
                Some(name) => drop(columns.insert(name.to_owned(), i)),
                None if column.name() == REST => rest = i,
                None => {}
            }
        }
        let mut by_column: BTreeMap<usize, Vec<Matcher>> = BTreeMap::new();
        for m in matchers {
            let column = columns.get(m.name()).copied().unwrap_or(rest);
            by_column.entry(column).or_default().push(m);
        }
        let mut predicates: Vec<(usize, Vec<Matcher>)> = by_column.into_iter().collect();
        predicates.sort_by_key(|(_, matchers)| matchers.iter().map(cost).min());
        Self { columns, rest, predicates, projection }
    }

    /// Returns the matchers on dedicated label columns, which can be used to prune pages.
    pub(super) fn bounded(&self) -> Vec<(usize, &Matcher)> {
        self.predicates
            .iter()
            .filter(|(column, _)| *column != self.rest)
            .flat_map(|(column, matchers)| matchers.iter().map(|m| (*column, m)))
            .collect()
    }

    /// Returns one filter per column that has matchers.
    pub(super) fn filters(&self, metadata: &ParquetMetaData) -> Vec<ColumnFilter> {
        let described = metadata.file_metadata().schema_descr();
        let filter = |(column, matchers): &(usize, Vec<Matcher>)| {
            let name = described.column(*column).name().to_owned();
            ColumnFilter::new(name, *column == self.rest, matchers.clone())
        };
        self.predicates.iter().map(filter).collect()
    }

    /// Streams the matching series of one row group.
    pub(super) async fn open(
        self: Arc<Self>,
        mut source: Source,
        gate: ScanGate,
        group: usize,
    ) -> Result<BoxStream<'static, Result<MatchedRows>>> {
        let metadata = source.metadata.clone();
        let Some(mut selection) = select_rows(metadata.metadata(), group, &self.bounded()) else {
            return Ok(stream::empty().boxed());
        };
        let is_small = selection.row_count() <= MAX_SINGLE_READ_ROWS;
        let described = metadata.parquet_schema();
        let mut filters = self.filters(metadata.metadata());
        let mut output: Vec<usize> = match &self.projection {
            LabelProjection::All | LabelProjection::Labels => {
                self.columns.values().copied().chain([self.rest]).collect()
            }
            LabelProjection::Location => Vec::new(),
            LabelProjection::Only(name) => {
                vec![self.columns.get(name).copied().unwrap_or(self.rest)]
            }
        };
        for (i, column) in described.columns().iter().enumerate() {
            if self.projection.has_location() && LOCATION_COLUMNS.contains(&column.name()) {
                output.push(i);
            }
        }
        let mut columns = output.clone();
        columns.extend(self.predicates.iter().map(|(at, _)| *at).filter(|at| !output.contains(at)));
        let permit = gate.admit(metadata.metadata().row_group(group), &columns).await;
        let mut slice = TimeSlice::default();
        if is_small {
            output = columns;
        } else {
            // The output often includes the filtered columns.
            source = source.remembering();
            for ((column, _), mut filter) in
                self.predicates.iter().zip(std::mem::take(&mut filters))
            {
                let (mut batches, mut masks) =
                    (read(&source, group, selection.clone(), vec![*column])?, Vec::new());
                while let Some(batch) = batches.try_next().await? {
                    let mut keep = vec![true; batch.num_rows()];
                    filter.run(&batch, &mut keep, &mut slice).await?;
                    masks.push(BooleanArray::from(keep));
                }
                if masks.iter().map(BooleanArray::len).sum::<usize>() != selection.row_count() {
                    return Err(BlockError::corrupt(
                        SERIES,
                        "a column has the wrong number of rows",
                    ));
                }
                selection = selection.and_then(&RowSelection::from_filters(&masks));
                if !selection.selects_any() {
                    return Ok(stream::empty().boxed());
                }
            }
        }
        let scan = (read(&source, group, selection, output)?, filters, slice, permit);
        let matched = stream::try_unfold(scan, |mut scan| async move {
            let (batches, filters, slice, _permit) = &mut scan;
            let Some(batch) = batches.try_next().await? else { return Ok(None) };
            let mut keep = vec![true; batch.num_rows()];
            for filter in filters {
                filter.run(&batch, &mut keep, slice).await?;
            }
            Ok(Some((MatchedRows::new(batch, &keep), scan)))
        });
        Ok(matched.boxed())
    }
}

/// Streams some columns of the selected rows of a row group.
fn read(
    source: &Source,
    group: usize,
    rows: RowSelection,
    columns: Vec<usize>,
) -> Result<BoxStream<'static, Result<RecordBatch>>> {
    let stream =
        ParquetRecordBatchStreamBuilder::new_with_metadata(source.clone(), source.metadata.clone())
            .with_batch_size(BATCH_ROWS)
            .with_row_group_selections(vec![RowGroupSelection::new(group, Some(rows))])
            .with_projection(ProjectionMask::leaves(source.metadata.parquet_schema(), columns))
            .build()
            .map_err(|e| from_parquet(SERIES, e))?;
    Ok(batches(SERIES, stream))
}

/// Returns the rank of a matcher in the evaluation order, lowest first.
///
/// Cheap and selective matchers come first. Equality on the metric name is the cheapest, because
/// series are sorted by name. Equality on other labels is next.
fn cost(m: &Matcher) -> u8 {
    match (m.name() == METRIC_NAME, m.op()) {
        (true, MatchOp::Equal) => 0,
        (false, MatchOp::Equal) if !m.matches_empty() => 1,
        (true, _) => 2,
        (false, MatchOp::Regex) if !m.matches_empty() => 3,
        _ => 4,
    }
}

/// The matchers of one column, with a cached result for each dictionary key.
pub(super) struct ColumnFilter {
    column: String,
    is_rest: bool,
    matchers: Vec<Matcher>,
    /// The dictionary that `results` belongs to.
    values: Option<ArrayRef>,
    results: Vec<Option<bool>>,
}

impl ColumnFilter {
    fn new(column: String, is_rest: bool, matchers: Vec<Matcher>) -> Self {
        Self { column, is_rest, matchers, values: None, results: Vec::new() }
    }

    /// Clears `keep` for the rows that do not match.
    pub(super) async fn run(
        &mut self,
        batch: &RecordBatch,
        keep: &mut [bool],
        slice: &mut TimeSlice,
    ) -> Result<()> {
        let (at, dictionary) = self.column(batch)?;
        DictionaryColumn::new(SERIES, batch.column(at))?;
        slice.spend(keep.len());
        slice.pause_if_over().await;
        let mut first = 0;
        while let Some(row) = self.run_in_slice(&dictionary, (first, &mut *keep), slice)? {
            let key = dictionary.keys[row];
            let rest = self.rest(&dictionary, key)?;
            let result = slice.run(self.steps(&dictionary, key, rest.as_ref())).await;
            self.results[key as usize] = Some(result);
            first = row;
        }
        Ok(())
    }

    /// Checks the rows from `first` on. Returns the row at which the slice has ended, if it has.
    fn run_in_slice(
        &mut self,
        dictionary: &DictionaryColumn<'_>,
        (first, keep): (usize, &mut [bool]),
        slice: &mut TimeSlice,
    ) -> Result<Option<usize>> {
        let rows = keep[first..].iter_mut().zip(&dictionary.keys[first..]).enumerate();
        for (offset, (keep, &key)) in rows.filter(|(_, (keep, _))| **keep) {
            let Some(result) = self.key_matches(dictionary, key, slice)? else {
                return Ok(Some(first + offset));
            };
            *keep = result;
        }
        Ok(None)
    }

    /// Returns whether the rows of a checked batch match, if all have the same result. `key_ranges` holds
    /// the range of dictionary keys that the batch uses in each column.
    ///
    /// If the range for this filter's column is large, returns `None` without checking. Series are
    /// sorted by metric name, so the range for that column is usually small. Also returns `None` if the
    /// slice ends.
    pub(super) fn common_result(
        &mut self,
        batch: &RecordBatch,
        key_ranges: &[RangeInclusive<i32>],
        slice: &mut TimeSlice,
    ) -> Result<Option<bool>> {
        let (at, dictionary) = self.column(batch)?;
        let key_ranges = key_ranges[at].clone();
        if key_ranges.size_hint().0 > MAX_PRECHECKED_KEYS {
            return Ok(None);
        }
        let mut common = None;
        for key in key_ranges {
            let Some(result) = self.key_matches(&dictionary, key, slice)? else { return Ok(None) };
            if common.replace(result) == Some(!result) {
                return Ok(None);
            }
        }
        Ok(common)
    }

    /// Returns the index and data of the filter's column, and resets the cache if the dictionary
    /// changed. Does not check the keys.
    fn column<'a>(&mut self, batch: &'a RecordBatch) -> Result<(usize, DictionaryColumn<'a>)> {
        let Some((at, _)) = batch.schema_ref().column_with_name(&self.column) else {
            return Err(BlockError::corrupt(SERIES, format!("column {} is missing", self.column)));
        };
        let dictionary = DictionaryColumn::of_checked(SERIES, batch.column(at))?;
        if !self.values.as_ref().is_some_and(|v| Arc::ptr_eq(v, dictionary.values)) {
            self.values = Some(Arc::clone(dictionary.values));
            self.results = vec![None; dictionary.values.len()];
        }
        Ok((at, dictionary))
    }

    /// Returns whether rows with this dictionary key match, using the cache. Returns `None` if the
    /// slice ends first.
    #[inline(always)]
    fn key_matches(
        &mut self,
        dictionary: &DictionaryColumn<'_>,
        key: i32,
        slice: &mut TimeSlice,
    ) -> Result<Option<bool>> {
        match self.results[key as usize] {
            None => self.evaluate(dictionary, key, slice),
            result => Ok(result),
        }
    }

    fn evaluate(
        &mut self,
        dictionary: &DictionaryColumn<'_>,
        key: i32,
        slice: &mut TimeSlice,
    ) -> Result<Option<bool>> {
        let rest = self.rest(dictionary, key)?;
        let result = slice.try_run(self.steps(dictionary, key, rest.as_ref()));
        self.results[key as usize] = result;
        Ok(result)
    }

    /// Returns the labels of a key if this is the `rest` column.
    fn rest(&self, dictionary: &DictionaryColumn<'_>, key: i32) -> Result<Option<Labels>> {
        self.is_rest.then(|| parse_rest(dictionary.binary(key))).transpose()
    }

    /// Returns the steps that evaluate the matchers for a key. `rest` is the result of [`Self::rest`].
    fn steps<'a>(
        &'a self,
        dictionary: &'a DictionaryColumn<'_>,
        key: i32,
        rest: Option<&'a Labels>,
    ) -> impl FnMut() -> (usize, Option<bool>) + Send {
        let text = if rest.is_none() { dictionary.text(key) } else { "" };
        Matcher::all_in_steps(&self.matchers, move |name| rest.map_or(text, |all| all.get(name)))
    }
}
