//! The error that travels between crates, and the kinds by which programs
//! decide: whether to retry, which HTTP or gRPC status to send.
//!
//! A crate whose callers decide by more than the kind has an enum of its own,
//! which maps to a kind. The two mappings of kinds live in one place each
//! (`varve_wire::status` and `varve_api`'s error page).

/// What went wrong: a kind for programs, a message for people.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// What a caller should do about it.
    pub kind: ErrorKind,
    /// What happened: lower case, without a full stop, with values.
    pub message: String,
}

impl Error {
    /// An error of this kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// A request that is wrong as it is.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// An evaluation that fails.
    pub fn execution(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Execution, message)
    }
}

/// What a caller should do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request can never succeed as it is. HTTP 400.
    Invalid,
    /// The caller is not who it needs to be. HTTP 401.
    Unauthenticated,
    /// The caller is known, and may not do this. HTTP 403.
    Forbidden,
    /// The named thing does not exist. HTTP 404.
    NotFound,
    /// Somebody else was first; read again and decide anew. HTTP 409.
    Conflict,
    /// The request itself is larger than a limit allows. HTTP 413.
    TooLarge,
    /// The request is well formed, but evaluating it fails. HTTP 422.
    Execution,
    /// Evaluating the query would read more than its limits allow. HTTP 422.
    CostLimit,
    /// A tenant's own rate limit; later the same request may pass. HTTP 429.
    Limited,
    /// The caller went away. HTTP 499.
    Canceled,
    /// Overload, no leader, full disk, bucket away: retry. HTTP 503.
    Unavailable,
    /// The time allowed for the work ran out. HTTP 503 (as Prometheus does).
    Timeout,
    /// Stored bytes are not what was written. HTTP 500.
    Corrupt,
    /// A defect of Varve. HTTP 500.
    Internal,
}

impl ErrorKind {
    /// Whether the same request can succeed later without being changed.
    pub fn is_retryable(self) -> bool {
        matches!(self, Self::Limited | Self::Unavailable | Self::Timeout | Self::Conflict)
    }

    /// A stable lower-case name, for metrics and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::Unauthenticated => "unauthenticated",
            Self::Forbidden => "forbidden",
            Self::NotFound => "not_found",
            Self::Conflict => "conflict",
            Self::TooLarge => "too_large",
            Self::Execution => "execution",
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

/// An error with what caused it: that a connection was refused or a certificate
/// is not trusted stands at the end of the chain, not in its first link.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut told = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_told = cause.to_string();
        if !told.contains(&cause_told) {
            told.push_str(": ");
            told.push_str(&cause_told);
        }
        next = cause.source();
    }
    told
}
