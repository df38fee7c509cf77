//! Range reads of one Parquet file of a block.
//!
//! The footer is read once, and pages are read on demand. Nearby ranges are coalesced into one
//! request. Every byte is verified against the footer's checksums before it is decoded.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::arrow::async_reader::{AsyncFileReader, ParquetRecordBatchStream};
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};

use super::page_cache::FilePages;
use crate::schema::{CHECKSUM_BLOCK, CHECKSUMS_KEY};
use crate::{BlockError, BlockFiles, FileEntry, Result};

/// The maximum gap in bytes between ranges that are coalesced.
pub(super) const MAX_COALESCE_GAP: u64 = 256 << 10;
/// The maximum size in bytes of a request built by coalescing.
const MAX_REQUEST: u64 = 16 << 20;
/// The maximum number of concurrent requests per fetch.
const MAX_CONCURRENT_REQUESTS: usize = 32;
/// The number of times that a range is read before it counts as damaged. The first attempt may be
/// served from a cache.
const MAX_READ_ATTEMPTS: u32 = 3;
/// The maximum footer size in bytes.
const MAX_FOOTER: u64 = 256 << 20;

/// An open Parquet file with a verified, parsed footer. Clones are cheap.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) name: &'static str,
    pub(super) metadata: ArrowReaderMetadata,
    files: Arc<dyn BlockFiles>,
    /// The length in bytes of the page data, which precedes the page indexes. The checksums in
    /// `sums` cover this data.
    pages: u64,
    sums: Arc<[u32]>,
    /// The ranges that were fetched so far, if [`Source::remembering`] created this source.
    fetched: Option<Arc<FetchedRanges>>,
    /// The decompressed pages of the file, if they are cached.
    pub(super) page_cache: Option<Arc<FilePages>>,
}

/// Verified bytes of a file, each with its offset.
#[derive(Default)]
struct FetchedRanges(Mutex<Vec<(u64, Bytes)>>);

impl FetchedRanges {
    fn insert(&self, offset: u64, bytes: Bytes) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((offset, bytes));
    }

    fn get(&self, range: &Range<u64>) -> Option<Bytes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().find_map(|(offset, bytes)| {
            let (start, end) = (range.start.checked_sub(*offset)?, range.end - offset);
            (end <= bytes.len() as u64).then(|| bytes.slice(start as usize..end as usize))
        })
    }
}

impl Source {
    /// Reads and verifies the footer. `schema` returns the expected Arrow schema for the file's
    /// metadata.
    pub(super) async fn open(
        files: Arc<dyn BlockFiles>,
        name: &'static str,
        entry: &FileEntry,
        schema: impl FnOnce(&ParquetMetaData) -> Result<SchemaRef>,
    ) -> Result<Self> {
        let FileEntry { size, footer_len, footer_crc32c } = *entry;
        if footer_len > size || footer_len > MAX_FOOTER {
            let detail = format!("invalid footer length {footer_len} for a file of {size} bytes");
            return Err(BlockError::corrupt(name, detail));
        }
        let pages = size - footer_len;
        let footer = read_verified(&*files, name, pages..size, |footer| {
            let found = crc32c::crc32c(footer);
            (found != footer_crc32c)
                .then(|| format!("footer has checksum {found:08x}, expected {footer_crc32c:08x}"))
        });
        let footer = footer.await?;
        let parsed = guard(name, || {
            let mut reader =
                ParquetMetaDataReader::new().with_page_index_policy(PageIndexPolicy::Optional);
            reader.try_parse_sized(&footer, size).map_err(|e| from_parquet(name, e))?;
            let metadata = reader.finish().map_err(|e| from_parquet(name, e))?;
            check_ranges(name, &metadata, pages)?;
            let sums = parse_sums(name, &metadata, pages)?;
            let options = ArrowReaderOptions::new()
                .with_skip_arrow_metadata(true)
                .with_schema(schema(&metadata)?);
            let metadata = ArrowReaderMetadata::try_new(Arc::new(metadata), options)
                .map_err(|e| from_parquet(name, e))?;
            Ok((metadata, sums))
        });
        let (metadata, sums) = parsed?;
        Ok(Self { name, metadata, files, pages, sums, fetched: None, page_cache: None })
    }

