//! Errors that affect a whole request. Refusals of individual samples are in `refusal.rs`.

use std::time::Duration;

use varve_model::ErrorKind;
use varve_wire::remote_write::DecodeError;

/// The reason why a request was not written, or was written only in part.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum WriteError {
    /// The request is malformed, or there is too little memory to decode it.
    #[error("{0}{hint}", hint = if .0.is_too_large() { " (max_decompressed_bytes)" } else { "" })]
    Decode(#[from] DecodeError),
    /// The request's tenant does not exist and may not be created.
    #[error("{}", .0.message)]
    Tenant(varve_model::Error),
    /// The tenant exceeded its ingestion rate.
    #[error(
        "ingestion rate limit exceeded: the request has {samples} samples, the tenant's limit is \
         {rate} samples per second with a burst of {burst} (ingestion_rate, ingestion_burst)"
    )]
    Rate {
        /// Number of samples in the request.
        samples: u64,
        /// The limit, in samples per second.
        rate: u64,
        /// The burst size, in samples.
        burst: u64,
        /// Time until the request would be accepted.
        retry_after: Duration,
        /// Whether to respond with 429, which makes senders drop the samples, instead of 503.
        drops: bool,
    },
    /// The request timed out in the queue. Contains the concurrency limit.
    #[error(
        "timed out waiting in the request queue: {0} requests are being processed \
         (distributor.max_concurrent)"
    )]
    Busy(usize),
    /// A partition did not accept its batch, but a retry may succeed.
    #[error("partition {partition} is not available: {message}")]
    Unavailable {
        /// The partition's number.
        partition: u32,
        /// The message of the last failed attempt.
        message: String,
    },
    /// A partition rejected its batch with a non-retryable error. `TooLarge` is the only kind that
    /// is expected in normal operation.
    #[error("partition {partition} failed: {message}")]
    Failed {
        /// The partition's number.
        partition: u32,
        /// The partition's error message.
        message: String,
        /// The kind of the partition's error.
        kind: ErrorKind,
    },
}

impl WriteError {
    /// Returns the error kind, which determines the HTTP status and whether senders retry.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Decode(DecodeError::Memory(e)) => e.kind,
            Self::Decode(e) if e.is_too_large() => ErrorKind::TooLarge,
            Self::Decode(_) => ErrorKind::Invalid,
            Self::Tenant(error) => error.kind,
            Self::Rate { drops: true, .. } => ErrorKind::Limited,
            Self::Rate { .. } | Self::Busy(_) | Self::Unavailable { .. } => ErrorKind::Unavailable,
            Self::Failed { kind, .. } => *kind,
        }
    }
}
