//! Read-ahead for sealed chunks.
//!
//! A sealed file stores series in groups of a few thousand, and each group is sorted by metric
//! name. A select therefore often needs dozens of adjacent chunks. If a read starts shortly after
//! the end of the previous one, extra bytes are buffered to serve the next reads.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::Result;
use crate::file::SealFile;

/// Number of bytes read at once when access looks sequential.
const READ_AHEAD_BYTES: usize = 16 << 10;
/// Maximum gap after the previous chunk for a read to count as sequential. Copying a larger gap
/// costs more than another system call.
const MAX_SEQUENTIAL_GAP: u64 = READ_AHEAD_BYTES as u64 / 4;
/// Size in bytes of each buffer that returned chunks are copied into. See `ReadAhead::arena`.
const ARENA_BYTES: usize = 4 << 10;

/// The read-ahead buffers of one reader, one per file.
#[derive(Default)]
pub(crate) struct ReadAhead {
    buffers: Vec<FileBuffer>,
    /// The buffer that returned chunks are copied into, so that many chunks share one allocation.
    arena: BytesMut,
}

/// A buffered range of a file.
struct FileBuffer {
    file: Arc<SealFile>,
    offset: u64,
    bytes: Vec<u8>,
    /// End offset of the most recently requested chunk.
    end: u64,
}

impl ReadAhead {
    /// Reads exactly `len` bytes at `offset` from `file`.
    pub(crate) fn read(&mut self, file: &Arc<SealFile>, offset: u64, len: usize) -> Result<Bytes> {
        let at = self.buffers.iter().position(|buffer| Arc::ptr_eq(&buffer.file, file));
        let at = at.unwrap_or_else(|| {
            self.buffers.push(FileBuffer {
                file: Arc::clone(file),
                offset,
                bytes: Vec::new(),
                end: u64::MAX,
            });
            self.buffers.len() - 1
        });
        let buffer = &mut self.buffers[at];
        let near = offset.checked_sub(buffer.end).is_some_and(|gap| gap < MAX_SEQUENTIAL_GAP);
        buffer.end = offset.saturating_add(len as u64);
        if buffer.get(offset, len).is_none() {
            let left = usize::try_from(file.len.saturating_sub(offset)).unwrap_or(usize::MAX);
            let more = if near { READ_AHEAD_BYTES.min(left) } else { 0 };
            let used = std::mem::take(&mut buffer.bytes);
            buffer.bytes = file.read_to(offset, len.max(more), used)?;
            buffer.offset = offset;
        }
        if self.arena.capacity() < len {
            self.arena = BytesMut::with_capacity(len.max(ARENA_BYTES));
        }
        self.arena.extend_from_slice(buffer.get(offset, len).unwrap_or_default());
        Ok(self.arena.split().freeze())
    }
}

impl FileBuffer {
    fn get(&self, offset: u64, len: usize) -> Option<&[u8]> {
        let at = usize::try_from(offset.checked_sub(self.offset)?).ok()?;
        self.bytes.get(at..at.checked_add(len)?)
    }
}
