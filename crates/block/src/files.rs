//! The trait through which block readers fetch byte ranges of a block's files.
//!
//! The store-gateway's implementation reads from the bucket through a cache. `LocalFiles` reads
//! from a local directory, for tools and tests.

use std::io::{Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::PathBuf;

use async_trait::async_trait;
use bytes::Bytes;

use crate::{BlockError, Result};

/// A source of byte ranges from the files of one block.
#[async_trait]
pub trait BlockFiles: Send + Sync {
    /// Reads exactly the bytes in `range` from `file`. A range past the end of the file is an
    /// error.
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes>;

    /// Loads a range into the cache, so that a later read of it needs no request. Does nothing if
    /// there is no cache.
    async fn prefetch(&self, _file: &str, _range: Range<u64>) -> Result<()> {
        Ok(())
    }

    /// Drops any cached copy of a range whose bytes have failed verification.
    fn discard(&self, _file: &str, _range: Range<u64>) {}

    /// Reports that a file is missing or fails verification, even when it is read again.
    fn report_damage(&self) {}
}

/// The files of a block in a local directory. File I/O is synchronous and blocks the calling
/// thread.
#[derive(Clone, Debug)]
pub struct LocalFiles {
    dir: PathBuf,
}

impl LocalFiles {
    /// Creates an accessor for the block in `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }
}

#[async_trait]
impl BlockFiles for LocalFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes> {
        let path = self.dir.join(file);
        let mut handle = std::fs::File::open(&path).map_err(BlockError::io("open", &path))?;
        let size = handle.metadata().map_err(BlockError::io("stat", &path))?.len();
        if range.end > size || range.start > range.end {
            let detail = format!(
                "range {}..{} is out of bounds for a file of {size} bytes",
                range.start, range.end
            );
            return Err(BlockError::corrupt(file, detail));
        }
        handle.seek(SeekFrom::Start(range.start)).map_err(BlockError::io("seek", &path))?;
        let mut out = vec![0; (range.end - range.start) as usize];
        handle.read_exact(&mut out).map_err(BlockError::io("read", &path))?;
        Ok(out.into())
    }
}
