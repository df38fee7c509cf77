//! A writer for one Parquet file of a block, which returns the file's [`FileMeta`].
//!
//! Checksums are computed while writing. One checksum covers the whole file. The footer also holds
//! a checksum for every [`CHECKSUM_BLOCK`] bytes of page data, so that range reads can be verified.
//! The recorded footer length includes the page indexes, so a reader needs only one read to open
//! the file.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::schema::types::ColumnPath;

use super::Layout;
use crate::schema::{CHECKSUM_BLOCK, CHECKSUMS_KEY};
use crate::{BlockError, FileMeta, Result};

/// The maximum encoded size of a row group in bytes, which bounds memory.
const ROW_GROUP_BYTES: usize = 128 << 20;
/// The maximum number of rows encoded between checks of the page limits.
const WRITE_BATCH: usize = 1024;

/// Returns the default properties for all files: zstd level 1, small pages and an offset index.
/// Statistics and dictionaries are disabled until a file enables them per column.
pub(super) fn properties(layout: Layout) -> Result<WriterPropertiesBuilder> {
    Ok(WriterProperties::builder()
        .set_created_by("varve".to_owned())
        .set_compression(zstd(1)?)
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_max_row_group_row_count(Some(layout.row_group_rows.max(1)))
        .set_max_row_group_bytes(Some(ROW_GROUP_BYTES))
        .set_write_batch_size(layout.page_rows.clamp(1, WRITE_BATCH))
        .set_data_page_row_count_limit(layout.page_rows.max(1))
        .set_data_page_size_limit(layout.page_bytes.max(1)))
}

/// Returns zstd compression at `level`.
pub(super) fn zstd(level: i32) -> Result<Compression> {
    ZstdLevel::try_new(level).map(Compression::ZSTD).map_err(|e| encode("block", &e))
}

/// Enables delta encoding for the given integer columns.
pub(super) fn delta(p: WriterPropertiesBuilder, columns: &[&str]) -> WriterPropertiesBuilder {
    columns
        .iter()
        .fold(p, |p, name| p.set_column_encoding(path(name), Encoding::DELTA_BINARY_PACKED))
}

/// Returns the path of a column, without splitting its name at dots.
pub(super) fn path(column: &str) -> ColumnPath {
    ColumnPath::new(vec![column.to_owned()])
}

/// A Parquet file being written.
pub(super) struct FileWriter {
    name: &'static str,
    path: PathBuf,
    schema: SchemaRef,
    writer: ArrowWriter<ChecksumWriter>,
}

impl FileWriter {
    pub(super) fn create(
        dir: &Path,
        name: &'static str,
        schema: SchemaRef,
        properties: WriterProperties,
    ) -> Result<Self> {
        let path = dir.join(name);
        let file = File::create_new(&path).map_err(BlockError::io("create", &path))?;
        let options =
            ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(true);
        let writer =
            ArrowWriter::try_new_with_options(ChecksumWriter::new(file), schema.clone(), options)
                .map_err(|e| encode(name, &e))?;
        Ok(Self { name, path, schema, writer })
    }

    /// Writes a batch of rows, given as one array per schema column.
    pub(super) fn write(&mut self, columns: Vec<arrow_array::ArrayRef>) -> Result<()> {
        let batch = RecordBatch::try_new(self.schema.clone(), columns).map_err(|e| {
            BlockError::Encode { file: self.name.to_owned(), detail: e.to_string() }
        })?;
        self.writer.write(&batch).map_err(|e| encode(self.name, &e))
    }

    /// Writes the buffered rows as a row group, which frees their memory.
    pub(super) fn end_row_group(&mut self) -> Result<()> {
        self.writer.flush().map_err(|e| encode(self.name, &e))
    }

    /// Writes the footer and returns the file's name and metadata.
    pub(super) fn finish(mut self) -> Result<(String, FileMeta)> {
        self.end_row_group()?;
        self.writer.sync().map_err(BlockError::io("write", &self.path))?;
        let pages = self.writer.inner().size;
        let sums = self.writer.inner_mut().take_sums();
        self.writer.append_key_value_metadata(KeyValue::new(CHECKSUMS_KEY.to_owned(), sums));
        self.writer.finish().map_err(|e| encode(self.name, &e))?;
        let out = self.writer.inner_mut();
        out.flush().map_err(BlockError::io("write", &self.path))?;
        let (size, crc32c) = (out.size, out.crc32c);
        let footer_len = size - pages;
        let footer_crc32c = crc_of_tail(&self.path, footer_len)?;
        let meta = FileMeta { size, crc32c, footer_len, footer_crc32c };
        Ok((self.name.to_owned(), meta))
    }
}

fn crc_of_tail(path: &Path, len: u64) -> Result<u32> {
    let mut file = File::open(path).map_err(BlockError::io("open", path))?;
    let back = i64::try_from(len).unwrap_or(i64::MAX);
    file.seek(SeekFrom::End(-back)).map_err(BlockError::io("seek", path))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail).map_err(BlockError::io("read", path))?;
    Ok(crc32c::crc32c(&tail))
}

fn encode(file: &str, e: &ParquetError) -> BlockError {
    BlockError::Encode { file: file.to_owned(), detail: e.to_string() }
}

/// A file writer that tracks the size and checksums of its output.
struct ChecksumWriter {
    out: BufWriter<File>,
    size: u64,
    crc32c: u32,
    /// The CRC-32C of each completed 64 KiB segment of the output, in hexadecimal.
    sums: String,
    /// The running CRC-32C and length of the current 64 KiB segment.
    block: (u32, u64),
}

impl ChecksumWriter {
    fn new(file: File) -> Self {
        let out = BufWriter::with_capacity(1 << 18, file);
        Self { out, size: 0, crc32c: 0, sums: String::new(), block: (0, 0) }
    }

    fn end_block(&mut self) {
        self.sums.push_str(&format!("{:08x}", self.block.0));
        self.block = (0, 0);
    }

    /// Returns and clears the checksums of all segments written so far, including an incomplete
    /// last segment.
    fn take_sums(&mut self) -> String {
        if self.block.1 > 0 {
            self.end_block();
        }
        std::mem::take(&mut self.sums)
    }
}

impl Write for ChecksumWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n = self.out.write(bytes)?;
        self.size += n as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &bytes[..n]);
        let mut rest = &bytes[..n];
        while !rest.is_empty() {
            let len = (CHECKSUM_BLOCK - self.block.1).min(rest.len() as u64);
            let (part, after) = rest.split_at(len as usize);
            self.block = (crc32c::crc32c_append(self.block.0, part), self.block.1 + len);
            if self.block.1 == CHECKSUM_BLOCK {
                self.end_block();
            }
            rest = after;
        }
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
