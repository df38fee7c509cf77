//! The chunk file format: encoded chunks, an index that maps them to series, and a fixed-size
//! footer.
//!
//! Opening a file reads the footer and the index. Chunks are read individually, and each has its
//! own checksum.

use std::io::IoSlice;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;
use varve_disk::{Disk, DiskFile};
use varve_model::format;
use varve_model::{TenantId, window_end};

use super::magic::Magic;
use crate::chunk::file::SealFile;
use crate::chunk::kind::Kind;
use crate::chunk::sealed::{Row, Sections};
use crate::chunk::{ChunkHeader, ChunkPayload, PayloadRef};
use crate::codec::{DecodeError, Reader, put_bytes, put_i64, put_u64};
use crate::seal::names::malformed;
use crate::state::entry::take_tenant;
use crate::state::windows::Windows;
use crate::{HeadError, Result};

pub(crate) const MAGIC: Magic = Magic(b"VRVCHNK", format::Data::SealChunks);
/// Size of the footer in bytes. The footer holds the index offset, the index length, three CRCs
/// (for the chunks, the index and the preceding footer bytes) and the magic bytes.
const FOOTER: usize = 8 + 8 + 4 + 4 + 4 + 8;
/// Number of bytes buffered before a write.
const WRITE_BYTES: usize = 1 << 20;
/// Number of bytes read at a time when verifying all chunks. They fit in the CPU cache.
const CHECK_BYTES: u64 = 256 << 10;
/// Limit on the absolute value of timestamps. Beyond it, computing a timestamp's window could
/// overflow.
const MAX_TIME: i64 = i64::MAX / 2;

/// The index entry of one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexRow {
    pub(crate) header: ChunkHeader,
    /// Whether this chunk replaces all chunks in earlier files with the same series, kind, window
    /// and cut.
    pub(crate) merged: bool,
    pub(crate) offset: u64,
    pub(crate) len: u32,
}

/// The bit of the kind byte that stores [`IndexRow::merged`].
const MERGED: u8 = 0x80;

/// Writes a new chunk file, ordered by tenant, then by series.
pub(crate) struct Writer<'a> {
    path: &'a Path,
    file: Arc<dyn DiskFile>,
    /// The slot that the file will have in the partition's file table.
    slot: u16,
    pending: Vec<u8>,
    magic: [u8; Magic::LEN],
    written: u64,
    crc: u32,
    sections: Sections,
    tenants: Vec<TenantIndex>,
}

/// The index of one tenant, as encoded so far.
struct TenantIndex {
    tenant: TenantId,
    series: u64,
    last: u64,
    bytes: Vec<u8>,
    /// The number of chunks of the current series, and their encoded rows.
    chunks: u64,
    rows: Vec<u8>,
}

impl TenantIndex {
    /// Appends the rows of the current series, if there is one.
    fn end_series(&mut self) {
        if self.series > 0 {
            put_u64(&mut self.bytes, std::mem::take(&mut self.chunks));
            self.bytes.append(&mut self.rows);
        }
    }
}

impl<'a> Writer<'a> {
    /// Creates a chunk file and returns its writer. The cuts in `windows` determine how chunks are
    /// grouped into sections.
    pub(crate) fn create(
        disk: &dyn Disk,
        path: &'a Path,
        slot: u16,
        windows: Windows,
    ) -> Result<Self> {
        let magic = MAGIC.encode();
        let file = disk.create(path).map_err(HeadError::io("create", path))?;
        Ok(Self {
            path,
            file,
            slot,
            magic,
            pending: magic.to_vec(),
            written: 0,
            crc: 0,
            sections: Sections::new(windows),
            tenants: Vec::new(),
        })
    }

    /// Starts a new tenant.
    pub(crate) fn tenant(&mut self, tenant: &TenantId) {
        let tenant = tenant.clone();
        let (series, last, bytes, chunks, rows) = Default::default();
        self.tenants.push(TenantIndex { tenant, series, last, bytes, chunks, rows });
    }

    /// Starts a new series.
    pub(crate) fn series(&mut self, reference: u64) {
        if let Some(index) = self.tenants.last_mut() {
            index.end_series();
            put_i64(&mut index.bytes, reference.wrapping_sub(index.last) as i64);
            index.last = reference;
            index.series += 1;
        }
    }

