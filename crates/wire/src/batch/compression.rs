//! Zstandard compression of batch bodies.
//!
//! Compression contexts are cached per thread. Creating a context takes about ten microseconds in a
//! virtual machine, because it detects CPU features. That cost matters for the common small batches
//! of a few hundred samples.

use std::cell::RefCell;

use zstd::bulk::{Compressor, Decompressor};

/// The fastest standard Zstandard level.
const LEVEL: i32 = 1;
/// The level for a small body. A negative level builds no Huffman table, which would take longer than
/// the rest of the compression. Runs of equal bytes are still removed.
const SMALL_BODY_LEVEL: i32 = -1;
/// The maximum length of a small body, in bytes.
const MAX_SMALL_BODY_LEN: usize = 1024;
/// The compression ratio assumed for the initial output buffer.
const LIKELY_RATIO: usize = 8;
/// Declared length in bytes up to which the output buffer is allocated at once.
const MAX_TRUSTED_LEN: usize = 64 << 10;

thread_local! {
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
}

/// Compresses `bytes` into one frame. Returns `None` if Zstandard fails.
pub(super) fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    COMPRESSOR.with_borrow_mut(|compressor| {
        if compressor.is_none() {
            *compressor = Compressor::new(LEVEL).ok();
        }
        let compressor = compressor.as_mut()?;
        let level = if bytes.len() <= MAX_SMALL_BODY_LEN { SMALL_BODY_LEVEL } else { LEVEL };
        compressor.set_compression_level(level).ok()?;
        compressor.compress(bytes).ok()
    })
}

/// Decompresses a frame. Returns `None` unless it is valid and yields exactly `len` bytes.
///
/// The buffer grows in steps rather than being allocated up front from the untrusted `len`.
pub(super) fn decompress(frame: &[u8], len: usize) -> Option<Vec<u8>> {
    DECOMPRESSOR.with_borrow_mut(|decompressor| {
        if decompressor.is_none() {
            *decompressor = Decompressor::new().ok();
        }
        let decompressor = decompressor.as_mut()?;
        let mut capacity = len.min(frame.len().saturating_mul(LIKELY_RATIO).max(MAX_TRUSTED_LEN));
        loop {
            let mut out = Vec::with_capacity(capacity);
            match decompressor.decompress_to_buffer(frame, &mut out) {
                Ok(got) => return (got == len).then_some(out),
                // The buffer may have been too small.
                Err(_) if capacity < len => capacity = len.min(capacity.saturating_mul(2)),
                Err(_) => return None,
            }
        }
    })
}
