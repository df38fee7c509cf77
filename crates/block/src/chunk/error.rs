//! Chunk decoding errors. All of them indicate corrupt or unsupported data, so none is retryable.

/// A chunk decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The input ends before the named field is complete.
    #[error("truncated chunk: failed to read {0}")]
    Truncated(&'static str),
    /// Unexpected bytes follow the end of the chunk.
    #[error("chunk is followed by {0} unexpected bytes")]
    Trailing(usize),
    /// The format version is not supported.
    #[error("unsupported chunk version {0}, this build reads version 1")]
    Version(u8),
    /// A field has an invalid value.
    #[error("chunk has an invalid {field}: {value}")]
    Field {
        /// The field name.
        field: &'static str,
        /// The invalid value.
        value: u64,
    },
    /// A count, such as the number of samples, exceeds its maximum.
    #[error("chunk declares a count of {claimed}, the maximum is {limit}")]
    TooMany {
        /// The declared count.
        claimed: u64,
        /// The maximum count.
        limit: u64,
    },
    /// The timestamps are not strictly increasing.
    #[error("timestamps are not strictly increasing: {time} follows {after}")]
    Order {
        /// The out-of-order timestamp.
        time: i64,
        /// The preceding timestamp.
        after: i64,
    },
    /// A column's length differs from the length of the timestamp column.
    #[error("chunk holds {found} samples where {expected} were expected")]
    Count {
        /// The actual number of samples.
        found: usize,
        /// The expected number of samples.
        expected: usize,
    },
}
