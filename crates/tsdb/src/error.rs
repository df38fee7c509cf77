//! Chunk encoding and decoding errors.

/// An error in encoding or decoding a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The data contains fewer samples than the header specifies.
    #[error("chunk is truncated")]
    Truncated,
    /// A varint exceeds 64 bits.
    #[error("varint in chunk exceeds 64 bits")]
    Overlong,
    /// An XOR-encoded value is invalid. Its range of changed bits (the bit window) exceeds 64 bits,
    /// or it reuses the previous window although there is none.
    #[error("chunk has an invalid XOR bit window")]
    Window,
    /// A timestamp is not later than the previous one.
    #[error("chunk timestamps are not strictly increasing")]
    Times,
    /// An aggregate chunk was decoded as raw samples, or one of its aggregates has an unknown
    /// encoding.
    #[error(
        "chunk has downsampled aggregates instead of samples, or an aggregate with an unknown \
         encoding"
    )]
    Aggregated,
    /// The histogram schema is unknown.
    #[error("chunk has unknown histogram schema {0}")]
    Schema(i64),
    /// The length or offset of a bucket span exceeds 32 bits.
    #[error("bucket span in chunk exceeds 32 bits")]
    Span,
    /// The decoded histograms would exceed the memory limit. Contains the limit in bytes.
    #[error("chunk decodes to more than {0} bytes of histograms")]
    TooLarge(usize),
    /// A histogram's spans do not match its number of buckets. Contains the histogram's timestamp.
    #[error("histogram at time {0} has spans that do not match its number of buckets")]
    SpanMismatch(i64),
}
