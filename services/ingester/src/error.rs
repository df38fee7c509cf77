//! Errors of an ingester, and the statuses that callers get.

use std::path::{Path, PathBuf};

use tonic::Status;
use varve_block::BlockError;
use varve_bucket::{BucketError, CatalogError};
use varve_head::HeadError;
use varve_model::ErrorKind;
use varve_runtime::OverBudget;
use varve_wal::LogError;
use varve_wire::{convert::ConvertError, status};

/// An error of an ingester.
#[derive(Debug, thiserror::Error)]
pub enum IngesterError {
    /// The replica was given to this ingester a moment ago, or is not any more.
    #[error("replica {0} is not here yet, or not any more")]
    NotOpen(u64),
    /// A majority of the partition's replicas does not answer, or is electing a leader.
    #[error("no replica of partition {0} leads now")]
    NoLeader(u32),
    /// A majority of the group that had the partition before does not know of the new one.
    #[error("partition {0} moves, and too few of the ingesters that had it answer")]
    Moving(u32),
    /// The disk is so full that nothing more is taken.
    #[error(
        "disk is {used:.1} % full, and {reserve:.1} % are kept for the next seal and block: appends are refused from {limit:.1} % on, and while that much is not free (setting ingester.disk_high_water)"
    )]
    DiskFull {
        /// Percent in use.
        used: f64,
        /// Percent that sealing and shipping need.
        reserve: f64,
        /// Percent from which appends are refused.
        limit: f64,
    },
    /// The appends under way hold all room.
    #[error(
        "appends under way take {} bytes, {} of them the tenant's, the limit is {} (setting ingester.append_room)",
        .0.held, .0.by_owner, .0.limit
    )]
    Overloaded(OverBudget),
    /// The request is not well formed.
    #[error(transparent)]
    Request(#[from] ConvertError),
    /// A head failed.
    #[error(transparent)]
    Head(#[from] HeadError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A block could not be built.
    #[error("build block: {0}")]
    Block(#[from] BlockError),
    /// An upload failed.
    #[error("ship: {0}")]
    Bucket(#[from] BucketError),
    /// A commit failed.
    #[error("ship: {0}")]
    Catalog(#[from] CatalogError),
    /// A local file could not be used.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// What was attempted.
        doing: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The data folder belongs to another process.
    #[error("data folder {} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// Metrics of the same names are registered already.
    #[error("register metrics: {0}")]
    Metrics(#[from] prometheus::Error),
    /// A setting is not usable.
    #[error("{0}")]
    Config(String),
    /// A task was cut off by the end of the process, or panicked.
    #[error("{0} was cut off")]
    CutOff(&'static str),
    /// A failpoint of a test.
    #[error("failpoint {0}")]
    Failpoint(&'static str),
}

impl IngesterError {
    /// What a caller should do about it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotOpen(_)
            | Self::NoLeader(_)
            | Self::Moving(_)
            | Self::DiskFull { .. }
            | Self::Overloaded(_)
            | Self::CutOff(_)
            | Self::Failpoint(_) => ErrorKind::Unavailable,
            Self::Request(error) => error.kind(),
            Self::Head(error) => error.kind(),
            Self::Log(error) => error.kind(),
            Self::Block(error) => error.kind(),
            Self::Bucket(error) => error.kind(),
            Self::Catalog(error) => error.kind(),
            Self::Io { source, .. } if varve_disk::is_exhausted(source) => ErrorKind::Unavailable,
            Self::Io { .. } | Self::Metrics(_) => ErrorKind::Internal,
            Self::Config(_) | Self::InUse(_) => ErrorKind::Invalid,
        }
    }

    pub(crate) fn io(doing: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { doing, path, source }
    }
}

impl From<IngesterError> for Status {
    fn from(error: IngesterError) -> Self {
        status::status(error.kind(), error.to_string())
    }
}

/// The result of an ingester's work.
pub(crate) type Result<T, E = IngesterError> = std::result::Result<T, E>;
