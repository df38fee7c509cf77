//! Import and export errors.

use std::path::Path;

use varve_bucket::{BucketError, CatalogError};

/// An error of an import or export.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// A local file operation failed.
    #[error("failed to {action} {path}: {source}")]
    Io {
        /// The operation, such as `read`.
        action: &'static str,
        /// The path of the file or directory.
        path: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The source or destination cannot be used.
    #[error("{location}: {detail}")]
    Location {
        /// The path or URL.
        location: String,
        /// The reason why it cannot be used.
        detail: String,
    },
    /// An import would double, merge, drop or leak data. Each entry is one reason.
    #[error("refusing to import:\n  {}", .0.join("\n  "))]
    Refused(Vec<String>),
    /// Queries would ignore the imported samples in this number of rollup windows.
    #[error(
        "queries would ignore the samples in {0} partly filled rollup windows, because the raw \
         samples of these windows have expired. If the windows come from an import of the other \
         server of an HA pair, undo that import, and import both servers in one command"
    )]
    PartialWindows(u64),
    /// One of several blocks or files failed.
    #[error("{path}: {source}")]
    AtPath {
        /// The path of the block or file, relative to the source or destination.
        path: String,
        /// The error for that block or file.
        source: Box<MigrateError>,
    },
    /// A Prometheus TSDB block could not be read or written.
    #[error(transparent)]
    Tsdb(#[from] varve_tsdb::block::BlockError),
    /// A sample's timestamp is outside the range that Varve can store.
    #[error(
        "series {labels} has a sample at {time} ms since the epoch, outside the supported range \
         of ±{max} ms"
    )]
    Time {
        /// The labels of the series.
        labels: varve_model::Labels,
        /// The sample's timestamp, in milliseconds since the epoch.
        time: i64,
        /// The maximum supported distance from the epoch, in milliseconds.
        max: i64,
    },
    /// The samples of an ingester could not be read.
    #[error("failed to read from ingester {address}: {cause}")]
    Ingester {
        /// The ingester's gRPC address.
        address: String,
        /// The human-readable cause.
        cause: String,
    },
    /// The destination tenant of an import is deleted, or the state of the tenant is unknown.
    #[error(transparent)]
    Tenant(varve_model::Error),
    /// An export cannot read all samples that the ingesters have acknowledged.
    #[error(
        "failed to read unshipped samples: {0}; run the export where the ingesters are reachable, \
         or pass --bucket-only to export only shipped samples"
    )]
    Unshipped(String),
    /// Rows could not be assembled for a Parquet file.
    #[error("failed to build Parquet rows: {0}")]
    Arrow(#[from] arrow_schema::ArrowError),
    /// A Parquet file could not be written.
    #[error("failed to write Parquet file: {0}")]
    Parquet(#[from] parquet::errors::ParquetError),
    /// The file of an earlier Parquet export cannot be merged with new rows.
    #[error(
        "failed to read the archived file: {0}; restore the file, or move it away to export the \
         day again"
    )]
    Archive(String),
    /// A selector for stored series could not be built.
    #[error("failed to select stored series: {0}")]
    Matcher(#[from] varve_model::MatcherError),
    /// An import cannot be undone, because a block contains both its samples and other samples.
    #[error(
        "failed to undo the import in tenant {tenant}: compaction has merged its samples with \
         other data in block {block}; if that data comes from another import, pass both IDs; \
         otherwise, use /api/v1/admin/tsdb/delete_series to delete samples by selector and time range"
    )]
    Merged {
        /// The tenant that owns the block.
        tenant: varve_model::TenantId,
        /// The ID of the merged block.
        block: ulid::Ulid,
    },
    /// A block in Varve's bucket could not be read.
    #[error("failed to read block {block} of tenant {tenant} from Varve's bucket: {source}")]
    StoredBlock {
        /// The tenant that owns the block.
        tenant: varve_model::TenantId,
        /// The ID of the block.
        block: ulid::Ulid,
        /// The underlying error.
        source: Box<varve_block::BlockError>,
    },
    /// A Varve block could not be decoded or written.
    #[error(transparent)]
    Block(#[from] varve_block::BlockError),
    /// A bucket operation failed.
    #[error(transparent)]
    Bucket(Box<BucketError>),
    /// A catalog operation failed.
    #[error(transparent)]
    Catalog(Box<CatalogError>),
    /// A worker task panicked or was canceled.
    #[error("worker task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl MigrateError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.display().to_string();
        move |source| Self::Io { action, path, source }
    }
}

impl From<BucketError> for MigrateError {
    fn from(error: BucketError) -> Self {
        Self::Bucket(Box::new(error))
    }
}

impl From<CatalogError> for MigrateError {
    fn from(error: CatalogError) -> Self {
        Self::Catalog(Box::new(error))
    }
}

/// The result of an import or export operation.
pub(crate) type Result<T, E = MigrateError> = std::result::Result<T, E>;
