//! Access to the files of a block, independent of where they are stored.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::PathBuf;

/// Reads the files of one block by relative name, such as `chunks/000001`. All methods block the
/// calling thread.
pub trait BlockFiles: Send + Sync {
    /// Returns the file's size in bytes, or [`io::ErrorKind::NotFound`] if it does not exist.
    fn size(&self, file: &str) -> io::Result<u64>;

    /// Reads exactly the bytes in `range`. Fails if the file is shorter.
    fn read(&self, file: &str, range: Range<u64>) -> io::Result<Vec<u8>>;
}

/// The files of a block in a local directory.
#[derive(Clone, Debug)]
pub struct LocalFiles(PathBuf);

impl LocalFiles {
    /// Creates a handle to the block in `dir`, without opening any file.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self(dir.into())
    }
}

impl BlockFiles for LocalFiles {
    fn size(&self, file: &str) -> io::Result<u64> {
        Ok(std::fs::metadata(self.0.join(file))?.len())
    }

    fn read(&self, file: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut handle = File::open(self.0.join(file))?;
        handle.seek(SeekFrom::Start(range.start))?;
        let mut bytes = Vec::new();
        let want = range.end.saturating_sub(range.start);
        handle.take(want).read_to_end(&mut bytes)?;
        if (bytes.len() as u64) < want {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(bytes)
    }
}