    /// Returns a source that keeps the bytes that it fetches until its last clone is dropped.
    /// Reading the same pages again then takes no request.
    pub(super) fn remembering(&self) -> Self {
        Self { fetched: Some(Arc::default()), ..self.clone() }
    }

    /// Returns the number of rows in the file.
    pub(super) fn rows(&self) -> u64 {
        u64::try_from(self.metadata.metadata().file_metadata().num_rows()).unwrap_or(0)
    }

    /// Fetches and verifies byte ranges of the page data, returning them in the requested order.
    pub(super) async fn fetch(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        if let Some(bad) = ranges.iter().find(|r| r.start > r.end || r.end > self.pages) {
            let detail = format!(
                "page range {}..{} is out of bounds for {} bytes of page data",
                bad.start, bad.end, self.pages
            );
            return Err(BlockError::corrupt(self.name, detail));
        }
        let requests = coalesce_ranges(ranges, self.pages);
        let fetched: Vec<Bytes> = stream::iter(requests.clone())
            .map(|range| self.fetch_checked(range))
            .buffered(MAX_CONCURRENT_REQUESTS)
            .try_collect()
            .await?;
        let slice = |wanted: &Range<u64>| {
            let i = requests.partition_point(|r| r.start <= wanted.start).saturating_sub(1);
            let (from, bytes) = (requests.get(i)?.start, fetched.get(i)?);
            let range = (wanted.start - from) as usize..(wanted.end - from) as usize;
            (range.end <= bytes.len()).then(|| bytes.slice(range))
        };
        let missing = || BlockError::corrupt(self.name, "a requested byte range was not fetched");
        ranges
            .iter()
            .map(|r| if r.is_empty() { Some(Bytes::new()) } else { slice(r) })
            .map(|b| b.ok_or_else(missing))
            .collect()
    }

    /// Loads byte ranges of the page data into the file cache. Ignores damage, because the read that
    /// follows retries and reports it. A [remembering](Self::remembering) source also keeps the bytes.
    pub(super) async fn prefetch(&self, mut ranges: Vec<Range<u64>>) -> Result<()> {
        ranges.retain(|range| range.end <= self.pages);
        let load = |range| async move {
            let loaded = match self.fetched {
                Some(_) => self.fetch_checked(range).await.map(drop),
                None => self.files.prefetch(self.name, range).await,
            };
            match loaded {
                Err(error) if error.is_damage() => Ok(()),
                result => result,
            }
        };
        let requests = stream::iter(coalesce_ranges(&ranges, self.pages));
        requests.map(load).buffer_unordered(MAX_CONCURRENT_REQUESTS).try_collect().await
    }

    /// Loads all page data into the file cache, unless it is larger than `limit` bytes.
    pub(super) async fn prefetch_all(&self, limit: u64) -> Result<()> {
        let all = Some(0..self.pages).filter(|all| all.end <= limit);
        self.prefetch(all.into_iter().collect()).await
    }

    /// Fetches `range` and verifies the checksum of each 64 KiB segment in it. The range must be
    /// aligned to these segments.
    async fn fetch_checked(&self, range: Range<u64>) -> Result<Bytes> {
        if let Some(bytes) = self.fetched.as_ref().and_then(|fetched| fetched.get(&range)) {
            return Ok(bytes);
        }
        let (offset, first) = (range.start, (range.start / CHECKSUM_BLOCK) as usize);
        let find_mismatch = |bytes: &[u8]| {
            let sums = (first..).zip(bytes.chunks(CHECKSUM_BLOCK as usize).map(crc32c::crc32c));
            let (number, found) = { sums }.find(|(at, found)| self.sums.get(*at) != Some(found))?;
            let at = number as u64 * CHECKSUM_BLOCK;
            Some(format!("page checksum mismatch at offset {at}: got {found:08x}"))
        };
        let bytes = read_verified(&*self.files, self.name, range, find_mismatch).await?;
        if let Some(fetched) = &self.fetched {
            fetched.insert(offset, bytes.clone());
        }
        Ok(bytes)
    }

