//! The timestamp column codec: a count followed by an integer stream.

use super::bits::{Cursor, header_byte};
use super::kernels::Kernels;
use super::{ChunkError, MAX_CHUNK_SAMPLES, check_len, ints, kind_error};
use varve_model::varint::put_varint;

/// Encodes a column of timestamps and appends it to `out`.
///
/// Any `i64` values in any order are allowed. Evenly spaced timestamps take about a dozen bytes,
/// regardless of their number.
///
/// # Panics
///
/// Panics if there are more than [`MAX_CHUNK_SAMPLES`] timestamps.
pub fn encode_times(times: &[i64], out: &mut Vec<u8>) {
    check_len(times.len());
    out.push(header_byte(0));
    put_varint(out, times.len() as u64);
    ints::encode(times, out);
}

/// Decodes a column of timestamps and appends them to `out`. On error, `out` may contain partial
/// output.
pub fn decode_times(bytes: &[u8], out: &mut Vec<i64>) -> Result<(), ChunkError> {
    let mut from = Cursor::new(bytes);
    let kind = from.read_header()?;
    if kind != 0 {
        return Err(kind_error("timestamp column kind", kind));
    }
    let count = from.count("sample count", MAX_CHUNK_SAMPLES)?;
    out.reserve(count);
    ints::decode(Kernels::best(), &mut from, count, out)?;
    from.finish()
}
