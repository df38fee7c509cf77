//! The chunk codec, which encodes the timestamps, values and start timestamps of one series in one
//! window.
//!
//! Each column is self-describing and starts with a version. Every `f64` and histogram round-trips
//! bit for bit, except for histogram reset hints. All columns are converted to integers before they
//! are compressed. `docs/formats/chunk.md` describes the byte layout.

mod bits;
mod block;
mod choose;
mod decimal;
mod error;
mod floats;
mod histogram;
mod ints;
mod kernels;
mod pack;
mod quick;
mod runs;
mod starts;
mod stream;
mod times;
mod times_cache;

pub use error::ChunkError;
pub use floats::{decode_floats, encode_floats};
pub(crate) use histogram::reset_hint;
pub use histogram::{decode_histograms, encode_histograms};
pub use quick::QuickEncoder;
pub use starts::{decode_starts, encode_starts};
pub use stream::FloatStream;
pub(crate) use stream::Samples;
pub use times::{decode_times, encode_times};
pub use times_cache::decode_increasing_times;

/// The maximum number of samples in a chunk. Callers must split larger inputs: encoders panic above
/// this limit, and decoders return an error.
pub const MAX_CHUNK_SAMPLES: usize = 1 << 20;

/// Panics if `len` exceeds [`MAX_CHUNK_SAMPLES`].
fn check_len(len: usize) {
    assert!(
        len <= MAX_CHUNK_SAMPLES,
        "chunk has {len} samples, the maximum is {MAX_CHUNK_SAMPLES}"
    );
}

/// Returns the error for an invalid kind byte.
fn kind_error(field: &'static str, value: u8) -> ChunkError {
    ChunkError::Field { field, value: value.into() }
}

#[cfg(test)]
mod tests;
