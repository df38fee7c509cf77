//! WAL errors.
//!
//! Errors are cheap to clone, because one failed sync fails every append that was waiting for it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use varve_model::ErrorKind;
use varve_model::format::UnsupportedFormat;

use crate::Position;

/// A WAL error. [`LogError::kind`] classifies it for callers.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    /// The disk has no space for another segment. Nothing was acknowledged, and the append can be
    /// retried once space is freed.
    #[error("failed to {action} in {}: disk full", path.display())]
    Full {
        /// The directory or file that could not grow.
        path: PathBuf,
        /// The operation that failed.
        action: &'static str,
    },
    /// The limit on open files is reached. Nothing was acknowledged, and the append can be retried
    /// once other files are closed.
    #[error("failed to {action} in {}: too many open files (ulimit -n)", path.display())]
    OpenFiles {
        /// The WAL directory.
        path: PathBuf,
        /// The operation that failed.
        action: &'static str,
    },
    /// The WAL is closed, either by a shutdown or by a failed write or sync. After a failure the
    /// process should exit and recover.
    #[error("WAL is closed: {reason}")]
    Closed {
        /// The first failure, or a note that the WAL was shut down.
        reason: Arc<str>,
    },
    /// Synced data does not match the data that was written.
    #[error("WAL is corrupt: {} at offset {offset}: {detail}", path.display())]
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
        /// File offset of the first corrupt byte range.
        offset: u64,
        /// Description of the corruption.
        detail: String,
    },
    /// A segment is intact, but its format is too old or too new for this build.
    #[error("failed to read WAL segment {}: {source}", path.display())]
    Format {
        /// The segment file.
        path: PathBuf,
        /// The segment's format and the supported format.
        source: UnsupportedFormat,
    },
    /// The requested entries have been purged.
    #[error(
        "partition {partition}: entry {index} has been purged; the log starts at entry {first}"
    )]
    Purged {
        /// The partition number.
        partition: u32,
        /// Index of the first requested entry.
        index: u64,
        /// Index of the first available entry.
        first: u64,
    },
    /// The log was truncated, possibly removing entries that the subscriber has already received.
    #[error("partition {partition}: the log was truncated during a subscription")]
    Truncated {
        /// The partition number.
        partition: u32,
    },
    /// The entry's position does not directly follow the end of the log. Nothing was written.
    #[error("partition {partition}: {given} cannot follow {last}")]
    Misplaced {
        /// The partition number.
        partition: u32,
        /// The requested position.
        given: Position,
        /// The position of the last entry in the log.
        last: Position,
    },
    /// This replica is not the partition's leader. There may be no leader at all.
    #[error("this replica is not the leader of partition {partition}")]
    NotLeader {
        /// The partition number.
        partition: u32,
    },
    /// The payload is too large for a segment.
    #[error("WAL entry of {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// Payload size in bytes.
        size: usize,
        /// Maximum payload size in bytes.
        limit: usize,
    },
    /// A system call failed.
    #[error("failed to {action} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: Arc<std::io::Error>,
    },
}

impl LogError {
    /// Returns the error's kind, which determines how callers handle it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Full { .. }
            | Self::OpenFiles { .. }
            | Self::Closed { .. }
            | Self::NotLeader { .. } => ErrorKind::Unavailable,
            Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Purged { .. } => ErrorKind::NotFound,
            Self::Truncated { .. } => ErrorKind::Conflict,
            Self::TooLarge { .. } => ErrorKind::TooLarge,
            Self::Format { .. } | Self::Misplaced { .. } | Self::Io { .. } => ErrorKind::Internal,
        }
    }

    pub(crate) fn io(action: &'static str, path: &Path, source: std::io::Error) -> Self {
        Self::Io { action, path: path.to_owned(), source: Arc::new(source) }
    }
}
