//! On-disk format of a segment file: header, batches and records (docs/formats/wal.md).
//!
//! Segment files are reused, and each use has a new *generation* number. Every checksum covers the
//! file's current generation, so data left by an earlier use is never mistaken for a record (L-1).
//!
//! Decoders accept arbitrary bytes, never panic, and never allocate based on a decoded length.

use std::path::Path;

use varve_model::format::Data;

use crate::{Entry, EntryKind, LogError, Position, Vote};

/// Magic bytes at the start of a segment file.
const SEGMENT_MAGIC: [u8; 8] = *b"VARVELOG";
/// Magic bytes at the start of a batch header.
const BATCH_MAGIC: [u8; 4] = *b"VBAT";

/// Offset of the first batch. The segment header has its own disk block, so writing batches never
/// rewrites it.
pub(crate) const FIRST_BATCH: u64 = 4096;
/// Size of a segment header in bytes, without padding.
pub(crate) const SEGMENT_HEADER: usize = 56;
/// Size of a batch header in bytes.
pub(crate) const BATCH_HEADER: usize = 48;
/// Size of a record header in bytes.
pub(crate) const RECORD_HEADER: usize = 32;
/// Alignment of batches, which lets recovery search for them.
pub(crate) const BATCH_ALIGN: u64 = 64;
/// Alignment of records, relative to the end of their batch header.
pub(crate) const RECORD_ALIGN: usize = 8;
/// Size of one partition's row in a state record, in bytes.
pub(crate) const STATE_ROW: usize = 64;
/// Size of an encoded vote in bytes.
pub(crate) const VOTE: usize = 24;

/// Kind byte of a purge record, which discards entries up to its position.
pub(crate) const KIND_PURGE: u8 = 0x81;
/// Kind byte of a state record, which holds the log bounds and vote of every partition.
pub(crate) const KIND_STATE: u8 = 0x82;
/// Kind byte of a truncation record, which removes entries after its position.
pub(crate) const KIND_TRUNCATE: u8 = 0x83;
/// Kind byte of a partition's vote.
pub(crate) const KIND_VOTE: u8 = 0x84;

/// Payload tag for a payload stored directly after the record header.
const TAG_INLINE: u8 = 0;

/// Rounds up to the next multiple of `align` (a power of two).
pub(crate) fn align_up(value: u64, align: u64) -> u64 {
    (value + align - 1) & !(align - 1)
}

/// Returns the padded size of a record with a payload of `len` bytes.
pub(crate) fn record_len(len: usize) -> usize {
    (RECORD_HEADER + len + RECORD_ALIGN - 1) & !(RECORD_ALIGN - 1)
}

/// The header written each time a segment file is put into use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// The generation, which identifies this use of the reusable file. Generations increase and are
    /// unique across all files.
    pub(crate) generation: u64,
    /// The previous generation, or 0 if there is none.
    pub(crate) previous: u64,
    /// End offset of the batches in the previous generation. All data before this offset was
    /// synced.
    pub(crate) previous_end: u64,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; SEGMENT_HEADER] {
        let mut out = [0; SEGMENT_HEADER];
        out[..8].copy_from_slice(&SEGMENT_MAGIC);
        out[8..12].copy_from_slice(&u32::from(Data::WalSegment.write_version()).to_le_bytes());
        out[16..24].copy_from_slice(&self.generation.to_le_bytes());
        out[24..32].copy_from_slice(&self.previous.to_le_bytes());
        out[32..40].copy_from_slice(&self.previous_end.to_le_bytes());
        let crc = crc32c::crc32c(&out[..48]);
        out[48..52].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes a segment header. Returns `Ok(None)` if the bytes are not a valid header, and an
    /// error if the format version is unsupported.
    pub(crate) fn decode(bytes: &[u8], path: &Path) -> Result<Option<Self>, LogError> {
        let Some(bytes) = bytes.get(..SEGMENT_HEADER) else { return Ok(None) };
        if bytes[..8] != SEGMENT_MAGIC || u32_at(bytes, 48) != Some(crc32c::crc32c(&bytes[..48])) {
            return Ok(None);
        }
        let version = u32_at(bytes, 8).unwrap_or(0);
        let unsupported = |source| LogError::Format { path: path.to_owned(), source };
        Data::WalSegment.check_version(version).map_err(unsupported)?;
        let header = (|| {
            Some(Self {
                generation: u64_at(bytes, 16)?,
                previous: u64_at(bytes, 24)?,
                previous_end: u64_at(bytes, 32)?,
            })
        })();
        Ok(header.filter(|header| header.generation > 0))
    }
}

