//! Zero-copy decoding of remote write 1.0 and 2.0 requests.
//!
//! First [`decompress`] the body, then iterate over a [`RawRequest`]. It yields groups of
//! [`RawSeries`], filled by the [`v1`] or [`v2`] reader.
//!
//! Labels are only hashed ([`Fingerprints`]) unless the caller requests them, because most series
//! can be looked up by fingerprint. Decoded data is charged to a [`Budget`], so a small body cannot
//! cause a large allocation.

mod budget;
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

pub use budget::Budget;
pub(crate) use fields::Fields;
pub use fingerprint::{Fingerprints, TenantFingerprints};
pub use request::{Families, GROUP_SERIES, Pairs, Protocol, RawRequest};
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
    /// The request exceeds its memory limit, or the process has too little memory at the moment.
    #[error("{0}")]
    Memory(#[from] varve_model::Error),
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
    /// Returns whether the request exceeds the limit of its decompressed size.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::TooLarge { .. } | Self::OverBudget { .. })
    }
}
