//! Bucket errors and their [`ErrorKind`](varve_model::ErrorKind)s.
//!
//! Catalog errors are in `catalog/error.rs`.

use tokio::task::JoinError;
use varve_model::{Error, ErrorKind};

use crate::Defect;
use crate::cause::describe;
use crate::paths::ObjectPath;

/// The documentation page that lists the object stores that pass the check.
const TESTED_SERVERS: &str = "docs/operations/object-storage.md#tested-servers";

/// An error from a bucket operation.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// The bucket URL or an option is invalid.
    #[error("failed to open bucket {url:?}: {detail}")]
    Config {
        /// The URL as given, without its password.
        url: String,
        /// A description of the problem.
        detail: String,
    },
    /// The object store lacks a feature that Varve relies on.
    #[error("bucket {url} is unsuitable for Varve: {}", explain(.defects))]
    Unsuitable {
        /// The bucket's URL.
        url: String,
        /// The missing features.
        defects: Vec<Defect>,
    },
    /// The path is not a valid object path.
    #[error("invalid object path {path:?}: {detail}")]
    Path {
        /// The invalid path.
        path: String,
        /// A description of the problem.
        detail: String,
    },
    /// The object does not exist.
    #[error("failed to {operation} {path}: not found")]
    NotFound {
        /// The operation that failed.
        operation: &'static str,
        /// The object path.
        path: String,
    },
    /// The store returned fewer or more bytes than the requested range.
    #[error("failed to read {path}: requested bytes {start}..{end}, got {got} bytes")]
    Length {
        /// The object path.
        path: String,
        /// Start of the requested range (inclusive).
        start: u64,
        /// End of the requested range (exclusive).
        end: u64,
        /// Number of bytes received.
        got: u64,
    },
    /// The object does not have the expected checksum.
    #[error("{path} has checksum {got:08x}, expected {expected:08x}")]
    Checksum {
        /// The object path.
        path: String,
        /// The expected CRC-32C.
        expected: u32,
        /// The CRC-32C of the object.
        got: u32,
    },
    /// The object is larger than the caller's limit.
    #[error("failed to read {path}: the object is {size} bytes, the limit is {limit}")]
    TooLarge {
        /// The object path.
        path: String,
        /// The object's size, in bytes.
        size: u64,
        /// The caller's limit, in bytes.
        limit: u64,
    },
    /// The last attempt timed out and no retries are left.
    #[error("failed to {operation} {path}: no response within {seconds} s, {attempts} attempts")]
    Timeout {
        /// The operation that failed.
        operation: &'static str,
        /// The object path.
        path: String,
        /// Timeout of the last attempt, in seconds.
        seconds: u64,
        /// Number of attempts.
        attempts: u32,
    },
    /// A local file could not be read.
    #[error("failed to read {path}: {source}")]
    Local {
        /// The file path.
        path: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The object store rejected the request or failed.
    #[error("failed to {operation} {path}: {}", describe(.cause, *.attempts))]
    Store {
        /// The operation that failed.
        operation: &'static str,
        /// The object path.
        path: String,
        /// The error returned by the store. It is not exposed as the source of this error, because
        /// it contains the whole response body.
        cause: object_store::Error,
        /// Number of attempts.
        attempts: u32,
    },
}

impl BucketError {
    /// Creates the error for a read of `path` whose task panicked or was canceled.
    pub(crate) fn task_failed(path: &ObjectPath, error: JoinError) -> Self {
        Self::Store { operation: "read", path: path.to_string(), cause: error.into(), attempts: 1 }
    }

    /// Returns the error's kind, which determines how a caller should handle it. If a write fails
    /// with `Unavailable` or `Timeout`, its outcome is unknown.
    pub fn kind(&self) -> ErrorKind {
        use object_store::Error as E;
        match self {
            Self::Config { .. } | Self::Path { .. } => ErrorKind::Invalid,
            Self::NotFound { .. } => ErrorKind::NotFound,
            Self::Length { .. } | Self::Checksum { .. } | Self::TooLarge { .. } => {
                ErrorKind::Corrupt
            }
            Self::Timeout { .. } => ErrorKind::Timeout,
            Self::Local { .. } | Self::Unsuitable { .. } => ErrorKind::Unavailable,
            Self::Store { cause, .. } => match cause {
                E::AlreadyExists { .. } | E::Precondition { .. } => ErrorKind::Conflict,
                E::InvalidPath { .. } | E::UnknownConfigurationKey { .. } => ErrorKind::Invalid,
                // The store rejected Varve's own credentials, not the credentials of an API client.
                // Report the error to clients as an outage.
                E::PermissionDenied { .. } | E::Unauthenticated { .. } => ErrorKind::Unavailable,
                E::NotSupported { .. } | E::NotImplemented { .. } => ErrorKind::Internal,
                _ => ErrorKind::Unavailable,
            },
        }
    }

    /// Returns whether the store denied access to this process's credentials.
    pub(crate) fn is_denied(&self) -> bool {
        use object_store::Error as E;
        let Self::Store { cause, .. } = self else { return false };
        matches!(cause, E::PermissionDenied { .. } | E::Unauthenticated { .. })
    }

    /// Returns whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        self.kind() == ErrorKind::NotFound
    }
}

/// Describes the defects of an object store and the options of its operator.
fn explain(defects: &[Defect]) -> String {
    let causes: Vec<_> = defects.iter().map(Defect::to_string).collect();
    let waiver = match defects.iter().all(|defect| defect.allows_single_writer()) {
        true => ", or run only one server and set bucket.client.single_writer",
        false => "",
    };
    format!(
        "{}. Use another object store{waiver}. Tested servers and versions: {TESTED_SERVERS}",
        causes.join(", and ")
    )
}

impl From<BucketError> for Error {
    fn from(error: BucketError) -> Self {
        Self::new(error.kind(), error.to_string())
    }
}

/// The result of a bucket operation.
pub type Result<T, E = BucketError> = std::result::Result<T, E>;
