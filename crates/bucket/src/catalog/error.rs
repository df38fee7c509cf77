//! Catalog errors and their [`ErrorKind`](varve_model::ErrorKind)s.

use std::sync::Arc;

use ulid::Ulid;
use varve_model::format::UnsupportedFormat;
use varve_model::shell::option;
use varve_model::{Error, ErrorKind, TenantId};

use crate::BucketError;

/// A catalog error. It is cheap to clone, because all changes in a failed batch get the same error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CatalogError {
    /// A change that depends on the whole catalog version was overtaken by another commit.
    #[error("the catalog of tenant {tenant} has changed in the meantime")]
    Changed {
        /// The tenant.
        tenant: TenantId,
    },
    /// A bucket operation failed. If this is returned by a commit, the outcome is unknown and the
    /// caller should retry.
    #[error(transparent)]
    Bucket(Arc<BucketError>),
    /// The requested catalog version was garbage collected, or the reader held it for longer than
    /// `catalog.max_pin_duration`. The reader must switch to a newer version.
    #[error(
        "catalog version {version} of tenant {tenant} is no longer available (garbage collected \
         up to version {floor})"
    )]
    VersionGone {
        /// The tenant that owns the catalog.
        tenant: TenantId,
        /// The requested version.
        version: u64,
        /// The highest version known to be garbage collected.
        floor: u64,
    },
    /// A leaf of the reader's catalog version does not exist. Usually, the version was garbage
    /// collected. If the version is the newest, the catalog is damaged.
    #[error(
        "{path} is missing, but catalog version {version} refers to it; if this error persists, \
         run `varve tools bucket rebuild-catalog {}` with the bucket settings of a node",
        option("--tenants", .tenant.as_str())
    )]
    LeafMissing {
        /// The tenant that owns the catalog.
        tenant: TenantId,
        /// The reader's version.
        version: u64,
        /// The object path of the leaf.
        path: String,
    },
    /// No such version has been committed yet.
    #[error("catalog version {version} of tenant {tenant} does not exist")]
    NoSuchVersion {
        /// The tenant that owns the catalog.
        tenant: TenantId,
        /// The requested version.
        version: u64,
    },
    /// A block that the change replaces or depends on is no longer in the catalog. The caller must
    /// plan the change again.
    #[error("block {id} is not in catalog version {version}")]
    BlockGone {
        /// The block ID.
        id: Ulid,
        /// The version that does not list the block.
        version: u64,
    },
    /// An added rollup covers the same series and time as an existing one. The caller must plan the
    /// change again.
    #[error("rollup {id} overlaps existing rollup {other}")]
    Overlap {
        /// The ID of the added rollup.
        id: Ulid,
        /// The ID of the existing rollup.
        other: Ulid,
    },
    /// A file of an added block is missing from the bucket, or its size does not match the block's
    /// entry.
    #[error("failed to commit block {id}: file {file}: {detail}")]
    BlockFile {
        /// The block ID.
        id: Ulid,
        /// The file name.
        file: String,
        /// A description of the mismatch.
        detail: String,
    },
    /// The block is too old to commit, because garbage collection may soon delete it as an
    /// unreferenced block. The caller must build the block again with a new ID.
    #[error(
        "failed to commit block {id}: it was built {age_ms} ms ago, the limit is {limit_ms} ms \
         (half of catalog.orphan_min_age)"
    )]
    BlockTooOld {
        /// The block ID.
        id: Ulid,
        /// The block's age, in milliseconds.
        age_ms: i64,
        /// The age limit for committing a block, in milliseconds.
        limit_ms: i64,
    },
    /// The change is malformed or contradicts itself.
    #[error("invalid catalog change: {0}")]
    Invalid(String),
    /// The tenant has reached the limit on active deletions.
    #[error(
        "too many active deletions for tenant {tenant}: {count} deletions, {bytes} bytes of \
         selectors including the new one; the limits are {} deletions and {} bytes. Apply the \
         active deletions first (POST /api/v1/admin/tsdb/clean_tombstones), or use fewer and \
         shorter selectors",
        limits.0, limits.1
    )]
    TooManyDeletions {
        /// The tenant that owns the catalog.
        tenant: TenantId,
        /// The number of active deletions.
        count: usize,
        /// The total size of all selectors in bytes, including the rejected deletion's.
        bytes: usize,
        /// The maximum number of deletions and the maximum total selector size in bytes.
        limits: (usize, usize),
    },
    /// Every attempt conflicted with another committer until the commit timeout was reached.
    #[error(
        "failed to commit to the catalog of tenant {tenant}: {lost} conflicts with other \
         committers in {ms} ms"
    )]
    Contended {
        /// The tenant that owns the catalog.
        tenant: TenantId,
        /// Number of attempts that lost to another committer.
        lost: u32,
        /// Time spent, in milliseconds.
        ms: i64,
    },
    /// The tenant had a catalog, but none of its versions exists. See [`super::Catalog::recover`].
    #[error(
        "the catalog of tenant {tenant} is lost: wait for a compactor to rebuild it from the \
         blocks, or run `varve tools bucket rebuild-catalog`"
    )]
    Lost {
        /// The tenant that owns the catalog.
        tenant: TenantId,
    },
    /// A catalog object is corrupt.
    #[error("{path} is corrupt: {detail}")]
    Corrupt {
        /// The object path.
        path: String,
        /// A description of the corruption.
        detail: String,
    },
    /// The format of a catalog object or a block is too old or too new for this build.
    #[error("failed to read {path}: {source}")]
    Format {
        /// The object path.
        path: String,
        /// The object's format and the supported format.
        source: UnsupportedFormat,
    },
    /// A test failpoint was triggered.
    #[error("stopped at failpoint {0}")]
    Failpoint(&'static str),
    /// The commit task ended before it returned a result, so the outcome is unknown.
    #[error("the commit was aborted and its outcome is unknown")]
    Abandoned,
}

impl CatalogError {
    /// Returns the error's kind, which determines how a caller should handle it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Bucket(error) => error.kind(),
            Self::VersionGone { .. }
            | Self::LeafMissing { .. }
            | Self::Changed { .. }
            | Self::BlockGone { .. }
            | Self::Overlap { .. } => ErrorKind::Conflict,
            Self::NoSuchVersion { .. } => ErrorKind::NotFound,
            // Retrying the same change cannot succeed. The block must be built again.
            Self::BlockFile { .. } | Self::BlockTooOld { .. } | Self::Invalid(_) => {
                ErrorKind::Invalid
            }
            Self::TooManyDeletions { .. } => ErrorKind::Limited,
            Self::Contended { .. } | Self::Failpoint(_) | Self::Abandoned => ErrorKind::Unavailable,
            Self::Lost { .. } | Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Format { .. } => ErrorKind::Internal,
        }
    }

    /// Returns whether the reader's catalog version is no longer readable.
    pub fn is_version_gone(&self) -> bool {
        matches!(self, Self::VersionGone { .. } | Self::LeafMissing { .. })
    }
}

impl From<BucketError> for CatalogError {
    fn from(error: BucketError) -> Self {
        Self::Bucket(Arc::new(error))
    }
}

impl From<CatalogError> for Error {
    fn from(error: CatalogError) -> Self {
        Self::new(error.kind(), error.to_string())
    }
}

/// The result of a catalog operation.
pub type Result<T, E = CatalogError> = std::result::Result<T, E>;
