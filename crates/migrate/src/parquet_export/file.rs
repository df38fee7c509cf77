//! The columns of an exported file, and a writer that encodes them in bounded memory.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use arrow_array::builder::{MapBuilder, StringBuilder};
use arrow_array::{
    ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray,
};
use arrow_schema::SchemaRef;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use varve_model::Labels;
use varve_model::rollup::Resolution;

use super::histogram::bucket_column;
use super::rows::Row;
use crate::MigrateError;
use crate::error::Result;

/// The version of the columns. An export cannot be resumed with a different version.
pub(super) const SCHEMA_VERSION: u32 = 1;
/// Size of the buffered rows at which they are encoded.
const BATCH_BYTES: usize = 2 << 20;
/// Memory use of a row group at which it is written to the file.
const ROW_GROUP_BYTES: usize = 64 << 20;

/// A writer of record batches to a Parquet file.
pub(super) struct BatchWriter(ArrowWriter<File>);

impl BatchWriter {
    /// Creates or truncates the file at `path`.
    pub(super) fn create(path: &Path, schema: SchemaRef) -> Result<Self> {
        let file = File::create(path).map_err(MigrateError::io("create", path))?;
        // Page indexes are disabled, because they stay in memory until the file is closed.
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true)
            .set_coerce_types(true);
        let options = ArrowWriterOptions::new()
            .with_properties(properties.build())
            .with_skip_arrow_metadata(true);
        Ok(Self(ArrowWriter::try_new_with_options(file, schema, options)?))
    }

    pub(super) fn write(&mut self, batch: &RecordBatch) -> Result<()> {
        self.0.write(batch)?;
        if self.0.memory_size() >= ROW_GROUP_BYTES {
            self.0.flush()?;
        }
        Ok(())
    }

    /// Completes the file without syncing it, and returns its size in bytes.
    pub(super) fn finish(mut self) -> Result<u64> {
        self.0.finish()?;
        Ok(self.0.bytes_written() as u64)
    }
}

/// A writer for the rows of one day.
pub(super) struct FileWriter {
    writer: BatchWriter,
    resolution: Resolution,
    batch: Vec<(Labels, Row)>,
    batch_bytes: usize,
    rows: u64,
}

impl FileWriter {
    /// Creates or truncates the file at `path`.
    pub(super) fn create(path: &Path, resolution: Resolution) -> Result<Self> {
        let writer = BatchWriter::create(path, columns(&[], resolution)?.schema())?;
        Ok(Self { writer, resolution, batch: Vec::new(), batch_bytes: 0, rows: 0 })
    }

    pub(super) fn push(&mut self, labels: &Labels, row: Row) -> Result<()> {
        let histogram_bytes = row.last_histogram.as_ref().map_or(0, |h| h.memory());
        self.batch_bytes += size_of::<Row>() + labels.memory() + histogram_bytes;
        self.batch.push((labels.clone(), row));
        self.rows += 1;
        if self.batch_bytes >= BATCH_BYTES {
            self.encode_batch()?;
        }
        Ok(())
    }

    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Completes the file without syncing it, and returns its size in bytes.
    pub(super) fn finish(mut self) -> Result<u64> {
        self.encode_batch()?;
        self.writer.finish()
    }

    fn encode_batch(&mut self) -> Result<()> {
        self.writer.write(&columns(&self.batch, self.resolution)?)?;
        self.batch.clear();
        self.batch_bytes = 0;
        Ok(())
    }
}

/// Converts rows to the columns that `docs/query/parquet-export.md` describes.
fn columns(batch: &[(Labels, Row)], resolution: Resolution) -> Result<RecordBatch> {
    let rows = || batch.iter().map(|(_, row)| row);
    let floats = |value: fn(&Row) -> Option<f64>| -> ArrayRef {
        Arc::new(rows().map(value).collect::<Float64Array>())
    };
    let metrics = StringArray::from_iter_values(batch.iter().map(|(l, _)| l.metric_name()));
    let timestamps = TimestampMillisecondArray::from_iter_values(rows().map(|row| row.timestamp));
    let mut columns: Vec<(&str, ArrayRef)> = vec![
        ("metric", Arc::new(metrics)),
        ("labels", label_column(batch)?),
        ("timestamp", Arc::new(timestamps.with_timezone_utc())),
    ];
    if resolution == Resolution::Raw {
        columns.push(("value", floats(|r| r.last_float)));
    } else {
        let counts = rows().map(|r| i64::from(r.float_count + r.histogram_count));
        columns.extend([
            ("value", floats(|r| r.min.map(|_| r.sum.value() / f64::from(r.float_count)))),
            ("count", Arc::new(Int64Array::from_iter_values(counts)) as ArrayRef),
            ("sum", floats(|r| (r.float_count > 0).then(|| r.sum.value()))),
            ("min", floats(|r| r.min)),
            ("max", floats(|r| r.max)),
            ("last", floats(|r| r.last_float)),
            (
                "histogram_count_total",
                floats(|r| (r.histogram_count > 0).then(|| r.observations.value())),
            ),
            (
                "histogram_sum_total",
                floats(|r| (r.histogram_count > 0).then(|| r.observed_sum.value())),
            ),
        ]);
    }
    columns.extend([
        ("histogram_count", floats(|r| Some(r.last_histogram.as_ref()?.count()))),
        ("histogram_sum", floats(|r| Some(r.last_histogram.as_ref()?.sum))),
        ("histogram_buckets", bucket_column(rows().map(|r| r.last_histogram.as_deref()))),
    ]);
    let nullable = columns.into_iter().map(|(name, column)| (name, column, true));
    Ok(RecordBatch::try_from_iter_with_nullable(nullable)?)
}

fn label_column(batch: &[(Labels, Row)]) -> Result<ArrayRef> {
    let mut maps = MapBuilder::new(None, StringBuilder::new(), StringBuilder::new());
    for (labels, _) in batch {
        for (name, value) in labels {
            maps.keys().append_value(name);
            maps.values().append_value(value);
        }
        maps.append(true)?;
    }
    Ok(Arc::new(maps.finish()))
}
