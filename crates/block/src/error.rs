//! Errors from reading and writing blocks, and their [`ErrorKind`](varve_model::ErrorKind)s.
//!
//! Bytes read from a bucket are untrusted. Invalid data causes [`BlockError::Corrupt`], never a
//! panic.

use varve_model::format::UnsupportedFormat;
use varve_model::{Error, ErrorKind, Labels};

use crate::chunk::ChunkError;

/// An error from reading or writing a block.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    /// An operation on a local file failed.
    #[error("failed to {action} {path}: {source}")]
    Io {
        /// The failed operation, such as "open" or "write".
        action: &'static str,
        /// The path of the file.
        path: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A file of the block could not be fetched from the store.
    #[error("failed to read {file}: {message}")]
    Read {
        /// The file name within the block.
        file: String,
        /// The kind of the store's error.
        kind: ErrorKind,
        /// The store's error message.
        message: String,
    },
    /// A file has invalid contents.
    #[error("{file} is corrupt: {detail}")]
    Corrupt {
        /// The file name within the block.
        file: String,
        /// A description of the corruption.
        detail: String,
    },
    /// A chunk failed to decode.
    #[error("chunk is corrupt: {0}")]
    Chunk(#[from] ChunkError),
    /// A series was pushed out of order or more than once.
    #[error("series {next} must come after {previous} in block order")]
    Order {
        /// The previously pushed series.
        previous: Labels,
        /// The rejected series.
        next: Labels,
    },
    /// The pushed data violates a rule of the block format.
    #[error("failed to write series {labels}: {detail}")]
    Invalid {
        /// The labels of the series.
        labels: Labels,
        /// A description of the violation.
        detail: String,
    },
    /// The block's format version is too old or too new for this build.
    #[error("failed to read block {id}: {source}")]
    Version {
        /// The block ID.
        id: String,
        /// The block's version and the supported version.
        source: UnsupportedFormat,
    },
    /// A file could not be encoded.
    #[error("failed to write {file}: {detail}")]
    Encode {
        /// The file name within the block.
        file: String,
        /// The encoder's error message.
        detail: String,
    },
}

impl BlockError {
    /// Returns the error kind, which determines how the caller handles the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound => {
                ErrorKind::NotFound
            }
            Self::Io { .. } => ErrorKind::Unavailable,
            Self::Read { kind, .. } => *kind,
            Self::Corrupt { .. } | Self::Chunk(_) => ErrorKind::Corrupt,
            Self::Order { .. } | Self::Invalid { .. } => ErrorKind::Invalid,
            Self::Version { .. } | Self::Encode { .. } => ErrorKind::Internal,
        }
    }

    /// Returns whether a file is corrupt or missing, as opposed to temporarily unavailable.
    pub fn is_damage(&self) -> bool {
        matches!(self.kind(), ErrorKind::Corrupt | ErrorKind::NotFound)
    }

    /// Creates an error for a failed fetch of `file`, with the store's error kind and message.
    pub fn read(file: &str, kind: ErrorKind, message: impl std::fmt::Display) -> Self {
        Self::Read { file: file.to_owned(), kind, message: message.to_string() }
    }

    /// Creates an error for invalid contents of `file`.
    pub fn corrupt(file: &str, detail: impl std::fmt::Display) -> Self {
        Self::Corrupt { file: file.to_owned(), detail: detail.to_string() }
    }

    pub(crate) fn io(
        action: &'static str,
        path: &std::path::Path,
    ) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { action, path: path.display().to_string(), source }
    }
}

/// The result of a block operation.
pub type Result<T, E = BlockError> = std::result::Result<T, E>;

impl From<BlockError> for Error {
    fn from(e: BlockError) -> Self {
        Self::new(e.kind(), e.to_string())
    }
}
