//! The envelope of the index file: checksummed frames, which are written and read one at a time.
//!
//! Each checksum also covers all earlier frames. A power failure can leave blocks of an earlier index
//! file in the new one, and their frames are then invalid.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use varve_disk::{Disk, DiskFile};

use super::MAGIC;
use crate::codec::{DecodeError, Reader};
use crate::seal::magic::Magic;
use crate::seal::names::malformed;
use crate::{HeadError, Result};

/// Size of the length and the checksum that precede the body of a frame, in bytes.
const HEADER: usize = 8 + 4;

/// An open index file, and the offset of its next frame.
pub(super) struct Frames<'a> {
    path: &'a Path,
    file: Arc<dyn DiskFile>,
    pub(super) offset: u64,
    /// The checksum of the bodies of all frames so far.
    crc: u32,
    /// The body of the last frame that was read.
    body: Vec<u8>,
}

impl<'a> Frames<'a> {
    pub(super) fn create(disk: &dyn Disk, path: &'a Path) -> Result<Self> {
        let file = disk.create(path).map_err(HeadError::io("create", path))?;
        let magic = MAGIC.encode();
        file.write_at(0, &[IoSlice::new(&magic)]).map_err(HeadError::io("write", path))?;
        Ok(Self { path, file, offset: Magic::LEN as u64, crc: 0, body: Vec::new() })
    }

    pub(super) fn open(disk: &dyn Disk, path: &'a Path) -> Result<Self> {
        let file = disk.open(path).map_err(HeadError::io("open", path))?;
        let mut frames = Self { path, file, offset: 0, crc: 0, body: Vec::new() };
        MAGIC.check(frames.take(Magic::LEN as u64)?, path)?;
        Ok(frames)
    }

    /// Appends a frame, and clears `body`.
    pub(super) fn write(&mut self, body: &mut Vec<u8>) -> Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, body);
        let len = body.len() as u64;
        let (len_bytes, crc_bytes) = (len.to_le_bytes(), self.crc.to_le_bytes());
        let parts = [&len_bytes[..], &crc_bytes, body].map(IoSlice::new);
        self.file.write_at(self.offset, &parts).map_err(HeadError::io("write", self.path))?;
        self.offset += HEADER as u64 + len;
        body.clear();
        Ok(())
    }

    /// Reads and verifies the next frame, and passes its body to `decode`.
    pub(super) fn read<T>(
        &mut self,
        decode: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
    ) -> Result<T> {
        let (path, start) = (self.path, self.offset);
        let bad = malformed(path, start);
        let mut header = Reader::new(self.take(HEADER as u64)?);
        let (len, crc) = (header.fixed_u64().map_err(&bad)?, header.fixed_u32().map_err(&bad)?);
        let previous = std::mem::replace(&mut self.crc, crc);
        let body = self.take(len)?;
        if crc32c::crc32c_append(previous, body) != crc {
            return Err(HeadError::corrupt(path, start, "frame checksum mismatch"));
        }
        decode(&mut Reader::new(body)).map_err(bad)
    }

    fn take(&mut self, len: u64) -> Result<&[u8]> {
        let truncated = || HeadError::corrupt(self.path, self.offset, "file is truncated");
        let end = self.file.len().map_err(HeadError::io("read", self.path))?;
        if len > end.saturating_sub(self.offset) {
            return Err(truncated());
        }
        self.body.resize(len as usize, 0);
        let read = self.file.read_at(self.offset, &mut self.body);
        if read.map_err(HeadError::io("read", self.path))? < self.body.len() {
            return Err(truncated());
        }
        self.offset += len;
        Ok(&self.body)
    }
}
