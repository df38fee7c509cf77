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

use super::source::{Source, from_parquet, guard};
use crate::{BlockError, Result};

/// The maximum page size that Parquet can represent.
const MAX_PAGE: u64 = i32::MAX as u64;

thread_local! {
    /// The zstd decompressor of this thread. It is reused because creating one takes about ten
    /// microseconds when Varve runs in a virtual machine.
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
}

/// The values of one column in row order, stored in a single buffer.
#[derive(Default)]
pub(super) struct Values {
    data: Bytes,
    /// The end offset of each value.
    ends: Vec<usize>,
}

impl Values {
    /// Returns value `i`, or empty bytes if the column was not read.
    pub(super) fn get(&self, i: usize) -> Bytes {
        let Some(end) = self.ends.get(i) else { return Bytes::new() };
        let start = i.checked_sub(1).map_or(0, |before| self.ends[before]);
        self.data.slice(start..*end)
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
    let mut pages: [Vec<PageLocation>; N] = std::array::from_fn(|_| Vec::new());
    for (pages, name) in pages.iter_mut().zip(columns) {
        *pages = name.map_or(Ok(Vec::new()), |name| locate_pages(source, name, rows))?;
    }
    let ranges: Vec<Range<u64>> = pages.iter().flatten().map(|page| page.bytes.clone()).collect();
    let mut fetched = source.fetch(&ranges).await?.into_iter();
    let mut values = columns.map(|_| Values::default());
    for ((values, pages), name) in values.iter_mut().zip(pages).zip(columns) {
        let mut collector = ValueCollector::default();
        for (page, bytes) in pages.into_iter().zip(fetched.by_ref()) {
            guard(source.name, || collector.add(source.name, &page, bytes, rows))?;
        }
        let wanted: u64 = rows.iter().map(|r| r.end - r.start).sum();
        if name.is_some() && collector.ends.len() as u64 != wanted {
            let detail = format!("found {} values for {wanted} rows", collector.ends.len());
            return Err(BlockError::corrupt(source.name, detail));
        }
        *values = Values { data: collector.data.into(), ends: collector.ends };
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

/// The values collected so far, plus a reusable buffer for decompressed pages.
#[derive(Default)]
struct ValueCollector {
    data: Vec<u8>,
    ends: Vec<usize>,
    page: Vec<u8>,
}

impl ValueCollector {
    /// Appends the requested values from one page.
    fn add(
        &mut self,
        file: &str,
        location: &PageLocation,
        bytes: Bytes,
        wanted: &[Range<u64>],
    ) -> Result<()> {
        let bad = |detail: String| {
            BlockError::corrupt(
                file,
                format!("invalid page in column {}: {detail}", location.column.name()),
            )
        };
        let raw = raw_page(file, location, bytes)?;
        let Page::DataPage { buf, num_values, encoding: Encoding::PLAIN, .. } = raw else {
            return Err(bad(format!("unsupported encoding {}", raw.encoding())));
        };
        if u64::from(num_values) != location.rows.end - location.rows.start {
            return Err(bad(format!("page has {num_values} values for rows {:?}", location.rows)));
        }
        let page = match location.compression {
            Compression::UNCOMPRESSED => &buf[..],
            Compression::ZSTD(_) => {
                decompress(&buf, &mut self.page).map_err(|e| bad(e.to_string()))?;
                &self.page
            }
            other => return Err(bad(format!("unsupported compression {other}"))),
        };
        let mut values = PlainValues { rest: page };
        let mut row = location.rows.start;
        for range in wanted[location.wanted..].iter().take_while(|r| r.start < location.rows.end) {
            while row < range.end.min(location.rows.end) {
                let value = values.next().ok_or_else(|| bad(format!("truncated at row {row}")))?;
                if row >= range.start {
                    self.data.extend_from_slice(value);
                    self.ends.push(self.data.len());
                }
                row += 1;
            }
        }
        Ok(())
    }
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
fn decompress(frame: &[u8], out: &mut Vec<u8>) -> std::io::Result<()> {
    let invalid = |reason: &str| std::io::Error::other(reason.to_owned());
    let len = get_frame_content_size(frame).ok().flatten().filter(|len| *len <= MAX_PAGE);
    let len = len.ok_or_else(|| invalid("zstd frame has no valid content size"))? as usize;
    out.clear();
    out.reserve(len);
    let got = DECOMPRESSOR.with_borrow_mut(|decompressor| {
        let decompressor = match decompressor {
            Some(decompressor) => decompressor,
            None => decompressor.insert(Decompressor::new()?),
        };
        decompressor.decompress_to_buffer(frame, out)
    })?;
    if got == len {
        Ok(())
    } else {
        Err(invalid("zstd frame does not match its declared content size"))
    }
}

/// An iterator over values in Parquet's plain encoding, each with a four-byte length prefix.
struct PlainValues<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for PlainValues<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (len, rest) = self.rest.split_first_chunk::<4>()?;
        let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        self.rest = rest;
        Some(value)
    }
}
