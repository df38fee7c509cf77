//! Head errors and their [`ErrorKind`](varve_model::ErrorKind)s.
//!
//! Refused samples are not errors. They are reported in the append's outcome.

use std::path::{Path, PathBuf};

use varve_block::BlockError;
use varve_model::format::UnsupportedFormat;
use varve_model::{ErrorKind, Labels, TenantId};
use varve_runtime::Interrupted;
use varve_runtime::memory::PoolExhausted;
use varve_wal::LogError;

/// An error from a partition's head.
#[derive(Debug, thiserror::Error)]
pub enum HeadError {
    /// The appended bytes are not a valid batch.
    #[error("failed to decode batch: {0}")]
    Batch(String),
    /// A WAL or Raft log operation failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A sealed file is corrupt.
    #[error("sealed file {} is corrupt at offset {offset}: {detail}", path.display())]
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
        /// Byte offset of the corruption.
        offset: u64,
        /// Description of the corruption.
        detail: String,
    },
    /// A sealed file is intact, but its format is too old or too new for this build.
    #[error("failed to read sealed file {}: {source}", path.display())]
    Format {
        /// The sealed file.
        path: PathBuf,
        /// The file's format and the supported format.
        source: UnsupportedFormat,
    },
    /// A file could not be read or written.
    #[error("failed to {action} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A log entry cannot be applied. No later entry is applied either.
    #[error("failed to apply log entry {index}: {detail}")]
    Entry {
        /// Index of the entry in the partition's log.
        index: u64,
        /// The cause.
        detail: String,
    },
    /// Samples in memory or in a sealed file cannot be decoded.
    #[error("failed to decode samples of {labels}: {source}")]
    Samples {
        /// Labels of the affected series.
        labels: Labels,
        /// The decoding error.
        source: BlockError,
    },
    /// The cut does not exist, or its samples have already been dropped from the head.
    #[error(
        "cut {number} of the window ending at {window_end} does not exist or has been released"
    )]
    NoCut {
        /// End of the window, in milliseconds since the Unix epoch.
        window_end: i64,
        /// The requested cut number.
        number: u64,
    },
    /// A cut was reported as shipped without a catalog version for one of its tenants.
    #[error(
        "cut {number} of the window ending at {window_end} has samples of tenant {tenant}, but \
         no catalog version was given for that tenant"
    )]
    NotShipped {
        /// End of the window, in milliseconds since the Unix epoch.
        window_end: i64,
        /// The cut number.
        number: u64,
        /// The tenant that has no catalog version.
        tenant: TenantId,
    },
    /// The batch's samples were dropped as duplicates of a write from the other server of an HA
    /// pair, but that write may have failed. The sender must retry.
    #[error(
        "samples were dropped as duplicates of another HA replica's write, but that write failed; \
         retry the request"
    )]
    HaOriginalLost,
    /// The backlog of an HA server needs earlier samples that cannot be read now. The sender must
    /// retry.
    #[error(
        "failed to compare the backlog of an HA replica with earlier samples, because their source \
         is busy or unavailable; retry the request"
    )]
    HaReadsBusy,
    /// The exemplars that a read selects exceed its memory.
    #[error("the request selects too many exemplars: {0}; select fewer series or a shorter range")]
    TooManyExemplars(PoolExhausted),
    /// The request of a read has ended.
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
    /// New series need memory that in-flight appends or moved partitions still hold. The sender must
    /// retry.
    #[error(
        "the memory for new series is held by in-flight appends or by moved partitions \
         (ingester.max_series_memory); retry the request"
    )]
    MemoryInUse,
    /// A limit would refuse a series that an earlier head may still hand over. The sender must retry.
    #[error(
        "a series limit or ingester.max_series_memory is reached, and the partition is still \
         receiving its existing series after a split, move or restart; retry the request"
    )]
    HandoverPending,
    /// The partition has moved to another replica group.
    #[error(
        "partition {0} has moved to another replica group; this head no longer accepts batches"
    )]
    Ended(u32),
    /// The partition has stopped applying its log.
    #[error("partition {partition} is stopped: {reason}")]
    Stopped {
        /// The partition number.
        partition: u32,
        /// The first failure.
        reason: String,
    },
}

impl HeadError {
    /// Returns the error's kind, which determines how callers handle it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Batch(_) => ErrorKind::Invalid,
            Self::Log(error) => error.kind(),
            Self::Corrupt { .. } | Self::Entry { .. } => ErrorKind::Corrupt,
            Self::Io { source, .. } if varve_disk::is_exhausted(source) => ErrorKind::Unavailable,
            Self::Format { .. } | Self::Io { .. } => ErrorKind::Internal,
            Self::Samples { source, .. } => source.kind(),
            Self::TooManyExemplars(cause) if cause.scope == "request" => ErrorKind::Execution,
            Self::TooManyExemplars(_) | Self::HandoverPending => ErrorKind::Unavailable,
            Self::Interrupted(_) => ErrorKind::Canceled,
            Self::NoCut { .. } => ErrorKind::NotFound,
            Self::NotShipped { .. } => ErrorKind::Invalid,
            Self::HaOriginalLost
            | Self::HaReadsBusy
            | Self::MemoryInUse
            | Self::Ended(_)
            | Self::Stopped { .. } => ErrorKind::Unavailable,
        }
    }

    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source }
    }

    pub(crate) fn corrupt(path: &Path, offset: u64, detail: impl std::fmt::Display) -> Self {
        Self::Corrupt { path: path.to_owned(), offset, detail: detail.to_string() }
    }
}

/// The result type of head operations.
pub type Result<T, E = HeadError> = std::result::Result<T, E>;