/// The header of a group of records that share one sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    pub(crate) generation: u64,
    /// File offset of this header.
    pub(crate) offset: u64,
    /// Offset up to which the segment had been synced when this batch was written.
    pub(crate) synced: u64,
    /// Total size of the records after the header, in bytes. The size is 0 for an end mark, the
    /// empty batch that records a completed sync.
    pub(crate) body: u32,
    pub(crate) records: u32,
}

impl BatchHeader {
    pub(crate) fn encode(&self) -> [u8; BATCH_HEADER] {
        let mut out = [0; BATCH_HEADER];
        out[..4].copy_from_slice(&BATCH_MAGIC);
        out[8..12].copy_from_slice(&self.body.to_le_bytes());
        out[12..16].copy_from_slice(&self.records.to_le_bytes());
        out[16..24].copy_from_slice(&self.generation.to_le_bytes());
        out[24..32].copy_from_slice(&self.offset.to_le_bytes());
        out[32..40].copy_from_slice(&self.synced.to_le_bytes());
        let crc = crc32c::crc32c(&out[8..]);
        out[4..8].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the header at the start of `bytes`. Returns `None` if it is invalid or was not
    /// written at `offset`.
    pub(crate) fn decode(bytes: &[u8], offset: u64) -> Option<Self> {
        let bytes = bytes.get(..BATCH_HEADER)?;
        if bytes[..4] != BATCH_MAGIC || u32_at(bytes, 4)? != crc32c::crc32c(&bytes[8..]) {
            return None;
        }
        let header = Self {
            body: u32_at(bytes, 8)?,
            records: u32_at(bytes, 12)?,
            generation: u64_at(bytes, 16)?,
            offset: u64_at(bytes, 24)?,
            synced: u64_at(bytes, 32)?,
        };
        (header.offset == offset).then_some(header)
    }

    /// Returns the offset of the next batch.
    pub(crate) fn end(&self) -> u64 {
        align_up(self.offset + BATCH_HEADER as u64 + u64::from(self.body), BATCH_ALIGN)
    }
}

/// The header that precedes a record's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) len: u32,
    pub(crate) crc: u32,
    pub(crate) partition: u32,
    /// An [`EntryKind`] or one of the internal `KIND_*` values.
    pub(crate) kind: u8,
    tag: u8,
    pub(crate) position: Position,
}

impl RecordHeader {
    /// Creates the header for `payload`, including its checksum.
    pub(crate) fn new(
        generation: u64,
        (partition, kind, position): (u32, u8, Position),
        payload: &[u8],
    ) -> Self {
        let len = u32::try_from(payload.len()).expect("payloads are bounded by the segment size");
        let mut header = Self { len, crc: 0, partition, kind, tag: TAG_INLINE, position };
        header.crc = header.checksum(generation, payload);
        header
    }

