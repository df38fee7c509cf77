//! The *vocabulary* of a block: its distinct label names and values, with their series counts.
//!
//! The writer holds the vocabulary in memory, so its memory usage grows with the number of distinct
//! values. The vocabulary is written as the dictionaries of `series.parquet` and the rows of
//! `labels.parquet`.

use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;

use arrow_array::{ArrayRef, Int64Array, StringArray};
use parquet::file::properties::EnabledStatistics;
use varve_model::Labels;

use super::Layout;
use super::interner::Interner;
use super::parquet::{FileWriter, delta, path, properties};
use crate::digests::{DIGESTED_LABELS, digest};
use crate::schema::{self, LABEL_PREFIX, MAX_LABEL_COLUMNS};
use crate::{Digests, FileMeta, Result, SORT_LABELS};

/// The row count and byte size at which a batch is written.
const BATCH_ROWS: usize = 8192;
const BATCH_BYTES: usize = 8 << 20;

/// The minimum number of series that must have a label for the label to get its own column.
const MIN_SERIES_PER_COLUMN: u64 = 32;

/// Peak memory per distinct label value, and per distinct label name, without their text.
const VALUE_BYTES: usize = 128;
const NAME_BYTES: usize = 400;
/// Copies of each distinct text that exist while `series.parquet` is written.
const TEXT_COPIES: usize = 5;

/// All label names and values added so far, each with its number of series.
#[derive(Default)]
pub(super) struct Vocabulary {
    pub(super) names: Interner,
    /// The values of each label, indexed by the ID of its name.
    pub(super) values: Vec<Interner>,
    /// The wrapping sum of the hashes of all label sets added so far.
    series: u64,
    /// The estimated peak memory for the names and values, in bytes.
    pub(super) memory: usize,
}

impl Vocabulary {
    /// Records the labels of one series with label hash `hash`, and appends their (name, value) IDs
    /// to `out`.
    pub(super) fn add(&mut self, labels: &Labels, hash: u64, out: &mut Vec<(u32, u32)>) {
        self.series = self.series.wrapping_add(hash);
        for (name, value) in labels.byte_pairs() {
            let name_id = self.names.add(name);
            if name_id as usize == self.values.len() {
                self.values.push(Interner::default());
                self.memory += NAME_BYTES + TEXT_COPIES * name.len();
            }
            let values = &mut self.values[name_id as usize];
            let value_id = values.add(value);
            if values.uses(value_id) == 1 {
                self.memory += VALUE_BYTES + TEXT_COPIES * value.len();
            }
            out.push((name_id, value_id));
        }
    }

    /// Returns the IDs of the label names that get their own column, sorted by name.
    ///
    /// The most common names are chosen, with these exceptions:
    ///
    /// * If names differ only in case, only the most common one qualifies, because some Parquet
    ///   readers ignore case.
    /// * Names with unusual characters are excluded.
    /// * Rare names are excluded, because a column would cost more in the footer than it saves. The
    ///   labels in `SORT_LABELS` qualify even if they are rare, because they are used for pruning.
    pub(super) fn columns(&self) -> Vec<u32> {
        let name = |id: &u32| self.names.get(*id);
        let mut folded = std::collections::HashSet::new();
        let mut columns: Vec<u32> = self
            .ids_by_frequency()
            .into_iter()
            .filter(|id| is_column_name(name(id)))
            .filter(|id| {
                self.names.uses(*id) >= MIN_SERIES_PER_COLUMN || SORT_LABELS.contains(&name(id))
            })
            .filter(|id| folded.insert(name(id).to_lowercase()))
            .take(MAX_LABEL_COLUMNS)
            .collect();
        columns.sort_by_key(name);
        columns
    }

    /// Returns all name IDs, most common first.
    fn ids_by_frequency(&self) -> Vec<u32> {
        let mut order: Vec<u32> = self.names.ids().collect();
        order.sort_by_key(|id| (Reverse(self.names.uses(*id)), self.names.get(*id)));
        order
    }

    /// Computes the block's digests.
    pub(super) fn digests(&self) -> Digests {
        let labels = self.ids_by_frequency().into_iter().take(DIGESTED_LABELS);
        let values = labels
            .map(|id| (self.names.get(id).to_owned(), digest(self.values[id as usize].iter())));
        Digests { series: self.series, names: digest(self.names.iter()), values: values.collect() }
    }

    /// Writes `labels.parquet`.
    pub(super) fn write(&self, dir: &Path, layout: Layout) -> Result<(String, FileMeta)> {
        let p = delta(properties(layout)?, &["series"])
            .set_column_dictionary_enabled(path("name"), true)
            .set_column_statistics_enabled(path("name"), EnabledStatistics::Page)
            .set_column_statistics_enabled(path("value"), EnabledStatistics::Page);
        let mut file = FileWriter::create(dir, schema::LABELS, schema::labels(), p.build())?;
        let mut batch: Vec<(&str, &str, i64)> = Vec::new();
        let mut bytes = 0;
        for name in self.names.sorted_ids() {
            let (name, values) = (self.names.get(name), &self.values[name as usize]);
            for id in values.sorted_ids() {
                let value = values.get(id);
                bytes += name.len() + value.len();
                batch.push((name, value, values.uses(id) as i64));
                if batch.len() >= BATCH_ROWS || bytes >= BATCH_BYTES {
                    write_batch(&mut file, &mut batch)?;
                    bytes = 0;
                }
            }
        }
        write_batch(&mut file, &mut batch)?;
        file.finish()
    }
}

fn write_batch(file: &mut FileWriter, batch: &mut Vec<(&str, &str, i64)>) -> Result<()> {
    let names: ArrayRef = Arc::new(StringArray::from_iter_values(batch.iter().map(|r| r.0)));
    let values: ArrayRef = Arc::new(StringArray::from_iter_values(batch.iter().map(|r| r.1)));
    let series: ArrayRef = Arc::new(Int64Array::from_iter_values(batch.iter().map(|r| r.2)));
    batch.clear();
    file.write(vec![names, values, series])
}

/// Returns whether the column name for label `name` would be accepted by all Parquet readers.
fn is_column_name(name: &str) -> bool {
    name.len() + LABEL_PREFIX.len() <= 128
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-/:".contains(&b))
}
