//! A handle to an open sealed file.
//!
//! A file that the manifest no longer lists is deleted only after its last reader drops the handle.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use varve_disk::DiskFile;

use crate::chunk::kind::Kind;
use crate::{HeadError, Result};

/// An immutable chunk file of a seal, open for reading.
pub(crate) struct SealFile {
    /// File ID, unique within the partition.
    pub(crate) id: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
    /// File size in bytes.
    pub(crate) len: u64,
    /// The sections of the file. Each describes a group of chunks with the same kind, window and
    /// cut.
    pub(crate) sections: Vec<Section>,
    /// The first error that showed the file to be corrupt or unreadable.
    pub(crate) damage: OnceLock<String>,
}

/// The kind, window and cut that a group of chunks in one file have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) kind: Kind,
    pub(crate) window: i64,
    /// A log index from which the cut of the section's chunks can be looked up. It is the highest
    /// `last_index` of these chunks, which all belong to the same cut.
    pub(crate) index: u64,
}

impl SealFile {
    /// Reads exactly `len` bytes.
    pub(crate) fn read(&self, offset: u64, len: usize) -> Result<Vec<u8>> {
        self.read_to(offset, len, Vec::new())
    }

    /// Like [`Self::read`], but reuses the allocation of `bytes`.
    pub(crate) fn read_to(&self, offset: u64, len: usize, mut bytes: Vec<u8>) -> Result<Vec<u8>> {
        bytes.resize(len, 0);
        let read = self.file.read_at(offset, &mut bytes);
        let read = read.map_err(|error| self.damaged(HeadError::io("read", &self.path)(error)))?;
        if read < len {
            let detail = format!("expected {len} bytes, but the file ends after {read}");
            return Err(self.corrupt(offset, detail));
        }
        Ok(bytes)
    }

    /// Records and returns the error for corrupt data at `offset`.
    pub(crate) fn corrupt(&self, offset: u64, detail: String) -> HeadError {
        self.damaged(HeadError::corrupt(&self.path, offset, detail))
    }

    /// Records `error` as damage to this file, and returns it.
    pub(crate) fn damaged(&self, error: HeadError) -> HeadError {
        self.damage.get_or_init(|| error.to_string());
        error
    }

    /// Returns whether the file has chunks in the window ending at `window`.
    pub(crate) fn holds(&self, window: i64) -> bool {
        self.sections.iter().any(|s| s.window == window)
    }
}

impl fmt::Debug for SealFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealFile({})", self.path.display())
    }
}
