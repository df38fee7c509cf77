//! The *vocabulary* of a block: its distinct label names and values, with their series counts.
//!
//! The writer holds the vocabulary in memory, so its memory usage grows with the number of distinct
//! values. The vocabulary is written as the dictionaries of `series.parquet` and the rows of
//! `labels.parquet`.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use arrow_array::{ArrayRef, Int64Array, StringArray};
use parquet::file::properties::EnabledStatistics;
use varve_model::Labels;

use super::Layout;
use super::parquet::{FileWriter, delta, path, properties};
use crate::digests::{DIGESTED_LABELS, digest};
use crate::schema::{self, LABEL_PREFIX, MAX_LABEL_COLUMNS};
use crate::{Digests, FileMeta, Result, SORT_LABELS};

/// The row count and byte size at which a batch is written.
const BATCH_ROWS: usize = 8192;
const BATCH_BYTES: usize = 8 << 20;

/// The minimum number of series that must have a label for the label to get its own column.
const MIN_SERIES_PER_COLUMN: u64 = 32;

/// One label name and its values.
pub(super) struct Name {
    pub(super) name: Arc<str>,
    /// The number of series that have this label.
    pub(super) series: u64,
    /// The values in order of first use, each with its number of series.
    pub(super) values: Vec<(Arc<str>, u64)>,
    ids: HashMap<Arc<str>, u32>,
}

/// All label names and values added so far.
#[derive(Default)]
pub(super) struct Vocabulary {
    pub(super) names: Vec<Name>,
    ids: HashMap<Arc<str>, u32>,
    /// The wrapping sum of the hashes of all label sets added so far.
    series: u64,
}

impl Vocabulary {
    /// Records the labels of one series with label hash `hash`, and appends their (name, value) IDs
    /// to `out`.
    pub(super) fn add(&mut self, labels: &Labels, hash: u64, out: &mut Vec<(u32, u32)>) {
        self.series = self.series.wrapping_add(hash);
        for (name, value) in labels {
            let n = match self.ids.get(name) {
                Some(n) => *n,
                None => {
                    let text: Arc<str> = name.into();
                    let n = self.names.len() as u32;
                    self.ids.insert(Arc::clone(&text), n);
                    let (series, values, ids) = (0, Vec::new(), HashMap::new());
                    self.names.push(Name { name: text, series, values, ids });
                    n
                }
            };
            let entry = &mut self.names[n as usize];
            entry.series += 1;
            let v = match entry.ids.get(value) {
                Some(v) => *v,
                None => {
                    let text: Arc<str> = value.into();
                    let v = entry.values.len() as u32;
                    entry.ids.insert(Arc::clone(&text), v);
                    entry.values.push((text, 0));
                    v
                }
            };
            entry.values[v as usize].1 += 1;
            out.push((n, v));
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
        let key = |i: &u32| &self.names[*i as usize];
        let mut folded = std::collections::HashSet::new();
        let mut columns: Vec<u32> = self
            .ids_by_frequency()
            .into_iter()
            .filter(|i| is_column_name(&key(i).name))
            .filter(|i| {
                key(i).series >= MIN_SERIES_PER_COLUMN || SORT_LABELS.contains(&&*key(i).name)
            })
            .filter(|i| folded.insert(key(i).name.to_lowercase()))
            .take(MAX_LABEL_COLUMNS)
            .collect();
        columns.sort_by(|a, b| key(a).name.cmp(&key(b).name));
        columns
    }

    /// Returns all name IDs, most common first.
    fn ids_by_frequency(&self) -> Vec<u32> {
        let mut order: Vec<u32> = (0..self.names.len() as u32).collect();
        order.sort_by_key(|i| {
            let name = &self.names[*i as usize];
            (Reverse(name.series), &name.name)
        });
        order
    }

    /// Computes the block's digests.
    pub(super) fn digests(&self) -> Digests {
        let labels = self.ids_by_frequency().into_iter().take(DIGESTED_LABELS);
        let values = labels.map(|i| {
            let Name { name, values, .. } = &self.names[i as usize];
            (name.to_string(), digest(values.iter().map(|(value, _)| &**value)))
        });
        Digests {
            series: self.series,
            names: digest(self.names.iter().map(|n| &*n.name)),
            values: values.collect(),
        }
    }

    /// Writes `labels.parquet`.
    pub(super) fn write(&self, dir: &Path, layout: Layout) -> Result<(String, FileMeta)> {
        let p = delta(properties(layout)?, &["series"])
            .set_column_dictionary_enabled(path("name"), true)
            .set_column_statistics_enabled(path("name"), EnabledStatistics::Page)
            .set_column_statistics_enabled(path("value"), EnabledStatistics::Page);
        let mut file = FileWriter::create(dir, schema::LABELS, schema::labels(), p.build())?;
        let mut names: Vec<&Name> = self.names.iter().collect();
        names.sort_by(|a, b| a.name.cmp(&b.name));
        let mut batch: Vec<(&str, &str, i64)> = Vec::new();
        let mut bytes = 0;
        for name in names {
            let mut values: Vec<&(Arc<str>, u64)> = name.values.iter().collect();
            values.sort();
            for (value, series) in values {
                bytes += name.name.len() + value.len();
                batch.push((&name.name, value, *series as i64));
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
