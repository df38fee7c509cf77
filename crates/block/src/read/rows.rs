//! Access to the rows of `series.parquet`: the location of each series' samples, and its labels,
//! which are built on demand.

use std::ops::Range;

use arrow_array::RecordBatch;
use hashbrown::HashMap;
use varve_model::{LabelTable, Labels};

use super::column::{DictionaryColumn, ints, longs};
use crate::schema::{LABEL_PREFIX, REST, SERIES};
use crate::{BlockError, Result};

/// The columns that locate a series' rows in `samples.parquet`.
pub(super) const LOCATION_COLUMNS: [&str; 3] = ["series", "row", "rows"];
/// The number of values up to which a dictionary is assumed to be in the CPU cache.
const MAX_SMALL_DICTIONARY: usize = 1024;

/// A series that satisfied the matchers.
#[derive(Clone, Debug)]
pub(super) struct MatchedSeries<L = Labels> {
    /// The series' labels, limited to the ones that the scan's `LabelProjection` requests.
    pub(super) labels: L,
    /// The series' row number in `series.parquet`. This field, `row` and `rows` are 0 if the scan
    /// did not request the location of the samples.
    pub(super) series: i64,
    /// The series' first row in `samples.parquet`.
    pub(super) row: i64,
    /// The number of rows that the series has in `samples.parquet`.
    pub(super) rows: i32,
}

impl<L> MatchedSeries<L> {
    /// Returns the series' row range in `samples.parquet`.
    pub(super) fn sample_rows(&self) -> Range<u64> {
        self.row as u64..self.row as u64 + self.rows as u64
    }
}

/// The data that a scan returns for each matching series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LabelProjection {
    /// All labels and the location of the samples.
    All,
    /// All labels.
    Labels,
    /// Only the location of the samples.
    Location,
    /// Only the named label.
    Only(String),
}

impl LabelProjection {
    /// Returns whether the projection includes label `name`.
    pub(super) fn label(&self, name: &str) -> bool {
        match self {
            Self::All | Self::Labels => true,
            Self::Location => false,
            Self::Only(only) => only == name,
        }
    }

    /// Returns whether the projection includes the location of the samples.
    pub(super) fn has_location(&self) -> bool {
        matches!(self, Self::All | Self::Location)
    }
}

/// The sample location columns of a `series.parquet` batch.
pub(super) struct SampleLocations<'a>(&'a [i64], &'a [i64], &'a [i32]);

impl<'a> SampleLocations<'a> {
    pub(super) fn new(batch: &'a RecordBatch) -> Result<Self> {
        let long = |name| longs(SERIES, batch, name);
        Ok(Self(
            long(LOCATION_COLUMNS[0])?,
            long(LOCATION_COLUMNS[1])?,
            ints(SERIES, batch, LOCATION_COLUMNS[2])?,
        ))
    }

    /// Returns the row number in the file of the batch's row `i`.
    pub(super) fn file_row(&self, i: usize) -> i64 {
        self.0[i]
    }

    /// Returns the number of sample rows of the series in row `i`.
    pub(super) fn row_count(&self, i: usize) -> u64 {
        u64::try_from(self.2[i]).unwrap_or(0)
    }

    /// Builds the matched series for row `i`.
    pub(super) fn to_series<L>(&self, i: usize, labels: L) -> Result<MatchedSeries<L>> {
        let (series, row, rows) = (self.0[i], self.1[i], self.2[i]);
        if row < 0 || rows < 0 {
            let detail =
                format!("series {series} has an invalid location: {rows} rows starting at {row}");
            return Err(BlockError::corrupt(SERIES, detail));
        }
        Ok(MatchedSeries { labels, series, row, rows })
    }
}

/// The label columns of a `series.parquet` batch.
pub(super) struct LabelRows<'a> {
    projection: &'a LabelProjection,
    /// The projected label columns, sorted by name.
    columns: Vec<(&'a str, DictionaryColumn<'a>)>,
    rest: Option<DictionaryColumn<'a>>,
    /// Whether the column names are valid and distinct, so that rows can skip validation.
    names_are_valid: bool,
}

