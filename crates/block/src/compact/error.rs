//! Errors of a compaction: those of a source, and those of this machine.

use ulid::Ulid;
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind};

use crate::BlockError;

/// Why blocks were not compacted.
#[derive(Debug, thiserror::Error)]
pub enum CompactError {
    /// A source cannot be read. Its [kind](Self::kind) says whether it is
    /// damaged or the bucket is away.
    #[error("block {block}: {error}")]
    Source {
        /// The source.
        block: Ulid,
        /// What is wrong with it.
        error: BlockError,
    },
    /// A block cannot be written.
    #[error("write a compacted block: {0}")]
    Output(#[source] BlockError),
    /// There are too many sources.
    #[error("{found} blocks to compact at once, the limit is {limit}")]
    TooMany {
        /// How many there are.
        found: usize,
        /// The most there may be.
        limit: usize,
    },
    /// A source has neither raw samples nor the windows that are wanted.
    #[error("block {block} cannot be compacted to resolution {resolution}")]
    Resolution {
        /// The source.
        block: Ulid,
        /// The resolution that is wanted.
        resolution: Resolution,
    },
}

impl CompactError {
    pub(super) fn source(block: Ulid, error: BlockError) -> Self {
        Self::Source { block, error }
    }

    /// What a caller should do about this error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Source { error, .. } | Self::Output(error) => error.kind(),
            Self::TooMany { .. } | Self::Resolution { .. } => ErrorKind::Invalid,
        }
    }
}

impl From<CompactError> for Error {
    fn from(e: CompactError) -> Self {
        Self::new(e.kind(), e.to_string())
    }
}
