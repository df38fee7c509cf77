//! Write batches, the payload of append requests and log entries. A batch holds one tenant's
//! samples for one partition.
//!
//! In memory, a batch is a list of series. A series is identified by its *reference*, the numeric
//! ID that the partition's head assigned to it. A new series has no reference yet and is identified
//! by its labels. The encoded form is columnar and compressed; see `docs/formats/batch.md`.

mod compression;
mod decode;
mod encode;
mod histogram;
mod samples;
#[cfg(test)]
mod tests;
mod values;

use std::sync::Arc;

use bytes::Bytes;
use varve_model::format::Data;
use varve_model::{Exemplar, Histogram, Labels, Metadata, TenantId};

pub use encode::BatchEncoder;
pub use samples::{Sample, Samples};

/// The maximum number of series in a batch. The decoder rejects larger batches.
pub const MAX_SERIES: usize = 1 << 20;
/// The maximum uncompressed size of a batch in bytes. The decoder rejects larger batches.
pub const MAX_RAW_BYTES: usize = 256 << 20;

/// One tenant's samples for one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteBatch {
    /// The tenant that owns the samples.
    pub tenant: TenantId,
    /// The series in the order in which they were sent. A series may appear more than once.
    pub series: Vec<BatchSeries>,
    /// Metric family names with their metadata.
    pub metadata: Vec<(String, Metadata)>,
}

/// One series of a batch.
///
/// Samples are in the order in which they were sent. Unlike in the head, timestamps may be unsorted
/// or repeated.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchSeries {
    /// The reference or labels that identify the series.
    pub id: SeriesId,
    /// The float samples.
    pub floats: Samples<f64>,
    /// The histogram samples.
    pub histograms: Samples<Arc<Histogram>>,
    /// The exemplars.
    pub exemplars: Vec<Exemplar>,
}

/// The identifier of a series in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeriesId {
    /// An existing series, identified by the reference that the partition's head assigned to it.
    Known(u64),
    /// A series identified by its labels, because the writer has no reference for it.
    New(Labels),
}

/// A batch decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The input is too short to hold the two header bytes: the version and the body form (plain or
    /// compressed).
    #[error("batch is empty")]
    Empty,
    /// The format version is not supported.
    #[error("unsupported batch version {0}, this build reads version {newest}", newest = Data::Batch.newest_version())]
    Version(u8),
    /// The second header byte, which specifies whether the body is compressed, has an unknown
    /// value.
    #[error("batch has unknown compression type {0}")]
    Form(u8),
    /// The uncompressed body exceeds [`MAX_RAW_BYTES`].
    #[error("batch is {got} bytes long before compression, the limit is {MAX_RAW_BYTES}")]
    TooLong {
        /// The declared length in bytes.
        got: u64,
    },
    /// The compressed frame is corrupt or has the wrong length.
    #[error("failed to decompress batch to its declared length of {expected} bytes")]
    Compression {
        /// The declared length in bytes.
        expected: u64,
    },
    /// A column is truncated or contains an invalid value.
    #[error("batch column {column} is malformed at byte {at}: {reason}")]
    Malformed {
        /// The column name.
        column: &'static str,
        /// The byte offset within the column.
        at: usize,
        /// A description of the problem.
        reason: &'static str,
    },
    /// A label set is invalid.
    #[error("batch has invalid labels: {0}")]
    Labels(#[from] varve_model::LabelsError),
    /// The tenant ID is invalid.
    #[error("batch has an invalid tenant: {0}")]
    Tenant(#[from] varve_model::TenantError),
}

impl WriteBatch {
    /// Creates an empty batch for `tenant`.
    pub fn new(tenant: TenantId) -> Self {
        Self { tenant, series: Vec::new(), metadata: Vec::new() }
    }

    /// Encodes the batch in the format described in `docs/formats/batch.md`.
    ///
    /// The caller must split a batch that exceeds [`MAX_SERIES`] or [`MAX_RAW_BYTES`]. Encoding
    /// such a batch succeeds, but the result cannot be decoded.
    pub fn encode(&self) -> Bytes {
        let mut encoder = BatchEncoder::new(self.tenant.clone());
        for BatchSeries { id, floats, histograms, exemplars } in &self.series {
            encoder.push(id, floats, histograms, exemplars);
        }
        for (name, metadata) in &self.metadata {
            encoder.push_metadata(name, metadata);
        }
        encoder.encode()
    }

    /// Decodes the output of [`WriteBatch::encode`], preserving every bit of each value.
    ///
    /// This is safe on untrusted input. Memory is bounded by [`MAX_RAW_BYTES`] and [`MAX_SERIES`],
    /// and every count is validated before memory is allocated for it.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid batch.
    pub fn decode(bytes: &[u8]) -> Result<Self, BatchError> {
        decode::decode(bytes)
    }

    /// Returns the total number of float and histogram samples.
    pub fn samples(&self) -> usize {
        self.series.iter().map(|s| s.floats.len() + s.histograms.len()).sum()
    }
}

impl BatchSeries {
    /// Creates a series without samples.
    #[inline]
    pub fn new(id: SeriesId) -> Self {
        Self {
            id,
            floats: Samples::default(),
            histograms: Samples::default(),
            exemplars: Vec::new(),
        }
    }

    /// Returns whether the series has no samples and no exemplars.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.floats.is_empty() && self.histograms.is_empty() && self.exemplars.is_empty()
    }
}

/// The value of the second header byte (the *form*) for an uncompressed body.
pub const FORM_PLAIN: u8 = 0;
/// The value of the second header byte (the *form*) for a body compressed as one Zstandard frame.
const FORM_ZSTD: u8 = 1;

/// The flag bits of an entry in the `shapes` column, which describes the kinds of data that each
/// series has. The bits above the flags hold the number of float samples.
mod shape {
    pub(super) const NEW: u64 = 1;
    pub(super) const HISTOGRAMS: u64 = 1 << 1;
    pub(super) const EXEMPLARS: u64 = 1 << 2;
    pub(super) const FLOAT_STARTS: u64 = 1 << 3;
    pub(super) const HISTOGRAM_STARTS: u64 = 1 << 4;
    pub(super) const FLOAT_SHIFT: u32 = 5;
}

/// The column names in encoding order, used in error messages.
const COLUMNS: [&str; 12] = [
    "shapes",
    "counts",
    "references",
    "labels",
    "times",
    "kinds",
    "mantissas",
    "raw",
    "starts",
    "histograms",
    "exemplars",
    "metadata",
];