    pub(crate) fn encode(&self) -> [u8; RECORD_HEADER] {
        let mut out = [0; RECORD_HEADER];
        out[..4].copy_from_slice(&self.len.to_le_bytes());
        out[4..8].copy_from_slice(&self.crc.to_le_bytes());
        out[8..12].copy_from_slice(&self.partition.to_le_bytes());
        out[12] = self.kind;
        out[13] = self.tag;
        out[16..].copy_from_slice(&encode_position(self.position));
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            len: u32_at(bytes, 0)?,
            crc: u32_at(bytes, 4)?,
            partition: u32_at(bytes, 8)?,
            kind: *bytes.get(12)?,
            tag: *bytes.get(13)?,
            position: position_at(bytes, 16)?,
        })
    }

    /// Returns whether the length and checksum match `payload` in this generation.
    pub(crate) fn is_intact(&self, generation: u64, payload: &[u8]) -> bool {
        self.len as usize == payload.len() && self.crc == self.checksum(generation, payload)
    }

    /// Converts the record to an entry.
    ///
    /// # Errors
    /// Returns `Corrupt` if the record is internal to the WAL, or if its kind or tag is
    /// unknown.
    pub(crate) fn entry(
        &self,
        payload: bytes::Bytes,
        path: &Path,
        offset: u64,
    ) -> Result<Entry, LogError> {
        self.check_supported(path, offset)?;
        match EntryKind::from_u8(self.kind) {
            Some(kind) => Ok(Entry {
                partition: self.partition,
                term: self.position.term,
                index: self.position.index,
                kind,
                payload,
            }),
            None => Err(LogError::Corrupt {
                path: path.to_owned(),
                offset,
                detail: format!("record kind {} is not an entry kind", self.kind),
            }),
        }
    }

    /// Fails with `Corrupt` if the record's kind or tag is unknown.
    pub(crate) fn check_supported(&self, path: &Path, offset: u64) -> Result<(), LogError> {
        let known = EntryKind::from_u8(self.kind).is_some()
            || (KIND_PURGE..=KIND_VOTE).contains(&self.kind);
        if known && self.tag == TAG_INLINE {
            return Ok(());
        }
        let detail = format!("unknown record kind {} or payload tag {}", self.kind, self.tag);
        Err(LogError::Corrupt { path: path.to_owned(), offset, detail })
    }

    fn checksum(&self, generation: u64, payload: &[u8]) -> u32 {
        let mut header = self.encode();
        header[4..8].fill(0);
        let crc = crc32c::crc32c(&generation.to_le_bytes());
        crc32c::crc32c_append(crc32c::crc32c_append(crc, &header), payload)
    }
}

/// The state of one partition at the start of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StateRow {
    pub(crate) partition: u32,
    /// The last entry written.
    pub(crate) last: Position,
    /// The last entry purged.
    pub(crate) purged: Position,
    pub(crate) vote: Option<Vote>,
}

impl StateRow {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.partition.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&encode_position(self.last));
        out.extend_from_slice(&encode_position(self.purged));
        out.extend_from_slice(&encode_vote(self.vote));
    }

    /// Decodes all rows of a state record's payload.
    pub(crate) fn decode_all(payload: &[u8]) -> Vec<Self> {
        payload.as_chunks().0.iter().filter_map(Self::decode).collect()
    }

    fn decode(row: &[u8; STATE_ROW]) -> Option<Self> {
        Some(Self {
            partition: u32_at(row, 0)?,
            last: position_at(row, 8)?,
            purged: position_at(row, 24)?,
            vote: decode_vote(row.get(40..)?),
        })
    }
}

fn encode_position(position: Position) -> [u8; 16] {
    let mut out = [0; 16];
    out[..8].copy_from_slice(&position.term.to_le_bytes());
    out[8..].copy_from_slice(&position.index.to_le_bytes());
    out
}

fn position_at(bytes: &[u8], at: usize) -> Option<Position> {
    Some(Position { term: u64_at(bytes, at)?, index: u64_at(bytes, at + 8)? })
}

/// Encodes a vote. `None` is encoded as zeros.
pub(crate) fn encode_vote(vote: Option<Vote>) -> [u8; VOTE] {
    let mut out = [0; VOTE];
    if let Some(Vote { term, node, committed }) = vote {
        out[..8].copy_from_slice(&term.to_le_bytes());
        out[8..16].copy_from_slice(&node.to_le_bytes());
        out[16] = 1 + u8::from(committed);
    }
    out
}

pub(crate) fn decode_vote(bytes: &[u8]) -> Option<Vote> {
    let state = *bytes.get(16)?;
    let (term, node) = (u64_at(bytes, 0)?, u64_at(bytes, 8)?);
    (state > 0).then_some(Vote { term, node, committed: state > 1 })
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..at + 4)?.try_into().ok().map(u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..at + 8)?.try_into().ok().map(u64::from_le_bytes)
}
