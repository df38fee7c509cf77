//! The error type shared between crates. Its kind determines whether to retry and which HTTP or
//! gRPC status to return.
//!
//! A crate whose callers need more detail defines its own error enum and maps it to a kind. Kinds
//! are mapped to gRPC statuses only in `varve_wire::status`, and to HTTP statuses only in
//! `varve_api`.

/// An error with a machine-readable kind and a human-readable message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The error category, which determines how the caller handles it.
    pub kind: ErrorKind,
    /// The description. It is lowercase, has no trailing period and includes the relevant values.
    pub message: String,
}

impl Error {
    /// Creates an error of the given kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Creates an [`ErrorKind::Invalid`] error.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// Creates an [`ErrorKind::Execution`] error.
    pub fn execution(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Execution, message)
    }
}

/// The category of an [`Error`], which determines how the caller handles it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request is invalid and cannot succeed unchanged. HTTP 400.
    Invalid,
    /// Credentials are missing or invalid. HTTP 401.
    Unauthenticated,
    /// The caller is authenticated but lacks permission. HTTP 403.
    Forbidden,
    /// The requested resource does not exist. HTTP 404.
    NotFound,
    /// A concurrent update won. The caller should reread the state and try again. HTTP 409.
    Conflict,
    /// The request exceeds a size limit. HTTP 413.
    TooLarge,
    /// The request is well formed, but its evaluation failed. HTTP 422.
    Execution,
    /// The query exceeded one of its own memory limits, or a federated cluster refused to read its
    /// data. Clients see [`Self::Execution`].
    ExecutionLimit,
    /// A selected series stores the label that identifies its cluster or tenant. The engine then
    /// evaluates the query in another way. Clients see [`Self::Execution`].
    RejectedLabel,
    /// The query would read more data than its limits allow. HTTP 422.
    CostLimit,
    /// The tenant's rate limit was exceeded. The same request may succeed later. HTTP 429.
    Limited,
    /// The caller canceled the request or disconnected. HTTP 499.
    Canceled,
    /// A temporary failure such as overload, no leader, a full disk or an unavailable bucket. The
    /// caller should retry. HTTP 503.
    Unavailable,
    /// The operation timed out. HTTP 503, as in Prometheus.
    Timeout,
    /// Stored data is corrupt. HTTP 500.
    Corrupt,
    /// A bug in Varve. HTTP 500.
    Internal,
}

impl ErrorKind {
    /// Returns whether the same request may succeed if it is retried.
    pub fn is_retryable(self) -> bool {
        matches!(self, Self::Limited | Self::Unavailable | Self::Timeout | Self::Conflict)
    }

    /// Returns whether clients see this kind as [`Self::Execution`].
    pub fn is_execution(self) -> bool {
        matches!(self, Self::Execution | Self::ExecutionLimit | Self::RejectedLabel)
    }

    /// Returns a stable lowercase name for use in metrics and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::Unauthenticated => "unauthenticated",
            Self::Forbidden => "forbidden",
            Self::NotFound => "not_found",
            Self::Conflict => "conflict",
            Self::TooLarge => "too_large",
            Self::Execution | Self::ExecutionLimit | Self::RejectedLabel => "execution",
            Self::CostLimit => "cost_limit",
            Self::Limited => "limited",
            Self::Canceled => "canceled",
            Self::Unavailable => "unavailable",
            Self::Timeout => "timeout",
            Self::Corrupt => "corrupt",
            Self::Internal => "internal",
        }
    }
}

/// Formats an error followed by its chain of sources, separated by `: `.
///
/// Root causes such as a refused connection or an untrusted certificate usually appear only at the
/// end of the chain. Sources whose text is already included are skipped.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut message = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_message = cause.to_string();
        if !message.contains(&cause_message) {
            message.push_str(": ");
            message.push_str(&cause_message);
        }
        next = cause.source();
    }
    message
}
