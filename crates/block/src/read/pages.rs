//! A lightweight reader for individual values of binary columns.
//!
//! A query for a few series reads a few values from each of many blocks. The Parquet library's
//! column reader creates its own decompressor and copies each value twice. This module uses the
//! library only to parse page headers, and extracts the length-prefixed values directly.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, Encoding};
use parquet::column::page::{Page, PageReader};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::schema::types::ColumnDescPtr;
use zstd::bulk::Decompressor;
use zstd::zstd_safe::get_frame_content_size;

use super::page_cache::PlainPage;
use super::source::{Source, from_parquet, guard};
use crate::{BlockError, Result};

/// The maximum page size that Parquet can represent.
const MAX_PAGE: u64 = i32::MAX as u64;
/// The size of the length prefix of a value in Parquet's plain encoding, in bytes.
const LENGTH_BYTES: u32 = 4;

thread_local! {
    /// The zstd decompressor of this thread. It is reused because creating one takes about ten
    /// microseconds when Varve runs in a virtual machine.
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
}

/// The values of one column in row order.
#[derive(Default)]
pub(super) struct Values {
    /// One buffer for each page that has values.
    buffers: Vec<Bytes>,
    /// The index of each value's buffer, and the value's position in that buffer.
    locations: Vec<(u32, Range<u32>)>,
}

impl Values {
    /// Returns value `i`, or empty bytes if the column was not read.
    pub(super) fn get(&self, i: usize) -> Bytes {
        let Some((buffer, at)) = self.locations.get(i) else { return Bytes::new() };
        self.buffers[*buffer as usize].slice(at.start as usize..at.end as usize)
    }

    /// Like [`Self::get`], but borrows the value.
    #[inline]
    pub(super) fn slice(&self, i: usize) -> &[u8] {
        let Some((buffer, at)) = self.locations.get(i) else { return &[] };
        &self.buffers[*buffer as usize][at.start as usize..at.end as usize]
    }

    /// Returns the total size of the values, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.locations.iter().map(|(_, at)| at.len()).sum()
    }

    /// Appends the `wanted` rows of one page. The values refer to the page itself if they make up
    /// most of it. Otherwise they are copied, so that a query holds little more than it has reserved.
    fn add(&mut self, page: &PlainPage, location: &PageLocation, wanted: &[Range<u64>]) {
        let Range { start, end } = location.rows;
        let wanted = wanted[location.wanted..].iter().take_while(|rows| rows.start < end);
        let index = |row: u64| (row.clamp(start, end) - start) as usize;
        let runs = wanted.map(|rows| &page.offsets[index(rows.start)..=index(rows.end)]);
        let bytes_of = |run: &[u32]| run[0] as usize..run[run.len() - 1] as usize;
        let bytes: usize = runs.clone().map(|run| bytes_of(run).len()).sum();
        let mut copy = (bytes < page.data.len() / 4 * 3).then(|| Vec::with_capacity(bytes));
        let buffer = self.buffers.len() as u32;
        for run in runs {
            let skipped = copy.as_ref().map_or(0, |copy: &Vec<u8>| run[0] - copy.len() as u32);
            let value = |at: &[u32]| (buffer, at[0] + LENGTH_BYTES - skipped..at[1] - skipped);
            self.locations.extend(run.windows(2).map(value));
            if let Some(copy) = &mut copy {
                copy.extend_from_slice(&page.data[bytes_of(run)]);
            }
        }
        self.buffers.push(copy.map_or_else(|| page.data.clone(), Bytes::from));
    }
}

/// Reads `rows` of the given binary columns, skipping `None` entries. The row ranges must be sorted
/// and disjoint.
pub(super) async fn read<const N: usize>(
    source: &Source,
    columns: [Option<&str>; N],
    rows: &[Range<u64>],
) -> Result<[Values; N]> {
    if rows.windows(2).any(|w| w[0].end > w[1].start) {
        return Err(BlockError::corrupt(source.name, "rows of two series overlap"));
    }
    let cache = source.page_cache.as_deref();
    let mut pages = Vec::new();
    for (column, name) in columns.iter().enumerate() {
        for location in name.map_or(Ok(Vec::new()), |name| locate_pages(source, name, rows))? {
            let cached = cache.and_then(|cache| cache.get(location.bytes.start));
            pages.push((column, location, cached));
        }
    }
    let missing = pages.iter().filter(|(.., cached)| cached.is_none());
    let ranges: Vec<Range<u64>> = missing.map(|(_, location, _)| location.bytes.clone()).collect();
    let mut fetched = source.fetch(&ranges).await?.into_iter();
    let mut values = columns.map(|_| Values::default());
    for (column, location, cached) in pages {
        let page = match cached {
            Some(page) => page,
            None => {
                let bytes = fetched.next().unwrap_or_default();
                let page = Arc::new(guard(source.name, || decode(source.name, &location, bytes))?);
                if let Some(cache) = cache {
                    cache.insert(location.bytes.start, &page);
                }
                page
            }
        };
        // A damaged offset index can list one page for different numbers of rows.
        if page.offsets.len() as u64 != location.rows.end - location.rows.start + 1 {
            let detail =
                format!("page does not have one value for each row in {:?}", location.rows);
            return Err(BlockError::corrupt(source.name, detail));
        }
        values[column].add(&page, &location, rows);
    }
    let wanted: u64 = rows.iter().map(|r| r.end - r.start).sum();
    for (values, name) in values.iter().zip(columns) {
        if name.is_some() && values.locations.len() as u64 != wanted {
            let detail = format!("found {} values for {wanted} rows", values.locations.len());
            return Err(BlockError::corrupt(source.name, detail));
        }
    }
    Ok(values)
}