    /// Writes a chunk to the file and returns the `Row` that records its location.
    pub(crate) fn chunk(
        &mut self,
        chunk: &ChunkHeader,
        payload: PayloadRef<'_>,
        merged: bool,
    ) -> Result<Row> {
        let before = self.pending.len();
        let offset = self.written + before as u64;
        payload.framed(&mut self.pending);
        let too_large = || HeadError::corrupt(self.path, offset, "chunk is too large to seal");
        let len = u32::try_from(self.pending.len() - before).map_err(|_| too_large())?;
        let section = self.sections.of(chunk).ok_or_else(too_large)?;
        let row = Row::new(chunk, (self.slot, section), (offset, len)).ok_or_else(too_large)?;
        if let Some(TenantIndex { rows: bytes, chunks, .. }) = self.tenants.last_mut() {
            *chunks += 1;
            bytes.push(chunk.kind as u8 | if merged { MERGED } else { 0 });
            put_u64(bytes, u64::from(chunk.count));
            put_i64(bytes, chunk.min);
            put_u64(bytes, chunk.max.wrapping_sub(chunk.min) as u64);
            put_u64(bytes, chunk.last_index);
            put_u64(bytes, u64::from(len));
        }
        if self.pending.len() >= WRITE_BYTES {
            self.flush_chunks()?;
        }
        Ok(row)
    }

    /// Writes the index and footer. The file's contents are durable on return.
    pub(crate) fn finish(mut self, id: u64) -> Result<Arc<SealFile>> {
        self.flush_chunks()?;
        let index_at = self.written;
        let (mut index_len, mut index_crc) = (0u64, 0u32);
        self.tenants.iter_mut().for_each(TenantIndex::end_series);
        let mut head = Vec::new();
        put_u64(&mut head, self.tenants.len() as u64);
        for TenantIndex { tenant, series, bytes, .. } in std::mem::take(&mut self.tenants) {
            put_bytes(&mut head, tenant.as_str().as_bytes());
            put_u64(&mut head, series);
            for part in [std::mem::take(&mut head), bytes] {
                index_len += part.len() as u64;
                index_crc = crc32c::crc32c_append(index_crc, &part);
                for bytes in part.chunks(WRITE_BYTES) {
                    if self.pending.len() >= WRITE_BYTES {
                        self.flush()?;
                    }
                    self.pending.extend_from_slice(bytes);
                }
            }
            self.flush()?;
        }
        debug_assert!(head.is_empty(), "a chunk file has at least one tenant");
        let mut footer = Vec::with_capacity(FOOTER);
        footer.extend_from_slice(&index_at.to_le_bytes());
        footer.extend_from_slice(&index_len.to_le_bytes());
        footer.extend_from_slice(&self.crc.to_le_bytes());
        footer.extend_from_slice(&index_crc.to_le_bytes());
        footer.extend_from_slice(&crc32c::crc32c(&footer).to_le_bytes());
        footer.extend_from_slice(&self.magic);
        self.pending.extend_from_slice(&footer);
        self.flush()?;
        self.file.sync_data().map_err(HeadError::io("sync", self.path))?;
        let (path, sections) = (self.path.to_owned(), self.sections.finish());
        Ok(Arc::new(SealFile {
            id,
            path,
            file: self.file,
            len: self.written,
            sections,
            damage: OnceLock::new(),
        }))
    }

    /// Writes the pending chunks, and adds them to the checksum of all chunks.
    fn flush_chunks(&mut self) -> Result<()> {
        let magic_len = if self.written == 0 { Magic::LEN } else { 0 };
        self.crc = crc32c::crc32c_append(self.crc, &self.pending[magic_len..]);
        self.flush()
    }

    fn flush(&mut self) -> Result<()> {
        self.file
            .write_at(self.written, &[IoSlice::new(&self.pending)])
            .map_err(HeadError::io("write", self.path))?;
        self.written += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }
}

/// Decodes an index. Its chunks must exactly fill the file from the magic bytes to `end`.
///
/// Calls `each` with the tenant, the reference and the rows of every series, in file order. After
/// an error, the caller must discard the rows that it has received.
pub(crate) fn decode_index(
    bytes: &[u8],
    end: u64,
    mut each: impl FnMut(&TenantId, u64, &[IndexRow]),
) -> Result<(), DecodeError> {
    let mut r = Reader::new(bytes);
    let mut offset = Magic::LEN as u64;
    let mut rows = Vec::new();
    for _ in 0..r.count(2)? {
        let tenant = take_tenant(&mut r)?;
        let mut reference = 0u64;
        // A bitmap for each run of 64 references.
        let mut seen: HashMap<u64, u64> = HashMap::new();
        for _ in 0..r.count(2)? {
            let at = r.fail("invalid series reference");
            let step = r.i64()?;
            reference = reference.checked_add_signed(step).filter(|_| step != 0).ok_or(at)?;
            let (word, bit) = (seen.entry(reference / 64).or_default(), 1 << (reference % 64));
            if *word & bit != 0 {
                return Err(r.fail("duplicate series reference"));
            }
            *word |= bit;
            rows.clear();
            for _ in 0..r.count(6)? {
                let row = decode_row(&mut r, offset)?;
                offset += u64::from(row.len);
                if offset > end {
                    return Err(r.fail("chunks extend beyond the data section"));
                }
                rows.push(row);
            }
            each(&tenant, reference, &rows);
        }
    }
    if offset != end {
        return Err(r.fail("data section has bytes that belong to no chunk"));
    }
    r.end()
}

