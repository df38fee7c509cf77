//! Reading sealed chunks one behind the other.
//!
//! Files hold series by metric, some thousands at a time, so that a select finds
//! a few dozen that it wants side by side. So who reads right behind where it
//! read before gets more than it asks for, and the next from there.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::Result;
use crate::file::SealFile;

/// Bytes that are read at once where more is likely to be wanted.
const AHEAD: usize = 16 << 10;
/// How far behind the last chunk the next one may be to be likely: to copy more
/// than this costs more than to ask the kernel once more.
const NEAR: u64 = AHEAD as u64 / 4;
/// Bytes of one allocation for chunks.
const ARENA: usize = 4 << 10;

/// What one reader has read last of each file.
#[derive(Default)]
pub(crate) struct Runs {
    runs: Vec<Run>,
    /// Where the next chunks are copied to: many share an allocation.
    arena: BytesMut,
}

/// A part of a file.
struct Run {
    file: Arc<SealFile>,
    offset: u64,
    bytes: Vec<u8>,
    /// Where the chunk ended that was asked for last.
    end: u64,
}

impl Runs {
    /// Exactly `len` bytes of a file.
    pub(crate) fn read(&mut self, file: &Arc<SealFile>, offset: u64, len: usize) -> Result<Bytes> {
        let at = self.runs.iter().position(|run| Arc::ptr_eq(&run.file, file));
        let at = at.unwrap_or_else(|| {
            self.runs.push(Run {
                file: Arc::clone(file),
                offset,
                bytes: Vec::new(),
                end: u64::MAX,
            });
            self.runs.len() - 1
        });
        let run = &mut self.runs[at];
        let near = offset.checked_sub(run.end).is_some_and(|gap| gap < NEAR);
        run.end = offset.saturating_add(len as u64);
        if run.get(offset, len).is_none() {
            let left = usize::try_from(file.len.saturating_sub(offset)).unwrap_or(usize::MAX);
            let more = if near { AHEAD.min(left) } else { 0 };
            let used = std::mem::take(&mut run.bytes);
            run.bytes = file.read_to(offset, len.max(more), used)?;
            run.offset = offset;
        }
        if self.arena.capacity() < len {
            self.arena = BytesMut::with_capacity(len.max(ARENA));
        }
        self.arena.extend_from_slice(run.get(offset, len).unwrap_or_default());
        Ok(self.arena.split().freeze())
    }
}

impl Run {
    fn get(&self, offset: u64, len: usize) -> Option<&[u8]> {
        let at = usize::try_from(offset.checked_sub(self.offset)?).ok()?;
        self.bytes.get(at..at.checked_add(len)?)
    }
}
