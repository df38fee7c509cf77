//! The writer for `series.parquet`.
//!
//! The most common labels get their own columns, but they are known only after the last series has
//! been added. Until then, each series is written to a temporary file (a spool) as pairs of label
//! name and value IDs.

use std::path::Path;
use std::sync::Arc;

use arrow_array::builder::LargeBinaryDictionaryBuilder;
use arrow_array::types::Int32Type;
use arrow_array::{ArrayRef, DictionaryArray, Int32Array, Int64Array, LargeStringArray};
use parquet::file::properties::EnabledStatistics;
use varve_model::Labels;

use super::Layout;
use super::parquet::{FileWriter, delta, path, properties};
use super::spool::{BUFFER, Spool, SpoolReader};
use super::vocabulary::Vocabulary;
use crate::order::SORT_LABELS;
use crate::schema::{self, LABEL_PREFIX, REST};
use crate::{BlockError, FileMeta, Result};

/// The number of rows per written batch.
const BATCH_ROWS: usize = 8192;

/// A temporary file that buffers the series of a block until the label columns are chosen.
pub(super) struct SeriesSpool {
    spool: Spool,
    record: Vec<u8>,
}

impl SeriesSpool {
    pub(super) fn create(dir: &Path) -> Result<Self> {
        Ok(Self { spool: Spool::create(dir, "series.spool")?, record: Vec::new() })
    }

    /// Adds a series, given its label IDs and its number of rows in `samples.parquet`.
    pub(super) fn add(&mut self, labels: &[(u32, u32)], rows: u32) -> Result<()> {
        self.record.clear();
        for n in [rows, labels.len() as u32] {
            self.record.extend_from_slice(&n.to_le_bytes());
        }
        for (name, value) in labels {
            self.record.extend_from_slice(&name.to_le_bytes());
            self.record.extend_from_slice(&value.to_le_bytes());
        }
        self.spool.write(&self.record)
    }

    /// Writes `series.parquet`.
    pub(super) fn write(
        self,
        dir: &Path,
        layout: Layout,
        vocabulary: &Vocabulary,
    ) -> Result<(String, FileMeta)> {
        let columns = vocabulary.columns();
        let names: Vec<&str> = columns.iter().map(|id| vocabulary.names.get(*id)).collect();
        let mut p = delta(properties(layout)?, &["series", "row", "rows"])
            .set_column_dictionary_enabled(path(REST), true)
            .set_column_dictionary_page_size_limit(path(REST), layout.dictionary_bytes);
        for name in &names {
            let column = path(&format!("{LABEL_PREFIX}{name}"));
            let statistics = match SORT_LABELS.contains(name) {
                true => EnabledStatistics::Page,
                false => EnabledStatistics::Chunk,
            };
            p = p
                .set_column_dictionary_enabled(column.clone(), true)
                .set_column_dictionary_page_size_limit(column.clone(), layout.dictionary_bytes)
                .set_column_statistics_enabled(column, statistics);
        }
        let mut file = FileWriter::create(dir, schema::SERIES, schema::series(&names), p.build())?;
        let mut rows = Rows::new(vocabulary, &columns);
        let mut spool = self.spool.read_back(BUFFER)?;
        while !spool.is_done() {
            rows.read(&mut spool)?;
            if rows.rows.len() >= BATCH_ROWS {
                file.write(rows.finish()?)?;
            }
        }
        file.write(rows.finish()?)?;
        file.finish()
    }
}

/// A builder for one batch of rows.
struct Rows<'a> {
    vocabulary: &'a Vocabulary,
    /// The column index of each label name that has a column.
    column_of: Vec<Option<usize>>,
    /// The dictionary of each column: the empty value, followed by the label's values.
    values: Vec<Arc<LargeStringArray>>,
    keys: Vec<Vec<i32>>,
    rest: LargeBinaryDictionaryBuilder<Int32Type>,
    /// The encoded label IDs of the current series.
    pairs: Vec<u8>,
    row: Vec<i64>,
    rows: Vec<i32>,
    next_series: i64,
    next_row: i64,
}

impl<'a> Rows<'a> {
    fn new(vocabulary: &'a Vocabulary, columns: &[u32]) -> Self {
        let mut column_of = vec![None; vocabulary.values.len()];
        let mut values = Vec::new();
        for (column, name) in columns.iter().enumerate() {
            column_of[*name as usize] = Some(column);
            let texts = std::iter::once("").chain(vocabulary.values[*name as usize].iter());
            values.push(Arc::new(LargeStringArray::from_iter_values(texts)));
        }
        Self {
            vocabulary,
            column_of,
            keys: vec![Vec::new(); values.len()],
            values,
            rest: LargeBinaryDictionaryBuilder::new(),
            pairs: Vec::new(),
            row: Vec::new(),
            rows: Vec::new(),
            next_series: 0,
            next_row: 0,
        }
    }

    fn read(&mut self, spool: &mut SpoolReader) -> Result<()> {
        let rows = spool.u32()?;
        let at = self.rows.len();
        for keys in &mut self.keys {
            keys.push(0);
        }
        let mut rest: Vec<(&str, &str)> = Vec::new();
        let count = spool.u32()? as usize;
        spool.bytes(&mut self.pairs, count * size_of::<[u32; 2]>())?;
        for pair in self.pairs.as_chunks().0.as_chunks::<2>().0 {
            let [name, value] = pair.map(u32::from_le_bytes);
            match self.column_of[name as usize] {
                Some(column) => self.keys[column][at] = value as i32 + 1,
                None => {
                    let Vocabulary { names, values, .. } = self.vocabulary;
                    rest.push((names.get(name), values[name as usize].get(value)));
                }
            }
        }
        let rest = Labels::from_pairs(rest).map_err(|e| encode(&e))?;
        self.rest.append(rest.as_bytes()).map_err(|e| encode(&e))?;
        self.row.push(self.next_row);
        self.rows.push(rows as i32);
        self.next_row += i64::from(rows);
        Ok(())
    }

    fn finish(&mut self) -> Result<Vec<ArrayRef>> {
        let count = self.rows.len() as i64;
        let series = self.next_series..self.next_series + count;
        self.next_series += count;
        let mut out: Vec<ArrayRef> = vec![Arc::new(Int64Array::from_iter_values(series))];
        for (keys, values) in self.keys.iter_mut().zip(&self.values) {
            let keys = Int32Array::from(std::mem::take(keys));
            let values: ArrayRef = Arc::<LargeStringArray>::clone(values);
            let dictionary = DictionaryArray::try_new(keys, values).map_err(|e| encode(&e))?;
            out.push(Arc::new(dictionary));
        }
        out.push(Arc::new(self.rest.finish()));
        out.push(Arc::new(Int64Array::from(std::mem::take(&mut self.row))));
        out.push(Arc::new(Int32Array::from(std::mem::take(&mut self.rows))));
        Ok(out)
    }
}

fn encode(e: &dyn std::fmt::Display) -> BlockError {
    BlockError::Encode { file: schema::SERIES.to_owned(), detail: e.to_string() }
}
