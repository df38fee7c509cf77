//! Errors of a bucket, and their [`ErrorKind`](varve_model::ErrorKind)s.
//!
//! The catalog's own errors are in `catalog/error.rs`.

use tokio::task::JoinError;
use varve_model::{Error, ErrorKind, with_causes};

use crate::paths::ObjectPath;

/// An error of an operation on a bucket.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// The URL or an option is not usable.
    #[error("open bucket {url:?}: {detail}")]
    Config {
        /// The URL as given.
        url: String,
        /// What is wrong with it.
        detail: String,
    },
    /// A path that an object store cannot hold.
    #[error("path {path:?} is not usable: {detail}")]
    Path {
        /// The path.
        path: String,
        /// What is wrong with it.
        detail: String,
    },
    /// There is no such object.
    #[error("{operation} {path}: not found")]
    NotFound {
        /// What was tried.
        operation: &'static str,
        /// The object.
        path: String,
    },
    /// The store answered with fewer or more bytes than its range holds.
    #[error("read {path}: asked for bytes {start}..{end}, got {got} bytes")]
    Length {
        /// The object.
        path: String,
        /// First byte asked for.
        start: u64,
        /// One past the last byte asked for.
        end: u64,
        /// Number of bytes that came.
        got: u64,
    },
    /// The object is larger than its reader allows.
    #[error("read {path}: {size} bytes, the limit is {limit}")]
    TooLarge {
        /// The object.
        path: String,
        /// Its size in bytes.
        size: u64,
        /// The most that would have been read.
        limit: u64,
    },
    /// The attempt took too long, and so did those after it.
    #[error("{operation} {path}: no answer within {seconds} s, {attempts} attempts")]
    Timeout {
        /// What was tried.
        operation: &'static str,
        /// The object.
        path: String,
        /// Time allowed for the last attempt.
        seconds: u64,
        /// Number of attempts.
        attempts: u32,
    },
    /// A file on this machine.
    #[error("read {path}: {source}")]
    Local {
        /// The file.
        path: String,
        /// Why it failed.
        source: std::io::Error,
    },
    /// The store refused or failed.
    #[error("{operation} {path}: {} ({attempts} attempts)", with_causes(.source))]
    Store {
        /// What was tried.
        operation: &'static str,
        /// The object.
        path: String,
        /// What the store said.
        source: object_store::Error,
        /// Number of attempts.
        attempts: u32,
    },
}

impl BucketError {
    /// The task that read `path` was ended.
    pub(crate) fn ended(path: &ObjectPath, error: JoinError) -> Self {
        Self::Store { operation: "read", path: path.to_string(), source: error.into(), attempts: 1 }
    }

    /// What a caller should do about this error. After `Unavailable` or
    /// `Timeout` of a write its outcome is unknown.
    pub fn kind(&self) -> ErrorKind {
        use object_store::Error as E;
        match self {
            Self::Config { .. } | Self::Path { .. } => ErrorKind::Invalid,
            Self::NotFound { .. } => ErrorKind::NotFound,
            Self::Length { .. } | Self::TooLarge { .. } => ErrorKind::Corrupt,
            Self::Timeout { .. } => ErrorKind::Timeout,
            Self::Local { .. } => ErrorKind::Unavailable,
            Self::Store { source, .. } => match source {
                E::AlreadyExists { .. } | E::Precondition { .. } => ErrorKind::Conflict,
                E::InvalidPath { .. } | E::UnknownConfigurationKey { .. } => ErrorKind::Invalid,
                // The process' credentials are not the caller's: a wrong key is
                // an outage of this service to its callers.
                E::PermissionDenied { .. } | E::Unauthenticated { .. } => ErrorKind::Unavailable,
                E::NotSupported { .. } | E::NotImplemented { .. } => ErrorKind::Internal,
                _ => ErrorKind::Unavailable,
            },
        }
    }

    /// Whether the store refuses it to the credentials of this process.
    pub(crate) fn is_denied(&self) -> bool {
        use object_store::Error as E;
        let Self::Store { source, .. } = self else { return false };
        matches!(source, E::PermissionDenied { .. } | E::Unauthenticated { .. })
    }

    /// Whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        self.kind() == ErrorKind::NotFound
    }
}

impl From<BucketError> for Error {
    fn from(error: BucketError) -> Self {
        Self::new(error.kind(), error.to_string())
    }
}

/// The result of an operation on a bucket.
pub type Result<T, E = BucketError> = std::result::Result<T, E>;
