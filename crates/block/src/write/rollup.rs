//! The writer for the files that only rollup blocks have.
//!
//! `rollup.parquet` and `sums.parquet` hold the per-window aggregates for each row of
//! `samples.parquet`. `vectors.parquet` holds the integer sequences (*vectors*) that several of
//! these rows share, such as the sample count of each window.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow_array::builder::BinaryBuilder;
use arrow_array::{ArrayRef, Int32Array, Int64Array};

use super::Layout;
use super::parquet::{FileWriter, delta, properties};
use super::spool::{BUFFER, Spool, SpoolReader};
use super::times::{Times, TimesSpool};
use crate::rollup::WindowColumns;
use crate::schema::{ROLLUP, SUMS, VECTORS};
use crate::{FileMeta, Result, schema};

/// The placeholder that is written instead of a vector number if a row's integer sequence is empty.
const NO_VECTOR: u32 = u32::MAX;
/// The number of encoded columns in `rollup.parquet`.
const ROLLUP_COLUMNS: usize = 6;
/// The total number of encoded columns, including the three in `sums.parquet`.
const COLUMNS: usize = ROLLUP_COLUMNS + 3;
/// The maximum number of rows encoded between checks of the page limits.
const WRITE_BATCH: usize = 16;
/// The row count and encoded size at which a batch is written.
const BATCH_ROWS: usize = 8192;
const BATCH_BYTES: usize = 1 << 20;

/// A temporary file that buffers rollup rows until the writer knows which integer sequences are
/// shared.
pub(super) struct RollupSpool {
    dir: PathBuf,
    spool: Spool,
    vectors: TimesSpool,
    record: Vec<u8>,
    has_sums: bool,
}

impl RollupSpool {
    pub(super) fn create(dir: &Path) -> Result<Self> {
        Ok(Self {
            dir: dir.to_owned(),
            spool: Spool::create(dir, "rollup.spool")?,
            vectors: TimesSpool::create(dir, "vectors.spool")?,
            record: Vec::new(),
            has_sums: false,
        })
    }

    /// Returns the estimated memory usage in bytes.
    pub(super) fn memory(&self) -> usize {
        self.vectors.memory()
    }

    /// Adds the per-window aggregates that belong to the next row of `samples.parquet`.
    pub(super) fn add(
        &mut self,
        series: i64,
        span_end: i64,
        columns: &WindowColumns,
    ) -> Result<()> {
        let mut vector = |integers: &[i64]| match integers {
            [] => Ok(NO_VECTOR),
            integers => self.vectors.add(integers),
        };
        let (windows, ages) = (vector(&columns.windows)?, vector(&columns.ages)?);
        self.has_sums |= columns.has_sums();
        self.record.clear();
        for n in [series, span_end] {
            self.record.extend_from_slice(&n.to_le_bytes());
        }
        let encoded = || columns.rollup.iter().chain(&columns.sums);
        let lens = encoded().map(|column| column.len() as u32);
        for n in [columns.count, windows, ages].into_iter().chain(lens) {
            self.record.extend_from_slice(&n.to_le_bytes());
        }
        encoded().for_each(|column| self.record.extend_from_slice(column));
        self.spool.write(&self.record)
    }

    /// Writes `rollup.parquet`, and also `sums.parquet` and `vectors.parquet` unless they would be
    /// empty.
    pub(super) fn write(self, layout: Layout) -> Result<Vec<(String, FileMeta)>> {
        let mut vectors = self.vectors.finish()?;
        let mut written = Vec::from_iter(vectors.write(&self.dir, VECTORS, layout)?);
        let create = |name, schema| {
            let p = delta(properties(layout)?, &["series", "window"])
                .set_write_batch_size(layout.page_rows.clamp(1, WRITE_BATCH));
            FileWriter::create(&self.dir, name, schema, p.build())
        };
        let mut rollup = create(ROLLUP, schema::rollup())?;
        let mut sums = self.has_sums.then(|| create(SUMS, schema::sums())).transpose()?;
        let mut spool = self.spool.read_back(BUFFER)?;
        let mut batch = Batch::default();
        loop {
            let done = spool.is_done();
            if done || batch.count.len() >= BATCH_ROWS || batch.bytes >= BATCH_BYTES {
                let (first, second) = batch.finish();
                rollup.write(first)?;
                if let Some(sums) = &mut sums {
                    sums.write(second)?;
                }
            }
            if done {
                break;
            }
            batch.read(&mut spool, &mut vectors)?;
        }
        written.push(rollup.finish()?);
        written.extend(sums.map(FileWriter::finish).transpose()?);
        Ok(written)
    }
}

#[derive(Default)]
struct Batch {
    series: Vec<i64>,
    window: Vec<i64>,
    count: Vec<i32>,
    windows: BinaryBuilder,
    ages: BinaryBuilder,
    columns: [BinaryBuilder; COLUMNS],
    bytes: usize,
    buffer: Vec<u8>,
}

impl Batch {
    fn read(&mut self, spool: &mut SpoolReader, vectors: &mut Times) -> Result<()> {
        self.series.push(spool.i64()?);
        self.window.push(spool.i64()?);
        self.count.push(spool.u32()? as i32);
        for column in [&mut self.windows, &mut self.ages] {
            let vector = spool.u32()?;
            self.buffer.clear();
            if vector != NO_VECTOR {
                vectors.encode_ref(vector, &mut self.buffer)?;
            }
            column.append_value(&self.buffer);
            self.bytes += self.buffer.len();
        }
        let mut lens = [0; COLUMNS];
        for len in &mut lens {
            *len = spool.u32()? as usize;
        }
        for (column, len) in self.columns.iter_mut().zip(lens) {
            spool.bytes(&mut self.buffer, len)?;
            column.append_value(&self.buffer);
            self.bytes += len;
        }
        Ok(())
    }

    /// Returns the arrays for `rollup.parquet` and `sums.parquet`.
    fn finish(&mut self) -> (Vec<ArrayRef>, Vec<ArrayRef>) {
        self.bytes = 0;
        let series: ArrayRef = Arc::new(Int64Array::from(std::mem::take(&mut self.series)));
        let window: ArrayRef = Arc::new(Int64Array::from(std::mem::take(&mut self.window)));
        let count: ArrayRef = Arc::new(Int32Array::from(std::mem::take(&mut self.count)));
        let [windows, ages] =
            [&mut self.windows, &mut self.ages].map(|c| Arc::new(c.finish()) as ArrayRef);
        let mut columns = self.columns.iter_mut().map(|c| Arc::new(c.finish()) as ArrayRef);
        let mut first = vec![Arc::clone(&series), Arc::clone(&window), count, windows];
        first.extend(columns.by_ref().take(ROLLUP_COLUMNS));
        let mut second = vec![series, window, ages];
        second.extend(columns);
        (first, second)
    }
}
