//! Verifies every byte of a block against the checksums in its `block.json`.

use crate::meta::BLOCK_JSON;
use crate::{BlockError, BlockFiles, BlockMeta, Result};

/// The number of bytes per read.
const READ_SIZE: u64 = 8 << 20;

/// Reads every file listed in `meta` and verifies its checksum. Returns the number of bytes read,
/// or [`BlockError::Corrupt`] at the first mismatch.
pub async fn verify(meta: &BlockMeta, files: &dyn BlockFiles) -> Result<u64> {
    let mut total = 0;
    for (name, expected) in &meta.files {
        let (mut crc, mut at) = (0, 0);
        while at < expected.size {
            let end = expected.size.min(at + READ_SIZE);
            let bytes = files.read(name, at..end).await?;
            if bytes.len() as u64 != end - at {
                let detail = format!("read {} bytes for the range {at}..{end}", bytes.len());
                return Err(BlockError::corrupt(name, detail));
            }
            crc = crc32c::crc32c_append(crc, &bytes);
            at = end;
        }
        if crc != expected.crc32c {
            let detail = format!(
                "file has checksum {crc:08x}, but {BLOCK_JSON} specifies {:08x}",
                expected.crc32c
            );
            return Err(BlockError::corrupt(name, detail));
        }
        total += expected.size;
    }
    Ok(total)
}