    /// Reads and verifies all page data.
    pub(super) async fn verify(&self) -> Result<()> {
        for start in (0..self.pages).step_by(MAX_REQUEST as usize) {
            self.fetch_checked(start..self.pages.min(start + MAX_REQUEST)).await?;
        }
        Ok(())
    }
}

/// Reads a range, and reads it again if it appears to be damaged. `find_mismatch` describes why the
/// bytes are wrong, if they are.
async fn read_verified(
    files: &dyn BlockFiles,
    name: &str,
    range: Range<u64>,
    find_mismatch: impl Fn(&[u8]) -> Option<String>,
) -> Result<Bytes> {
    let Range { start, end } = range;
    let mut attempts = 0;
    loop {
        attempts += 1;
        let verified = files.read(name, start..end).await.and_then(|bytes| {
            let mismatch = match bytes.len() as u64 == end - start {
                true => find_mismatch(&bytes),
                false => Some(format!("read {} bytes for the range {start}..{end}", bytes.len())),
            };
            mismatch.map_or(Ok(bytes), |detail| Err(BlockError::corrupt(name, detail)))
        });
        if !verified.as_ref().is_err_and(BlockError::is_damage) {
            return verified;
        }
        files.discard(name, start..end);
        if attempts == MAX_READ_ATTEMPTS {
            files.report_damage();
            return verified;
        }
    }
}

/// Expands `ranges` to whole 64 KiB checksum segments and merges ranges that are close together.
/// The result is sorted and disjoint, and covers all input ranges.
fn coalesce_ranges(ranges: &[Range<u64>], pages: u64) -> Vec<Range<u64>> {
    let widen = |r: &Range<u64>| {
        let start = r.start / CHECKSUM_BLOCK * CHECKSUM_BLOCK;
        start..r.end.div_ceil(CHECKSUM_BLOCK).saturating_mul(CHECKSUM_BLOCK).min(pages)
    };
    let mut sorted: Vec<Range<u64>> = ranges.iter().filter(|r| !r.is_empty()).map(widen).collect();
    sorted.sort_by_key(|r| (r.start, r.end));
    let mut out: Vec<Range<u64>> = Vec::new();
    for range in sorted {
        match out.last_mut() {
            Some(last) if range.start < last.end => last.end = last.end.max(range.end),
            Some(last)
                if range.start - last.end <= MAX_COALESCE_GAP
                    && range.end - last.start <= MAX_REQUEST =>
            {
                last.end = last.end.max(range.end);
            }
            _ => out.push(range),
        }
    }
    out
}

impl AsyncFileReader for Source {
    fn get_bytes(&mut self, range: Range<u64>) -> BoxFuture<'_, parquet::errors::Result<Bytes>> {
        Box::pin(async move {
            let fetched = self.fetch(&[range]).await.map_err(to_parquet)?;
            Ok(fetched.into_iter().next().unwrap_or_default())
        })
    }

    fn get_byte_ranges(
        &mut self,
        ranges: Vec<Range<u64>>,
    ) -> BoxFuture<'_, parquet::errors::Result<Vec<Bytes>>> {
        Box::pin(async move { self.fetch(&ranges).await.map_err(to_parquet) })
    }

    fn get_metadata<'a>(
        &'a mut self,
        _options: Option<&'a ArrowReaderOptions>,
    ) -> BoxFuture<'a, parquet::errors::Result<Arc<ParquetMetaData>>> {
        Box::pin(async move { Ok(Arc::clone(self.metadata.metadata())) })
    }
}

/// Streams the record batches of a file, converting decoder panics to errors.
pub(super) fn batches(
    name: &'static str,
    stream: ParquetRecordBatchStream<Source>,
) -> BoxStream<'static, Result<RecordBatch>> {
    AssertUnwindSafe(stream)
        .catch_unwind()
        .map(move |batch| match batch {
            Ok(batch) => batch.map_err(|e| from_parquet(name, e)),
            Err(panic) => Err(from_panic(name, &*panic)),
        })
        .boxed()
}

