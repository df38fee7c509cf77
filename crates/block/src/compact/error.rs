//! Compaction errors, which distinguish unreadable sources from local failures.

use ulid::Ulid;
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind};

use crate::BlockError;

/// A compaction error.
#[derive(Debug, thiserror::Error)]
pub enum CompactError {
    /// A source block could not be read. The [kind](Self::kind) distinguishes corruption from an
    /// unavailable bucket.
    #[error("failed to read source block {block}: {error}")]
    Source {
        /// The ID of the source block.
        block: Ulid,
        /// The read error.
        error: BlockError,
    },
    /// An output block could not be written.
    #[error("failed to write compacted block: {0}")]
    Output(#[source] BlockError),
    /// The labels exceed their memory limit. A narrower hash range may fit.
    #[error(
        "failed to compact blocks: their labels need more than {limit} bytes of memory \
         (compactor.max_label_memory)"
    )]
    LabelMemory {
        /// The limit in bytes.
        limit: u64,
    },
    /// The labels of a single block are too large for this process.
    #[error(
        "failed to read block {block}: its labels need {needed} bytes of memory, but the memory limit \
         of the process allows only {limit}"
    )]
    ScanMemory {
        /// The ID of the source block.
        block: Ulid,
        /// The estimated memory in bytes.
        needed: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// There are too many source blocks.
    #[error("cannot compact {found} blocks at once, the limit is {limit}")]
    TooMany {
        /// The number of source blocks.
        found: usize,
        /// The maximum number of source blocks.
        limit: usize,
    },
    /// A source block is neither raw nor a rollup of the target resolution.
    #[error("block {block} cannot be compacted to resolution {resolution}")]
    Resolution {
        /// The ID of the source block.
        block: Ulid,
        /// The target resolution.
        resolution: Resolution,
    },
}

impl CompactError {
    pub(super) fn source(block: Ulid, error: BlockError) -> Self {
        Self::Source { block, error }
    }

    /// Returns the error kind, which determines how the caller handles the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Source { error, .. } | Self::Output(error) => error.kind(),
            Self::LabelMemory { .. } | Self::ScanMemory { .. } => ErrorKind::Unavailable,
            Self::TooMany { .. } | Self::Resolution { .. } => ErrorKind::Invalid,
        }
    }
}

impl From<CompactError> for Error {
    fn from(e: CompactError) -> Self {
        Self::new(e.kind(), e.to_string())
    }
}
