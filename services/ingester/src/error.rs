//! Ingester errors and their conversion to gRPC statuses.

use std::path::{Path, PathBuf};

use tonic::Status;
use varve_block::BlockError;
use varve_bucket::{BucketError, CatalogError};
use varve_head::HeadError;
use varve_model::ErrorKind;
use varve_runtime::memory::PoolExhausted;
use varve_wal::LogError;
use varve_wire::{convert::ConvertError, status};

/// An ingester error.
#[derive(Debug, thiserror::Error)]
pub enum IngesterError {
    /// The replica was just assigned to this ingester and is not open yet, or is no longer assigned
    /// to it.
    #[error("replica {0} is not open on this ingester")]
    NotOpen(u64),
    /// The partition has no leader: a majority of its replicas is unreachable, or an election is in
    /// progress.
    #[error("partition {0} has no leader")]
    NoLeader(u32),
    /// The partition is moving to a new replica group, and no majority of its former group has
    /// confirmed the new topology yet.
    #[error("partition {0} is moving, and too few of its previous ingesters are reachable")]
    Moving(u32),
    /// Queries of the tenant do not read this partition yet, so it cannot accept the tenant's
    /// samples.
    #[error(
        "failed to add partition {partition} to the partitions of tenant {tenant}: this needs the \
         bucket, the controller, and a majority of the tenant's first partition"
    )]
    OutOfReach {
        /// The tenant's name.
        tenant: String,
        /// The partition that the tenant has not used before.
        partition: u32,
    },
    /// The bucket still records that this ingester has stopped with no unshipped samples.
    #[error(
        "failed to revoke the record of this ingester's clean shutdown: the bucket is unavailable; \
         writes resume when it recovers"
    )]
    ShutdownRecorded,
    /// The WAL or a sealed file is corrupt or missing, and no other node has some of its samples.
    #[error(
        "{0}. No other node has these samples. Restore the files, or abandon the node's unshipped \
         samples: delete `ingester` and `cluster.json` in the data directory, start the node, and \
         run `varve cluster forget`"
    )]
    OnlyReplicaLost(String),
    /// Appends are refused because disk space is low.
    #[error(
        "disk is {used:.1}% full and {reserve:.1}% is reserved for writing in-memory samples to \
         disk; writes are refused at {limit:.1}% (ingester.disk_high_watermark) or when less than \
         the reserved space is free"
    )]
    DiskFull {
        /// Percentage of the disk in use.
        used: f64,
        /// Percentage of the disk reserved for sealing and shipping.
        reserve: f64,
        /// Percentage at which appends are refused.
        limit: f64,
    },
    /// In-flight appends have exhausted their memory budget.
    #[error("too many in-flight appends: {0}")]
    Overloaded(PoolExhausted),
    /// Samples arrive faster than they are sealed.
    #[error(
        "samples arrive faster than they are sealed: {used} bytes are unsealed, and the limit is \
         {limit} (twice ingester.seal_memory_threshold)"
    )]
    SealsBehind {
        /// Unsealed bytes of all replicas.
        used: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// The snapshots of in-flight reads have exhausted their memory budget.
    #[error("in-flight reads select too many series: {0}; retry the query")]
    ReadsOverloaded(PoolExhausted),
    /// A select matches more series than its request allows.
    #[error("more than {0} series match")]
    TooManySeries(u64),
    /// A check for lost catalog commits has timed out, or a loss could not be recorded.
    #[error(transparent)]
    CatalogCheck(varve_model::Error),
    /// The request is malformed.
    #[error(transparent)]
    Request(#[from] ConvertError),
    /// A head operation failed.
    #[error(transparent)]
    Head(#[from] HeadError),
    /// A WAL operation failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A block could not be built.
    #[error("failed to build block: {0}")]
    Block(#[from] BlockError),
    /// A block upload failed.
    #[error("failed to ship block: {0}")]
    Bucket(#[from] BucketError),
    /// A catalog read or commit failed.
    #[error("failed to ship block: {0}")]
    Catalog(#[from] CatalogError),
    /// A local file operation failed.
    #[error("failed to {action} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// Another process has locked the data directory.
    #[error("data directory {} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// A metric with the same name is already registered.
    #[error("failed to register metrics: {0}")]
    Metrics(#[from] prometheus::Error),
    /// A setting is invalid.
    #[error("{0}")]
    Config(String),
    /// A task was canceled by the shutdown, or panicked.
    #[error("{0} was interrupted")]
    Interrupted(&'static str),
    /// An error injected by a test failpoint.
    #[error("failpoint {0}")]
    Failpoint(&'static str),
}

impl IngesterError {
    /// Returns the error's kind, which determines how callers handle it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotOpen(_)
            | Self::NoLeader(_)
            | Self::Moving(_)
            | Self::OutOfReach { .. }
            | Self::ShutdownRecorded
            | Self::DiskFull { .. }
            | Self::Overloaded(_)
            | Self::SealsBehind { .. }
            | Self::ReadsOverloaded(_)
            | Self::Interrupted(_)
            | Self::Failpoint(_) => ErrorKind::Unavailable,
            Self::OnlyReplicaLost(_) => ErrorKind::Corrupt,
            Self::TooManySeries(_) => ErrorKind::TooLarge,
            Self::CatalogCheck(error) => error.kind,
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

    /// Returns whether this error, from opening a replica, means that its files are corrupt or
    /// missing.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            // The log starts after the last seal if the seal's manifest is missing.
            Self::Head(HeadError::Log(LogError::Purged { .. })) => true,
            Self::Head(HeadError::Io { source, .. }) => {
                source.kind() == std::io::ErrorKind::NotFound
            }
            _ => self.kind() == ErrorKind::Corrupt,
        }
    }

    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }
}

impl From<IngesterError> for Status {
    fn from(error: IngesterError) -> Self {
        status::status(error.kind(), error.to_string())
    }
}

/// The result type of ingester operations.
pub(crate) type Result<T, E = IngesterError> = std::result::Result<T, E>;