/// Checks that all column chunks are within the page data and that the row counts are consistent.
fn check_ranges(name: &str, metadata: &ParquetMetaData, pages: u64) -> Result<()> {
    let mut rows = 0i64;
    for group in metadata.row_groups() {
        rows = rows.saturating_add(group.num_rows());
        if group.num_rows() < 0 {
            return Err(BlockError::corrupt(name, "row group has a negative row count"));
        }
        for column in group.columns() {
            let (start, len) = column.byte_range();
            if start.checked_add(len).is_none_or(|end| end > pages) {
                let detail =
                    format!("column {:?} extends past the page data", column.column_path());
                return Err(BlockError::corrupt(name, detail));
            }
        }
    }
    if rows != metadata.file_metadata().num_rows() {
        return Err(BlockError::corrupt(
            name,
            "row group sizes do not add up to the file's row count",
        ));
    }
    Ok(())
}

fn parse_sums(name: &str, metadata: &ParquetMetaData, pages: u64) -> Result<Arc<[u32]>> {
    let values = metadata.file_metadata().key_value_metadata().into_iter().flatten();
    let text = values.filter(|kv| kv.key == CHECKSUMS_KEY).find_map(|kv| kv.value.as_deref());
    let text = text.ok_or_else(|| BlockError::corrupt(name, "page checksums are missing"))?;
    let sums: Option<Vec<u32>> = text
        .as_bytes()
        .chunks(8)
        .map(|digits| u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok())
        .collect();
    match sums {
        Some(sums) if sums.len() as u64 == pages.div_ceil(CHECKSUM_BLOCK) => Ok(sums.into()),
        _ => Err(BlockError::corrupt(name, "page checksums are malformed")),
    }
}

/// Runs Parquet library code and converts a panic to an error. The library may panic on malformed
/// input.
pub(super) fn guard<T>(name: &str, step: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|panic| Err(from_panic(name, &*panic)))
}

pub(super) fn from_panic(name: &str, panic: &(dyn std::any::Any + Send)) -> BlockError {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("unknown");
    BlockError::corrupt(name, format!("decoder panicked: {text}"))
}

fn to_parquet(e: BlockError) -> ParquetError {
    ParquetError::External(Box::new(e))
}

/// Converts a Parquet error, unwrapping a [`BlockError`] that was passed through the library.
pub(super) fn from_parquet(name: &str, e: ParquetError) -> BlockError {
    match e {
        ParquetError::External(inner) => match inner.downcast::<BlockError>() {
            Ok(e) => *e,
            Err(e) => BlockError::corrupt(name, e),
        },
        e => BlockError::corrupt(name, e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearby_ranges_are_coalesced() {
        let check = |ranges: &[(u64, u64)], expected: &[(u64, u64)]| {
            let to_ranges =
                |pairs: &[(u64, u64)]| pairs.iter().map(|p| p.0..p.1).collect::<Vec<_>>();
            assert_eq!(
                coalesce_ranges(&to_ranges(ranges), 100 << 20),
                to_ranges(expected),
                "{ranges:?}"
            );
        };
        let (k, m) = (64 << 10, 1 << 20);
        check(&[], &[]);
        check(&[(5, 5)], &[]);
        check(&[(5, 6)], &[(0, k)]);
        check(&[(5, 6), (k + 1, k + 2)], &[(0, 2 * k)]);
        check(&[(10 * k, 11 * k), (0, 1)], &[(0, k), (10 * k, 11 * k)]);
        check(&[(4 * k, 5 * k), (0, 1)], &[(0, 5 * k)]);
        check(&[(100 * m - 1, 100 * m)], &[(100 * m - k, 100 * m)]);
        check(&[(0, 20 * m), (5 * m, 6 * m)], &[(0, 20 * m)]);
        check(&[(0, 16 * m), (16 * m, 17 * m)], &[(0, 16 * m), (16 * m, 17 * m)]);
    }
}
