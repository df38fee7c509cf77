//! A buffered reader for mostly sequential access to a block file.

use super::error::{BlockError, Result};
use super::files::BlockFiles;

/// Number of bytes read at a time, unless one item is larger.
const READ_AHEAD: u64 = 4 << 20;
/// Maximum size of one item, such as a chunk. A larger length indicates corruption.
const MAX_ITEM: u64 = 64 << 20;

/// Reads one file through a read-ahead buffer of a few MiB.
pub(super) struct ReadAhead<'a> {
    files: &'a dyn BlockFiles,
    file: String,
    size: u64,
    /// The file offset of `bytes`.
    start: u64,
    bytes: Vec<u8>,
}

impl<'a> ReadAhead<'a> {
    /// Opens a file, fetching only its size.
    pub(super) fn open(files: &'a dyn BlockFiles, file: &str) -> Result<Self> {
        let size = files.size(file).map_err(BlockError::io(file))?;
        Ok(Self { files, file: file.to_owned(), size, start: 0, bytes: Vec::new() })
    }

    /// Returns the file size in bytes.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Returns a corruption error for offset `at` of this file.
    pub(super) fn corrupt(&self, at: u64, detail: impl ToString) -> BlockError {
        BlockError::corrupt(&self.file, at, detail)
    }

    /// Returns exactly `len` bytes at offset `at`.
    pub(super) fn bytes(&mut self, at: u64, len: u64) -> Result<&[u8]> {
        if len > MAX_ITEM {
            return Err(
                self.corrupt(at, format!("item of {len} bytes exceeds the maximum of {MAX_ITEM}"))
            );
        }
        let end = at.checked_add(len).filter(|end| *end <= self.size);
        let end = end.ok_or_else(|| {
            self.corrupt(at, format!("item of {len} bytes extends past the end of the file"))
        })?;
        if at < self.start || end > self.start + self.bytes.len() as u64 {
            let ahead = len.max(READ_AHEAD).min(self.size - at);
            let read = self.files.read(&self.file, at..at + ahead);
            self.bytes = read.map_err(BlockError::io(&self.file))?;
            self.start = at;
            if (self.bytes.len() as u64) < len {
                return Err(self.corrupt(at, "short read"));
            }
        }
        let from = (at - self.start) as usize;
        Ok(&self.bytes[from..from + len as usize])
    }

    /// Returns up to `len` bytes at offset `at`, fewer at the end of the file.
    pub(super) fn up_to(&mut self, at: u64, len: u64) -> Result<&[u8]> {
        self.bytes(at, len.min(self.size.saturating_sub(at)))
    }

    /// Reads the length-prefixed item at offset `at`, and returns the item and the offset of the
    /// next item. `extra` is the number of bytes in the item that the length prefix excludes.
    pub(super) fn item(&mut self, at: u64, extra: u64) -> Result<(&[u8], u64)> {
        let mut front = self.up_to(at, 10)?;
        let all = front.len();
        let len = varve_model::varint::take_varint(&mut front);
        let begin = at + (all - front.len()) as u64;
        let len = len.map_err(|error| self.corrupt(at, error))?.saturating_add(extra);
        Ok((self.bytes(begin, len)?, begin.saturating_add(len)))
    }
}

/// Verifies and strips a trailing CRC-32C. Returns `None` on a mismatch.
pub(super) fn verify_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (content, sum) = bytes.split_last_chunk::<4>()?;
    (crc32c::crc32c(content) == u32::from_be_bytes(*sum)).then_some(content)
}
