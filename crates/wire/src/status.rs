//! The mapping between [`ErrorKind`] and gRPC status.
//!
//! There are more error kinds than matching gRPC codes, so the kind is also sent in the metadata
//! key [`KIND_KEY`]. Statuses from other programs or from the transport are mapped by their code.

use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use varve_model::{Error, ErrorKind};

use crate::v1::AppendFailure;

/// The metadata key that carries the name of the error kind.
pub const KIND_KEY: &str = "varve-error-kind";

/// All error kinds, for lookup by name.
const ALL: [ErrorKind; 16] = [
    ErrorKind::Invalid,
    ErrorKind::Unauthenticated,
    ErrorKind::Forbidden,
    ErrorKind::NotFound,
    ErrorKind::Conflict,
    ErrorKind::TooLarge,
    ErrorKind::Execution,
    ErrorKind::ExecutionLimit,
    ErrorKind::RejectedLabel,
    ErrorKind::CostLimit,
    ErrorKind::Limited,
    ErrorKind::Canceled,
    ErrorKind::Unavailable,
    ErrorKind::Timeout,
    ErrorKind::Corrupt,
    ErrorKind::Internal,
];

/// Builds a gRPC status from an error kind and a human-readable message.
pub fn status(kind: ErrorKind, message: impl Into<String>) -> Status {
    let mut status = Status::new(code(kind), message);
    status.metadata_mut().insert(KIND_KEY, MetadataValue::from_static(name(kind)));
    status
}

/// Returns the error kind of a status, from its metadata if this release knows the kind, and
/// otherwise from its code.
///
/// A status without the metadata is assumed to come from the transport. The transport reports a
/// broken connection as `Unknown` or `Internal`. It reports a connection that closed before the
/// request was sent as `Cancelled`. All three codes map to `Unavailable`. `Cancelled` cannot mean
/// that the caller canceled, because such a caller never reads the status.
pub fn kind(status: &Status) -> ErrorKind {
    let kind_name = status.metadata().get(KIND_KEY).and_then(|v| v.to_str().ok());
    kind_name.and_then(kind_of_name).unwrap_or_else(|| kind_of_code(status.code()))
}

/// Converts the status of one append to its form in an `AppendMany` response.
pub fn to_failure(status: &Status) -> AppendFailure {
    AppendFailure { kind: name(kind(status)).to_owned(), message: status.message().to_owned() }
}

/// Reverses [`to_failure`]. An unknown kind becomes `Internal`.
pub fn from_failure(failure: AppendFailure) -> Status {
    status(kind_of_name(&failure.kind).unwrap_or(ErrorKind::Internal), failure.message)
}

/// Converts a status returned by a peer to an error, with `context` as the message prefix.
pub fn error(context: &str, status: &Status) -> Error {
    Error::new(kind(status), format!("{context}: {}", status.message()))
}

/// Returns the name of a kind between nodes. Unlike the names in metrics, these names are unique.
fn name(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::ExecutionLimit => "execution_limit",
        ErrorKind::RejectedLabel => "rejected_label",
        kind => kind.as_str(),
    }
}

fn kind_of_name(text: &str) -> Option<ErrorKind> {
    ALL.into_iter().find(|kind| name(*kind) == text)
}

fn code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::Invalid => Code::InvalidArgument,
        ErrorKind::Unauthenticated => Code::Unauthenticated,
        ErrorKind::Forbidden => Code::PermissionDenied,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::Conflict => Code::Aborted,
        ErrorKind::TooLarge | ErrorKind::Limited => Code::ResourceExhausted,
        ErrorKind::Execution
        | ErrorKind::ExecutionLimit
        | ErrorKind::RejectedLabel
        | ErrorKind::CostLimit => Code::FailedPrecondition,
        ErrorKind::Canceled => Code::Cancelled,
        ErrorKind::Unavailable => Code::Unavailable,
        ErrorKind::Timeout => Code::DeadlineExceeded,
        ErrorKind::Corrupt => Code::DataLoss,
        ErrorKind::Internal => Code::Internal,
    }
}

fn kind_of_code(code: Code) -> ErrorKind {
    match code {
        Code::InvalidArgument | Code::OutOfRange => ErrorKind::Invalid,
        Code::Unauthenticated => ErrorKind::Unauthenticated,
        Code::PermissionDenied => ErrorKind::Forbidden,
        Code::NotFound => ErrorKind::NotFound,
        Code::Aborted | Code::AlreadyExists => ErrorKind::Conflict,
        Code::ResourceExhausted => ErrorKind::Limited,
        Code::FailedPrecondition => ErrorKind::Execution,
        Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled => {
            ErrorKind::Unavailable
        }
        Code::DeadlineExceeded => ErrorKind::Timeout,
        Code::DataLoss => ErrorKind::Corrupt,
        Code::Ok | Code::Unimplemented => ErrorKind::Internal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_kinds_round_trip_through_status() {
        for k in ALL {
            assert_eq!(kind(&status(k, "x")), k);
            assert_eq!(kind(&from_failure(to_failure(&status(k, "x")))), k);
        }
    }

    #[test]
    fn node_that_lacks_an_execution_kind_reads_it_as_execution() {
        for k in ALL.into_iter().filter(|k| k.is_execution()) {
            let mut status = status(k, "x");
            status.metadata_mut().insert(KIND_KEY, MetadataValue::from_static("unknown"));
            assert_eq!(kind(&status), ErrorKind::Execution, "{k:?}");
        }
    }

    #[test]
    fn transport_statuses_map_by_code() {
        assert_eq!(kind(&Status::unavailable("connection refused")), ErrorKind::Unavailable);
        assert_eq!(kind(&Status::deadline_exceeded("")), ErrorKind::Timeout);
        assert_eq!(kind(&Status::unknown("transport error")), ErrorKind::Unavailable);
        assert_eq!(kind(&Status::cancelled("operation was canceled")), ErrorKind::Unavailable);
        assert_eq!(kind(&Status::internal("h2 protocol error")), ErrorKind::Unavailable);
        assert_eq!(kind(&Status::unimplemented("")), ErrorKind::Internal);
    }
}
