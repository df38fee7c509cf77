//! The Prometheus TSDB chunk and block formats, used for remote read, import and export.
//!
//! [`chunks`] encodes the samples of a series as [`Chunk`]s, and [`Chunk::decode`] decodes one.
//! [`block`] reads and writes whole blocks. Varve's own blocks use a different format; see
//! `varve-block`. The layouts are specified in docs/formats/tsdb-chunk.md and
//! docs/formats/tsdb-block.md.

pub mod block;
pub mod downsampled;

mod aggregates;
mod bits;
mod chunk;
mod cut;
mod error;
mod float;
mod histogram;
mod starts;
mod varbit;
mod xor;
mod xor2;

#[cfg(test)]
mod tests;

pub use aggregates::{Aggregates, Counter};
pub use chunk::{Chunk, DecodedChunk, Encoding};
pub use cut::{CHUNK_SAMPLES, StartTimestamps, chunks};
pub use error::ChunkError;