impl<'a> LabelRows<'a> {
    pub(super) fn new(batch: &'a RecordBatch, projection: &'a LabelProjection) -> Result<Self> {
        let schema = batch.schema_ref();
        let mut columns = Vec::new();
        let mut rest = None;
        for (field, array) in schema.fields().iter().zip(batch.columns()) {
            if let Some(name) = field.name().strip_prefix(LABEL_PREFIX) {
                if projection.label(name) {
                    columns.push((name, DictionaryColumn::new(SERIES, array)?));
                }
            } else if field.name() == REST && *projection != LabelProjection::Location {
                rest = Some(DictionaryColumn::new(SERIES, array)?);
            }
        }
        columns.sort_unstable_by_key(|(name, _)| *name);
        let distinct = columns.is_sorted_by(|a, b| a.0 < b.0);
        let fits = |name: &str| !name.is_empty() && name.len() < 1 << 24;
        let names_are_valid = distinct && columns.iter().all(|(name, _)| fits(name));
        Ok(Self { projection, columns, rest, names_are_valid })
    }

    /// Calls `add` with the value of label `name` in each of `rows`, and skips most repeated values.
    /// The projection must be only this label.
    pub(super) fn values(
        &self,
        name: &str,
        rows: &[usize],
        mut add: impl FnMut(&str),
    ) -> Result<()> {
        let dedicated = self.columns.first().map(|(_, column)| column);
        let Some(column) = dedicated.or(self.rest.as_ref()) else { return Ok(()) };
        let mut is_seen = vec![false; column.values.len()];
        let keys = rows.iter().map(|row| column.keys[*row]);
        let keys: Vec<_> =
            keys.filter(|key| !std::mem::replace(&mut is_seen[*key as usize], true)).collect();
        column.prefetch(keys.iter().copied());
        for key in keys {
            match dedicated {
                Some(_) => add(column.text(key)),
                None => add(parse_rest(column.binary(key))?.get(name)),
            }
        }
        Ok(())
    }

    /// Returns a table with one label set for each of `rows`.
    pub(super) fn to_table(&self, rows: &[usize]) -> Result<LabelTable> {
        let mut table = LabelTable::default();
        let mut pairs: HashMap<(usize, i32), Option<u32>> = HashMap::with_capacity(rows.len());
        for (_, column) in
            self.columns.iter().filter(|(_, c)| c.values.len() > MAX_SMALL_DICTIONARY)
        {
            column.prefetch(rows.iter().map(|row| column.keys[*row]));
        }
        // The key of each column in the previous row, and its pair. Adjacent rows share most labels.
        let mut previous = vec![(-1, None); self.columns.len()];
        let mut is_too_long = false;
        for &row in rows {
            let has_rest =
                self.rest.as_ref().is_some_and(|rest| !rest.binary(rest.keys[row]).is_empty());
            if has_rest || !self.names_are_valid {
                table.push_labels(&self.build(row)?);
                continue;
            }
            table.push_set(self.columns.iter().enumerate(), |table, (at, (name, column))| {
                let key = column.keys[row];
                let add = || {
                    let value = column.text(key);
                    is_too_long |= value.len() >= 1 << 24;
                    (!value.is_empty()).then(|| table.push_pair(name, value))
                };
                if previous[at].0 != key {
                    previous[at] = (key, *pairs.entry((at, key)).or_insert_with(add));
                }
                previous[at].1
            });
        }
        match is_too_long {
            true => Err(BlockError::corrupt(SERIES, "a label value is longer than 16 MiB")),
            false => Ok(table),
        }
    }

    /// Builds the projected labels of row `i`.
    pub(super) fn build(&self, i: usize) -> Result<Labels> {
        let rest = self.rest.as_ref().map_or(&[][..], |rest| rest.binary(rest.keys[i]));
        let own = self.columns.iter().map(|(name, column)| (*name, column.text(column.keys[i])));
        let own = own.filter(|(_, value)| !value.is_empty());
        let short = |(_, value): (&str, &str)| value.len() < 1 << 24;
        if self.names_are_valid && rest.is_empty() && own.clone().all(short) {
            return Ok(Labels::from_sorted(own));
        }
        let others = parse_rest(rest)?;
        let pairs = own.chain(others.iter().filter(|(name, _)| self.projection.label(name)));
        Labels::from_pairs(pairs).map_err(|e| BlockError::corrupt(SERIES, e))
    }
}

/// Decodes a value of the `rest` column, which holds the labels that have no dedicated column.
pub(super) fn parse_rest(bytes: &[u8]) -> Result<Labels> {
    if bytes.is_empty() {
        return Ok(Labels::empty());
    }
    Labels::from_bytes(bytes).map_err(|e| BlockError::corrupt(SERIES, e))
}
