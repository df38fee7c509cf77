//! The writer for `exemplars.parquet`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow_array::builder::BinaryBuilder;
use arrow_array::{Float64Array, Int64Array};
use varve_model::Exemplar;

use super::Layout;
use super::parquet::{FileWriter, delta, path, properties};
use crate::{FileMeta, Result, schema};

/// The row count and byte size at which a batch is written.
const BATCH_ROWS: usize = 8192;
const BATCH_BYTES: usize = 8 << 20;

/// A streaming writer for exemplars. It creates no file if there are none.
pub(super) struct ExemplarWriter {
    dir: PathBuf,
    layout: Layout,
    file: Option<FileWriter>,
    series: Vec<i64>,
    time: Vec<i64>,
    value: Vec<f64>,
    labels: BinaryBuilder,
    bytes: usize,
    pub(super) count: u64,
}

impl ExemplarWriter {
    pub(super) fn new(dir: &Path, layout: Layout) -> Self {
        Self {
            dir: dir.to_owned(),
            layout,
            file: None,
            series: Vec::new(),
            time: Vec::new(),
            value: Vec::new(),
            labels: BinaryBuilder::new(),
            bytes: 0,
            count: 0,
        }
    }

    /// Adds the exemplars of one series, sorting them by time.
    pub(super) fn add(&mut self, series: i64, exemplars: &[Exemplar]) -> Result<()> {
        let mut sorted: Vec<&Exemplar> = exemplars.iter().collect();
        sorted.sort_by_key(|e| e.timestamp);
        for e in sorted {
            self.series.push(series);
            self.time.push(e.timestamp);
            self.value.push(e.value);
            self.labels.append_value(e.labels.as_bytes());
            self.bytes += e.labels.as_bytes().len();
            self.count += 1;
            if self.series.len() >= BATCH_ROWS || self.bytes >= BATCH_BYTES {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let p = delta(properties(self.layout)?, &["series", "time"])
                    .set_column_dictionary_enabled(path("labels"), true)
                    .build();
                let (name, schema) = (schema::EXEMPLARS, schema::exemplars());
                self.file.insert(FileWriter::create(&self.dir, name, schema, p)?)
            }
        };
        self.bytes = 0;
        file.write(vec![
            Arc::new(Int64Array::from(std::mem::take(&mut self.series))),
            Arc::new(Int64Array::from(std::mem::take(&mut self.time))),
            Arc::new(Float64Array::from(std::mem::take(&mut self.value))),
            Arc::new(self.labels.finish()),
        ])
    }

    pub(super) fn finish(mut self) -> Result<Option<(String, FileMeta)>> {
        if !self.series.is_empty() {
            self.flush()?;
        }
        self.file.map(FileWriter::finish).transpose()
    }
}
