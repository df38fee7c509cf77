//! Scans one segment file sequentially and returns its valid records.
//!
//! A batch is accepted or rejected as a whole. At the first invalid batch, the rest of the file is
//! searched for a later batch of the same generation. If such a batch records that the invalid
//! offset had been synced, the file is corrupt (L-4). Otherwise the invalid batch is a torn tail:
//! an interrupted write that was never acknowledged (L-5).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use varve_disk::DiskFile;

use super::format::{
    BATCH_ALIGN, BATCH_HEADER, BatchHeader, FIRST_BATCH, KIND_PURGE, KIND_STATE, KIND_TRUNCATE,
    KIND_VOTE, RECORD_HEADER, RecordHeader, SEGMENT_HEADER, SegmentHeader, StateRow, align_up,
    decode_vote, record_len,
};
use crate::{LogError, Position, Vote};

/// Number of bytes read at a time when searching for later batches.
const SEARCH_STEP: usize = 1 << 20;

/// The result of scanning a segment file.
pub(crate) struct Scan {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) content: Content,
}

pub(crate) enum Content {
    /// The file has no valid header. If it contains a batch anyway, `stray` is the generation of
    /// the first batch.
    Unused { stray: Option<u64> },
    Used {
        header: SegmentHeader,
        /// Offset of the last valid batch, or 0 if there are no batches. All data before this
        /// offset was synced.
        last_batch: u64,
        /// End offset of the valid batches.
        end: u64,
        items: Vec<Item>,
    },
}

/// A scanned record. Entry payloads are not retained.
pub(crate) struct Item {
    /// Offset in the file.
    pub(crate) at: u64,
    pub(crate) partition: u32,
    pub(crate) position: Position,
    pub(crate) body: RecordBody,
}

pub(crate) enum RecordBody {
    /// An entry, with the length of its payload.
    Entry(u32),
    Truncate,
    Purge,
    Vote(Option<Vote>),
    State(Vec<StateRow>),
}

/// Scans a segment file.
///
/// # Errors
/// Returns `Corrupt` if data below a synced offset is invalid, `Format` if the format is not
/// supported, and `Io` if a read fails.
pub(crate) fn scan(path: &Path, file: Arc<dyn DiskFile>) -> Result<Scan, LogError> {
    let read_error = |source| LogError::io("read", path, source);
    let len = file.len().map_err(read_error)?;
    let mut reader = Reader { path, file: &*file, len, buffer: Vec::new() };
    let mut bytes = [0; SEGMENT_HEADER];
    let read = file.read_at(0, &mut bytes).map_err(read_error)?;
    let content = match SegmentHeader::decode(&bytes[..read], path)? {
        Some(header) => {
            let mut items = Vec::new();
            let (mut last_batch, mut at) = (0, FIRST_BATCH);
            while let Some(next) = reader.batch(header.generation, at, &mut items)? {
                (last_batch, at) = (at, next);
            }
            reader.check_tail(header.generation, at)?;
            Content::Used { header, last_batch, end: at, items }
        }
        None => {
            let stray = reader.batch_header(FIRST_BATCH)?.map(|batch| batch.generation);
            Content::Unused { stray }
        }
    };
    Ok(Scan { path: path.to_owned(), file, content })
}

struct Reader<'a> {
    path: &'a Path,
    file: &'a dyn DiskFile,
    len: u64,
    buffer: Vec<u8>,
}

impl Reader<'_> {
    /// Reads one batch into `items` and returns the offset of the next batch. If the batch is
    /// invalid, returns `None` and leaves `items` unchanged.
    fn batch(
        &mut self,
        generation: u64,
        at: u64,
        items: &mut Vec<Item>,
    ) -> Result<Option<u64>, LogError> {
        let before = items.len();
        let Some(header) = self.batch_header(at)? else { return Ok(None) };
        let start = at + BATCH_HEADER as u64;
        let fits = u64::from(header.body) <= self.len.saturating_sub(start);
        if header.generation != generation || header.records == 0 || !fits {
            return Ok(None);
        }
        let mut used = 0;
        for _ in 0..header.records {
            match self.record(generation, start + used, u64::from(header.body) - used, items)? {
                Some(len) => used += len,
                None => {
                    items.truncate(before);
                    return Ok(None);
                }
            }
        }
        if used != u64::from(header.body) {
            items.truncate(before);
            return Ok(None);
        }
        Ok(Some(header.end()))
    }

    fn record(
        &mut self,
        generation: u64,
        at: u64,
        remaining: u64,
        items: &mut Vec<Item>,
    ) -> Result<Option<u64>, LogError> {
        let mut bytes = [0; RECORD_HEADER];
        if remaining < RECORD_HEADER as u64 || self.read(at, &mut bytes)? < RECORD_HEADER {
            return Ok(None);
        }
        let Some(header) = RecordHeader::decode(&bytes) else { return Ok(None) };
        let len = header.len as usize;
        let total = record_len(len) as u64;
        if total > remaining {
            return Ok(None);
        }
        let mut payload = std::mem::take(&mut self.buffer);
        payload.resize(len, 0);
        let read = self.read(at + RECORD_HEADER as u64, &mut payload)?;
        let intact = read == len && header.is_intact(generation, &payload);
        if intact {
            header.check_supported(self.path, at)?;
            let body = match header.kind {
                KIND_STATE => RecordBody::State(StateRow::decode_all(&payload)),
                KIND_PURGE => RecordBody::Purge,
                KIND_TRUNCATE => RecordBody::Truncate,
                KIND_VOTE => RecordBody::Vote(decode_vote(&payload)),
                _ => RecordBody::Entry(header.len),
            };
            let RecordHeader { partition, position, .. } = header;
            items.push(Item { at, partition, position, body });
        }
        self.buffer = payload;
        Ok(intact.then_some(total))
    }

    /// Fails if a later batch records that the offset `bad` had been synced.
    fn check_tail(&self, generation: u64, bad: u64) -> Result<(), LogError> {
        let mut bytes = Vec::new();
        let mut at = align_up(bad, BATCH_ALIGN);
        while at < self.len {
            let step = SEARCH_STEP as u64;
            let want = usize::try_from((self.len - at).min(step + BATCH_HEADER as u64))
                .expect("the length is bounded by SEARCH_STEP");
            bytes.resize(want, 0);
            let read = self.read(at, &mut bytes)?;
            for offset in (0..read.min(SEARCH_STEP)).step_by(BATCH_ALIGN as usize) {
                let batch_offset = at + offset as u64;
                let Some(batch) = BatchHeader::decode(&bytes[offset..read], batch_offset) else {
                    continue;
                };
                if batch.generation == generation && batch.synced > bad {
                    let synced = batch.synced;
                    return Err(LogError::Corrupt {
                        path: self.path.to_owned(),
                        offset: bad,
                        detail: format!(
                            "synced batch is unreadable: the batch at offset {batch_offset} records \
                             that all data below offset {synced} was synced"
                        ),
                    });
                }
            }
            at += step;
        }
        Ok(())
    }

    fn batch_header(&self, at: u64) -> Result<Option<BatchHeader>, LogError> {
        let mut bytes = [0; BATCH_HEADER];
        let read = self.read(at, &mut bytes)?;
        Ok(BatchHeader::decode(&bytes[..read], at))
    }

    fn read(&self, at: u64, buf: &mut [u8]) -> Result<usize, LogError> {
        self.file.read_at(at, buf).map_err(|source| LogError::io("read", self.path, source))
    }
}
