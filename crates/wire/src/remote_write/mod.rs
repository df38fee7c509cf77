//! Zero-copy decoding of remote write 1.0 and 2.0 requests.
//!
//! First [`decompress`] the body, then iterate over a [`RawRequest`]. It yields one [`RawSeries`]
//! at a time, filled by the [`v1`] or [`v2`] reader.
//!
//! Labels are only hashed ([`Fingerprints`]) unless the caller requests them, because most series
//! can be looked up by fingerprint. Decoded data is charged to a [`Budget`], so a small body cannot
//! cause a large allocation.

mod fields;
mod fingerprint;
mod histogram;
mod request;
mod series;
mod snappy;
#[cfg(test)]
mod tests;
pub mod v1;
pub mod v2;

pub(crate) use fields::Fields;
pub use fingerprint::{Fingerprints, TenantFingerprints};
pub use request::{Families, Pairs, Protocol, RawRequest};
pub use series::{RawExemplar, RawHistogram, RawMetadata, RawSeries, SeriesError};
pub use snappy::{decompress, decompressed_len};

/// A request decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The body is not valid Snappy.
    #[error("body is not a snappy block: {0}")]
    Snappy(String),
    /// The body's declared decompressed size exceeds the limit.
    #[error("body decompresses to {got} bytes, the limit is {limit}")]
    TooLarge {
        /// The declared size in bytes.
        got: u64,
        /// The limit in bytes.
        limit: usize,
    },
    /// The decoded request exceeds its memory budget.
    #[error("decoded labels and samples of the request exceed the limit of {limit} bytes")]
    OverBudget {
        /// The budget in bytes.
        limit: usize,
    },
    /// The protobuf encoding is malformed.
    #[error("malformed {message} at byte {at}: {reason}")]
    Malformed {
        /// The name of the message being decoded.
        message: &'static str,
        /// The byte offset in the decompressed body.
        at: usize,
        /// A description of the problem.
        reason: &'static str,
    },
}

impl DecodeError {
    /// Returns whether the request failed only because of its size (HTTP 413 instead of 400).
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::TooLarge { .. } | Self::OverBudget { .. })
    }
}

/// The memory budget for the decoded data of one request.
///
/// Without a budget, a remote write 2.0 symbol referenced by a million series would be copied a
/// million times.
#[derive(Clone, Debug)]
pub struct Budget {
    remaining: usize,
    limit: usize,
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self { remaining: limit, limit }
    }

    /// Reserves `bytes` from the budget. Call this before allocating.
    ///
    /// # Errors
    /// Fails without reserving anything if too little of the budget remains.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), DecodeError> {
        let over = DecodeError::OverBudget { limit: self.limit };
        self.remaining = self.remaining.checked_sub(bytes).ok_or(over)?;
        Ok(())
    }
}
