//! Snappy block decompression that checks the decompressed length before allocating.

use super::DecodeError;

/// An upper bound on Snappy's expansion ratio. A 3-byte copy instruction yields at most 64 bytes,
/// and a 2-byte copy instruction at most 11 bytes.
const MAX_EXPANSION: usize = 22;

/// Returns the decompressed length from the Snappy header, without decompressing.
///
/// # Errors
/// Returns `TooLarge` if the length exceeds `limit` bytes. Returns `Snappy` if the header is
/// malformed or declares more than the body could expand to.
pub fn decompressed_len(body: &[u8], limit: usize) -> Result<usize, DecodeError> {
    let bad = |e: &dyn std::fmt::Display| DecodeError::Snappy(e.to_string());
    let got = snap::raw::decompress_len(body).map_err(|e| bad(&e))?;
    if got > limit {
        return Err(DecodeError::TooLarge { got: got as u64, limit });
    }
    if got / MAX_EXPANSION > body.len() {
        let compressed = body.len();
        return Err(bad(&format!(
            "header declares {got} bytes, more than {compressed} compressed bytes can expand to"
        )));
    }
    Ok(got)
}

/// Decompresses a request body.
///
/// # Errors
/// Fails in the same cases as [`decompressed_len`], and with `Snappy` if the data is corrupt.
pub fn decompress(body: &[u8], limit: usize) -> Result<Vec<u8>, DecodeError> {
    decompressed_len(body, limit)?;
    let decompressed = snap::raw::Decoder::new().decompress_vec(body);
    decompressed.map_err(|e| DecodeError::Snappy(e.to_string()))
}