/// The byte range and row range of a page.
pub(super) struct PageLocation {
    column: ColumnDescPtr,
    compression: Compression,
    pub(super) bytes: Range<u64>,
    /// The file's rows that are stored in this page.
    pub(super) rows: Range<u64>,
    /// The index of the first requested row range that overlaps this page.
    wanted: usize,
}

/// Returns the pages of `column` that contain any of `rows`.
pub(super) fn locate_pages(
    source: &Source,
    column: &str,
    rows: &[Range<u64>],
) -> Result<Vec<PageLocation>> {
    let bad = |detail: &str| BlockError::corrupt(source.name, format!("column {column}: {detail}"));
    let metadata = source.metadata.metadata();
    let at = metadata.file_metadata().schema_descr().columns().iter();
    let at = at.enumerate().find(|(_, c)| c.name() == column).map(|(at, _)| at);
    let at = at.ok_or_else(|| bad("not found"))?;
    let (mut out, mut start, mut next) = (Vec::new(), 0u64, 0usize);
    for (g, group) in metadata.row_groups().iter().enumerate() {
        let end = start + u64::try_from(group.num_rows()).unwrap_or(0);
        let index = metadata.page_index().and_then(|all| all.offset_index(g, at));
        let pages = index.ok_or_else(|| bad("missing offset index"))?.page_locations();
        let first = |i: usize| match pages.get(i) {
            Some(page) => start.saturating_add_signed(page.first_row_index).min(end),
            None => end,
        };
        for (i, page) in pages.iter().enumerate() {
            let page_rows = first(i)..first(i + 1);
            next += rows[next..].iter().take_while(|r| r.end <= page_rows.start).count();
            if page_rows.is_empty() || rows.get(next).is_none_or(|r| r.start >= page_rows.end) {
                continue;
            }
            let offset = u64::try_from(page.offset).map_err(|_| bad("negative page offset"))?;
            let size =
                u64::try_from(page.compressed_page_size).map_err(|_| bad("negative page size"))?;
            let column = group.column(at);
            out.push(PageLocation {
                column: column.column_descr_ptr(),
                compression: column.compression(),
                bytes: offset..offset.saturating_add(size),
                rows: page_rows,
                wanted: next,
            });
        }
        start = end;
    }
    match rows.last() {
        Some(last) if last.end > start => {
            Err(bad(&format!("requested rows up to {}, but the file has {start}", last.end)))
        }
        _ => Ok(out),
    }
}

/// Decompresses a page and locates its values.
fn decode(file: &str, location: &PageLocation, bytes: Bytes) -> Result<PlainPage> {
    let bad = |detail: String| {
        let column = location.column.name();
        BlockError::corrupt(file, format!("invalid page in column {column}: {detail}"))
    };
    let raw = raw_page(file, location, bytes)?;
    let Page::DataPage { buf, num_values, encoding: Encoding::PLAIN, .. } = raw else {
        return Err(bad(format!("unsupported encoding {}", raw.encoding())));
    };
    let data = match location.compression {
        // Copy the page, because `buf` refers to all bytes of a request.
        Compression::UNCOMPRESSED => buf.to_vec(),
        Compression::ZSTD(_) => decompress(&buf).map_err(|e| bad(e.to_string()))?,
        other => return Err(bad(format!("unsupported compression {other}"))),
    };
    let count = num_values as usize;
    let mut offsets = Vec::with_capacity(count.min(data.len()) + 1);
    let mut rest = &data[..];
    offsets.push(0);
    for value in 0..count {
        rest = skip_value(rest).ok_or_else(|| bad(format!("truncated at value {value}")))?;
        offsets.push((data.len() - rest.len()) as u32);
    }
    Ok(PlainPage { data: data.into(), offsets: offsets.into() })
}

/// Returns the bytes after the first value, or `None` if that value is truncated.
fn skip_value(plain: &[u8]) -> Option<&[u8]> {
    let (len, rest) = plain.split_first_chunk()?;
    rest.get(u32::from_le_bytes(*len) as usize..)
}

/// Parses a page's header without decompressing its data.
fn raw_page(file: &str, location: &PageLocation, bytes: Bytes) -> Result<Page> {
    // The Parquet library reads only whole column chunks, so describe this page as a column chunk.
    // Mark the chunk as uncompressed so that the library does not decompress it.
    let len = i64::try_from(bytes.len()).unwrap_or(i64::MAX);
    let chunk = ColumnChunkMetaData::builder(Arc::clone(&location.column))
        .set_compression(Compression::UNCOMPRESSED)
        .set_total_compressed_size(len)
        .build();
    let page = chunk
        .and_then(|chunk| SerializedPageReader::new(Arc::new(bytes), &chunk, 0, None))
        .and_then(|mut pages| pages.get_next_page())
        .map_err(|e| from_parquet(file, e))?;
    page.ok_or_else(|| BlockError::corrupt(file, "empty page"))
}

/// Decompresses a Zstandard frame whose header declares its content size.
fn decompress(frame: &[u8]) -> std::io::Result<Vec<u8>> {
    let invalid = |reason: &str| std::io::Error::other(reason.to_owned());
    let len = get_frame_content_size(frame).ok().flatten().filter(|len| *len <= MAX_PAGE);
    let len = len.ok_or_else(|| invalid("zstd frame has no valid content size"))? as usize;
    let mut out = Vec::with_capacity(len);
    let got = DECOMPRESSOR.with_borrow_mut(|decompressor| {
        let decompressor = match decompressor {
            Some(decompressor) => decompressor,
            None => decompressor.insert(Decompressor::new()?),
        };
        decompressor.decompress_to_buffer(frame, &mut out)
    })?;
    if got == len {
        Ok(out)
    } else {
        Err(invalid("zstd frame does not match its declared content size"))
    }
}
