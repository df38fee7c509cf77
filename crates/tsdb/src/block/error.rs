//! Errors returned when reading or writing blocks.

use std::io;

use crate::ChunkError;

/// An error in reading or writing a TSDB block.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    /// A file could not be read or written. A missing file has the kind
    /// [`io::ErrorKind::NotFound`].
    #[error("{file}: {source}")]
    Io {
        /// The file's name within the block.
        file: String,
        /// The underlying object storage or disk error.
        source: io::Error,
    },
    /// A file's contents are invalid.
    #[error("{file} is corrupt at byte {at}: {detail}")]
    Corrupt {
        /// The file's name within the block.
        file: String,
        /// The byte offset of the invalid data.
        at: u64,
        /// A description of the problem.
        detail: String,
    },
    /// A file has an unsupported format version.
    #[error("{file} has unsupported format version {found} (supported: {known})")]
    Version {
        /// The file's name within the block.
        file: String,
        /// The version in the file.
        found: u64,
        /// The supported versions.
        known: &'static str,
    },
    /// A chunk could not be decoded or encoded.
    #[error("invalid chunk in series {labels}: {source}")]
    Chunk {
        /// The labels of the chunk's series.
        labels: varve_model::Labels,
        /// The underlying error.
        source: ChunkError,
    },
}

impl BlockError {
    pub(super) fn io(file: &str) -> impl FnOnce(io::Error) -> Self {
        let file = file.to_owned();
        move |source| Self::Io { file, source }
    }

    pub(super) fn corrupt(file: &str, at: u64, detail: impl ToString) -> Self {
        Self::Corrupt { file: file.to_owned(), at, detail: detail.to_string() }
    }

    /// Returns whether the error is caused by a missing file.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// The result of an operation on a block.
pub(super) type Result<T, E = BlockError> = std::result::Result<T, E>;