fn decode_row(r: &mut Reader<'_>, offset: u64) -> Result<IndexRow, DecodeError> {
    let at = r.fail("invalid chunk index entry");
    let byte = r.u8()?;
    let merged = byte & MERGED != 0;
    let kind = Kind::from_u8(byte & !MERGED).ok_or_else(|| at.clone())?;
    let (count, min, span, last_index) = (r.u32()?, r.i64()?, r.u64()?, r.u64()?);
    let len = r.u32()?;
    let max = i64::try_from(span).ok().and_then(|s| min.checked_add(s)).ok_or(at.clone())?;
    let in_time = -MAX_TIME < min && max < MAX_TIME && window_end(min) == window_end(max);
    if count == 0 || len == 0 || !in_time {
        return Err(at);
    }
    Ok(IndexRow { header: ChunkHeader { kind, count, min, max, last_index }, merged, offset, len })
}

/// Opens a chunk file and verifies its footer and index. Also verifies all chunks if `verify` is
/// set. The caller must fill in the file's sections.
///
/// Calls `read_index` with the arguments for [`decode_index`].
pub(crate) fn open(
    disk: &dyn Disk,
    path: &Path,
    id: u64,
    verify: bool,
    read_index: impl FnOnce(&[u8], u64) -> Result<(), DecodeError>,
) -> Result<SealFile> {
    let file = disk.open(path).map_err(HeadError::io("open", path))?;
    let len = file.len().map_err(HeadError::io("read", path))?;
    let fail = |offset: u64, detail: &str| Err(HeadError::corrupt(path, offset, detail));
    let file = SealFile {
        id,
        path: path.to_owned(),
        file,
        len,
        sections: Vec::new(),
        damage: OnceLock::new(),
    };
    let Some(footer_at) = len.checked_sub(FOOTER as u64).filter(|at| *at >= Magic::LEN as u64)
    else {
        return fail(len, "file is too short to contain a footer");
    };
    let magic = file.read(0, Magic::LEN)?;
    let footer = file.read(footer_at, FOOTER)?;
    if !footer.ends_with(&magic) {
        return fail(footer_at, "footer does not repeat the magic bytes");
    }
    MAGIC.check(&magic, path)?;
    let bad = malformed(path, footer_at);
    let mut r = Reader::new(&footer);
    let (at, index_len) = (r.fixed_u64().map_err(&bad)?, r.fixed_u64().map_err(&bad)?);
    let (samples_crc, index_crc) = (r.fixed_u32().map_err(&bad)?, r.fixed_u32().map_err(&bad)?);
    let footer_crc = r.fixed_u32().map_err(&bad)?;
    if crc32c::crc32c(&footer[..24]) != footer_crc {
        return fail(footer_at, "footer checksum mismatch");
    }
    if at < Magic::LEN as u64 || at.checked_add(index_len) != Some(footer_at) {
        return fail(footer_at, "footer has an invalid index offset or length");
    }
    let index = file.read(at, index_len as usize)?;
    if crc32c::crc32c(&index) != index_crc {
        return fail(at, "index checksum mismatch");
    }
    read_index(&index, at).map_err(malformed(path, at))?;
    if verify && samples_crc != checksum(&file, at)? {
        // Find the corrupt chunk, so that the error can report its offset.
        let mut rows = Vec::new();
        decode_index(&index, at, |_, _, more| rows.extend_from_slice(more))
            .map_err(malformed(path, at))?;
        for row in rows {
            let bytes = file.read(row.offset, row.len as usize)?;
            if ChunkPayload::unframe(bytes).is_err() {
                return fail(row.offset, "chunk checksum mismatch");
            }
        }
        return fail(Magic::LEN as u64, "data section checksum mismatch");
    }
    Ok(file)
}

/// Computes the CRC-32C of the data section.
fn checksum(file: &SealFile, end: u64) -> Result<u32> {
    let (mut at, mut crc) = (Magic::LEN as u64, 0);
    while at < end {
        let len = CHECK_BYTES.min(end - at);
        crc = crc32c::crc32c_append(crc, &file.read(at, len as usize)?);
        at += len;
    }
    Ok(crc)
}
