//! The writer for `metadata.parquet`, and the batches of metric metadata that it writes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow_array::{ArrayRef, StringArray};
use varve_model::{MAX_METADATA, Metadata};

use super::Layout;
use super::parquet::{FileWriter, path, properties};
use crate::{FileMeta, Result, schema};

/// The maximum row count and byte size of the arrays that are encoded at once.
const ARRAY_ROWS: usize = 8192;
const ARRAY_BYTES: usize = 8 << 20;
/// The memory per metadata entry in bytes, without its text.
const ENTRY_BYTES: usize = 700;

/// The metadata of a set of metric families, sorted by name.
#[derive(Default)]
pub struct MetadataBatch {
    families: BTreeMap<String, BTreeSet<Metadata>>,
    memory: u64,
}

impl MetadataBatch {
    /// Adds an entry, ignoring duplicates. A family keeps its [`MAX_METADATA`] smallest entries.
    pub fn insert(&mut self, metric: &str, metadata: &Metadata) {
        let entries = self.families.entry(metric.to_owned()).or_default();
        if entries.insert(metadata.clone()) {
            self.memory += entry_memory(metric, metadata);
        }
        if entries.len() > MAX_METADATA
            && let Some(largest) = entries.pop_last()
        {
            self.memory -= entry_memory(metric, &largest);
        }
    }

    /// Removes the last families until the batch fits in `max_bytes` or has only one family.
    /// Returns the smallest name that was removed.
    pub(crate) fn truncate(&mut self, max_bytes: u64) -> Option<String> {
        let mut removed = None;
        while self.memory > max_bytes && self.families.len() > 1 {
            let (metric, entries) = self.families.pop_last()?;
            self.memory -= entries.iter().map(|entry| entry_memory(&metric, entry)).sum::<u64>();
            removed = Some(metric);
        }
        removed
    }

    /// Returns the name and the distinct entries of each family, sorted by name.
    pub fn families(&self) -> impl Iterator<Item = (&str, &BTreeSet<Metadata>)> {
        self.families.iter().map(|(name, entries)| (name.as_str(), entries))
    }

    /// Estimates the memory of the batch and of one encoded copy of it, in bytes.
    pub fn memory(&self) -> u64 {
        self.memory
    }
}

fn entry_memory(metric: &str, metadata: &Metadata) -> u64 {
    (ENTRY_BYTES + 2 * text_len(metric, metadata)) as u64
}

fn text_len(metric: &str, metadata: &Metadata) -> usize {
    metric.len() + metadata.help.len() + metadata.unit.len()
}

/// A streaming writer for metric metadata. It creates no file if there is no metadata.
pub(super) struct MetadataWriter {
    dir: PathBuf,
    layout: Layout,
    file: Option<FileWriter>,
}

impl MetadataWriter {
    pub(super) fn new(dir: &Path, layout: Layout) -> Self {
        Self { dir: dir.to_owned(), layout, file: None }
    }

    /// Writes a batch, whose families must sort after the families of all earlier batches. No part
    /// of the batch stays buffered.
    pub(super) fn append(&mut self, batch: &MetadataBatch) -> Result<()> {
        if batch.families.is_empty() {
            return Ok(());
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let mut p = properties(self.layout)?;
                for column in ["type", "help", "unit"] {
                    p = p.set_column_dictionary_enabled(path(column), true);
                }
                let (name, schema) = (schema::METADATA, schema::metadata());
                self.file.insert(FileWriter::create(&self.dir, name, schema, p.build())?)
            }
        };
        let rows: Vec<(&str, &Metadata)> =
            batch.families().flat_map(|(k, all)| all.iter().map(move |v| (k, v))).collect();
        let texts = |rows: &[(&str, &Metadata)], get: fn(&Metadata) -> &str| -> ArrayRef {
            Arc::new(StringArray::from_iter_values(rows.iter().map(|(_, m)| get(m))))
        };
        let mut rest = rows.as_slice();
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |(name, m): &&(&str, &Metadata)| {
                bytes += text_len(name, m);
                bytes < ARRAY_BYTES
            };
            let count = rest.iter().take(ARRAY_ROWS).take_while(fits).count().max(1);
            let (part, after) = rest.split_at(count);
            rest = after;
            file.write(vec![
                Arc::new(StringArray::from_iter_values(part.iter().map(|(name, _)| name))),
                texts(part, |m| m.kind.as_str()),
                texts(part, |m| &m.help),
                texts(part, |m| &m.unit),
            ])?;
        }
        file.end_row_group()
    }

    pub(super) fn finish(self) -> Result<Option<(String, FileMeta)>> {
        self.file.map(FileWriter::finish).transpose()
    }
}
