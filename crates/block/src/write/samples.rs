//! The writer for `samples.parquet`, which has one row per series, window and sample kind (float or
//! histogram).
//!
//! Rows are buffered in a temporary file until the writer knows which timestamp sequences are
//! shared.

use std::path::Path;
use std::sync::Arc;

use super::Layout;
use super::parquet::{FileWriter, delta, path, properties, zstd};
use super::spool::{BUFFER, Spool, SpoolReader};
use super::times::{Times, TimesRef};
use crate::schema::INLINE;
use crate::{ChunkKind, FileMeta, Result, schema};
use arrow_array::builder::BinaryBuilder;
use arrow_array::{ArrayRef, Int32Array, Int64Array};

/// The zstd level for the encoded sample values.
///
/// Below level 5, zstd applies Huffman coding to bit-packed data. That coding saves little space,
/// and makes reading 15 s scrapes four times slower. Level 6 avoids it and also produces smaller
/// output than level 1.
const CHUNK_LEVEL: i32 = 6;
/// The page size limit of `samples.parquet` in bytes.
///
/// Even a query for one series decompresses a whole page. Compared with the default page size, such
/// a query takes a third of the time, and the data takes 0.8 % more space.
const PAGE_BYTES: usize = 32 << 10;
/// The maximum number of rows encoded between checks of the page limits.
const WRITE_BATCH: usize = 16;
/// The same number for a week block, whose rows are twelve times as large.
const WEEK_WRITE_BATCH: usize = 2;
/// The row count and encoded size at which a batch is written.
const BATCH_ROWS: usize = 8192;
const BATCH_BYTES: usize = 1 << 20;

/// A row of `samples.parquet` before the writer has decided whether its timestamps are stored
/// inline or in a shared vector.
pub(super) struct Row<'a> {
    pub(super) series: i64,
    /// The end of the aligned time range that contains the row's last sample. See `row_span`.
    pub(super) window: i64,
    pub(super) kind: ChunkKind,
    pub(super) count: u32,
    pub(super) min_time: i64,
    pub(super) max_time: i64,
    /// The number that `TimesSpool` assigned to the row's sequence of timestamps.
    pub(super) times: u32,
    /// The row's timestamps as a bitmap over a longer sequence. The bitmap is used if the longer
    /// sequence is shared and the row's own sequence is not.
    pub(super) time_mask: Option<&'a TimeMask>,
    pub(super) chunk: &'a [u8],
    pub(super) starts: &'a [u8],
}

/// A bitmap that selects some of the timestamps in a longer sequence.
pub(super) struct TimeMask {
    /// The number that `TimesSpool` assigned to the longer sequence.
    pub(super) whole: u32,
    /// The index of the first selected timestamp.
    pub(super) first: u32,
    /// The bitmap of selected timestamps. See [`crate::EncodedChunk::time_mask`].
    pub(super) bits: Vec<u8>,
}

/// A temporary file that buffers the rows of a block until the writer knows which timestamp
/// sequences are shared.
pub(super) struct SamplesSpool {
    spool: Spool,
    record: Vec<u8>,
}

impl SamplesSpool {
    pub(super) fn create(dir: &Path) -> Result<Self> {
        Ok(Self { spool: Spool::create(dir, "samples.spool")?, record: Vec::new() })
    }

    pub(super) fn add(&mut self, row: &Row<'_>) -> Result<()> {
        self.record.clear();
        for n in [row.series, row.window, row.min_time, row.max_time] {
            self.record.extend_from_slice(&n.to_le_bytes());
        }
        let (whole, first, bits) = match row.time_mask {
            Some(TimeMask { whole, first, bits }) => (*whole, *first, &bits[..]),
            None => (row.times, 0, &[][..]),
        };
        let lens = [row.chunk, row.starts, bits].map(|bytes| bytes.len() as u32);
        for n in [row.kind as u32, row.count, row.times, whole, first].into_iter().chain(lens) {
            self.record.extend_from_slice(&n.to_le_bytes());
        }
        for bytes in [row.chunk, row.starts, bits] {
            self.record.extend_from_slice(bytes);
        }
        self.spool.write(&self.record)
    }

