//! Errors of import and export.

use std::path::Path;

use varve_bucket::{BucketError, CatalogError};

/// Why blocks did not come in or go out.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The local disk.
    #[error("{action} {path}: {source}")]
    Io {
        /// What was tried.
        action: &'static str,
        /// With which file.
        path: String,
        /// Why it failed.
        source: std::io::Error,
    },
    /// A folder or bucket of blocks that cannot be used as it was given.
    #[error("{place}: {detail}")]
    Place {
        /// What was given.
        place: String,
        /// What is wrong with it.
        detail: String,
    },
    /// One of several blocks that belong together.
    #[error("{path}: {source}")]
    Among {
        /// Its folder.
        path: String,
        /// What is wrong with it.
        source: Box<ExchangeError>,
    },
    /// A block of Prometheus' format.
    #[error(transparent)]
    Tsdb(#[from] varve_tsdb::block::BlockError),
    /// A sample at a time that no block of Varve can hold.
    #[error("series {labels} has a sample {time} ms from 1970, at most {most} are taken")]
    Time {
        /// Whose sample it is.
        labels: varve_model::Labels,
        /// When it is.
        time: i64,
        /// The farthest time.
        most: i64,
    },
    /// A block of Varve.
    #[error(transparent)]
    Block(#[from] varve_block::BlockError),
    /// A bucket.
    #[error(transparent)]
    Bucket(Box<BucketError>),
    /// The catalog of a tenant.
    #[error(transparent)]
    Catalog(Box<CatalogError>),
    /// A thread that has ended early.
    #[error("work was cut off: {0}")]
    CutOff(#[from] tokio::task::JoinError),
}

impl ExchangeError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.display().to_string();
        move |source| Self::Io { action, path, source }
    }
}

impl From<BucketError> for ExchangeError {
    fn from(error: BucketError) -> Self {
        Self::Bucket(Box::new(error))
    }
}

impl From<CatalogError> for ExchangeError {
    fn from(error: CatalogError) -> Self {
        Self::Catalog(Box::new(error))
    }
}

/// The result of import and export.
pub(crate) type Result<T, E = ExchangeError> = std::result::Result<T, E>;