    /// Writes `samples.parquet`.
    pub(super) fn write(
        self,
        dir: &Path,
        layout: Layout,
        times: &mut Times,
        is_week: bool,
    ) -> Result<(String, FileMeta)> {
        let write_batch = if is_week { WEEK_WRITE_BATCH } else { WRITE_BATCH };
        let integers = ["series", "window", "min_time", "max_time", "ts_id", "ts_first"];
        let p = delta(properties(layout)?, &integers)
            .set_column_compression(path("chunk"), zstd(CHUNK_LEVEL)?)
            .set_column_dictionary_enabled(path("kind"), true)
            .set_column_dictionary_enabled(path("count"), true)
            .set_data_page_size_limit(layout.page_bytes.clamp(1, PAGE_BYTES))
            .set_write_batch_size(layout.page_rows.clamp(1, write_batch));
        let mut file = FileWriter::create(dir, schema::SAMPLES, schema::samples(), p.build())?;
        let mut spool = self.spool.read_back(BUFFER)?;
        let mut batch = Batch::default();
        while !spool.is_done() {
            batch.read(&mut spool, times)?;
            if batch.count.len() >= BATCH_ROWS || batch.bytes >= BATCH_BYTES {
                file.write(batch.finish())?;
            }
        }
        file.write(batch.finish())?;
        file.finish()
    }
}

#[derive(Default)]
struct Batch {
    /// The `series`, `window`, `min_time` and `max_time` columns.
    longs: [Vec<i64>; 4],
    kind: Vec<i32>,
    count: Vec<i32>,
    ts_id: Vec<i32>,
    ts_first: Vec<i32>,
    times: BinaryBuilder,
    chunk: BinaryBuilder,
    starts: BinaryBuilder,
    bytes: usize,
    buffer: Vec<u8>,
    time_mask: Vec<u8>,
}

impl Batch {
    fn read(&mut self, spool: &mut SpoolReader, times: &mut Times) -> Result<()> {
        for column in &mut self.longs {
            column.push(spool.i64()?);
        }
        let (kind, count, vector) = (spool.u32()?, spool.u32()?, spool.u32()?);
        let (whole, first) = (spool.u32()?, spool.u32()?);
        let (chunk, starts) = (spool.u32()? as usize, spool.u32()? as usize);
        let bits = spool.u32()? as usize;
        self.kind.push(kind as i32);
        self.count.push(count as i32);
        spool.bytes(&mut self.buffer, chunk)?;
        self.chunk.append_value(&self.buffer);
        spool.bytes(&mut self.buffer, starts)?;
        self.starts.append_value(&self.buffer);
        spool.bytes(&mut self.time_mask, bits)?;
        let mut times_ref = times.resolve(vector, &mut self.buffer)?;
        if times_ref.id == INLINE
            && bits > 0
            && let Some(time_mask) = times.shared(whole)
        {
            times_ref = TimesRef { id: time_mask.id, first: time_mask.first + first as i32 };
            std::mem::swap(&mut self.buffer, &mut self.time_mask);
        }
        self.ts_id.push(times_ref.id);
        self.ts_first.push(times_ref.first);
        self.times.append_value(&self.buffer);
        self.bytes += chunk + starts + self.buffer.len();
        Ok(())
    }

    fn finish(&mut self) -> Vec<ArrayRef> {
        self.bytes = 0;
        let [series, window, min, max] = std::mem::take(&mut self.longs).map(Int64Array::from);
        let ints = [&mut self.kind, &mut self.count, &mut self.ts_id, &mut self.ts_first];
        let [kind, count, ts_id, ts_first] =
            ints.map(|column| Int32Array::from(std::mem::take(column)));
        vec![
            Arc::new(series),
            Arc::new(window),
            Arc::new(kind),
            Arc::new(count),
            Arc::new(min),
            Arc::new(max),
            Arc::new(ts_id),
            Arc::new(ts_first),
            Arc::new(self.times.finish()),
            Arc::new(self.chunk.finish()),
            Arc::new(self.starts.finish()),
        ]
    }
}
