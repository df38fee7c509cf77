//! File names in a partition's directory, and the checksummed envelope of manifest and series
//! files.

use std::path::{Path, PathBuf};

use varve_disk::Disk;

use super::magic::Magic;
use crate::codec::DecodeError;
use crate::{HeadError, Result};

/// File name of the manifest.
pub(crate) const MANIFEST: &str = "manifest";
/// File name of the index file.
pub(crate) const INDEX: &str = "index";
/// The temporary file that `varve_disk::prepare_file` renames to the manifest.
pub(crate) const TEMP_MANIFEST: &str = "manifest.tmp";
/// Maximum size of a manifest or series file in bytes.
const MAX_FILE: u64 = 8 << 30;

/// Returns the name of a chunk file. `id` is the log index of the seal that wrote it.
pub(crate) fn chunks(id: u64) -> String {
    format!("{id:020}.chunks")
}

/// Returns the name of a series file. `id` is the log index of the seal that wrote it.
pub(crate) fn series(id: u64) -> String {
    format!("{id:020}.series")
}

/// Number of bytes that [`wrap`] adds.
pub(crate) const WRAP: u64 = 12;

/// Prepends `magic` to `body` and appends a CRC-32C of both.
pub(crate) fn wrap(magic: &[u8; 8], body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(body.len() + 12);
    out.extend_from_slice(magic);
    out.extend_from_slice(body);
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    out
}

/// Reads and verifies a file written with [`wrap`] and returns its body. Returns `None` if the file
/// does not exist.
pub(crate) fn unwrap(disk: &dyn Disk, path: &Path, magic: Magic) -> Result<Option<Vec<u8>>> {
    let mut bytes = match varve_disk::read_file(disk, path, MAX_FILE) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(HeadError::io("read", path)(e)),
    };
    let Some(body_end) = bytes.len().checked_sub(4).filter(|end| *end >= Magic::LEN) else {
        return Err(HeadError::corrupt(
            path,
            0,
            format!("file is truncated to {} bytes", bytes.len()),
        ));
    };
    let actual = crc32c::crc32c(&bytes[..body_end]);
    let stored = bytes[body_end..].iter().rev().fold(0u32, |n, b| n << 8 | u32::from(*b));
    if actual != stored {
        let detail = format!("checksum mismatch: got {actual:#010x}, expected {stored:#010x}");
        return Err(HeadError::corrupt(path, body_end as u64, detail));
    }
    magic.check(&bytes[..Magic::LEN], path)?;
    bytes.truncate(body_end);
    bytes.drain(..Magic::LEN);
    Ok(Some(bytes))
}

/// Returns a function that converts a decoding error to a corruption error for `path`.
pub(crate) fn malformed(path: &Path, base: u64) -> impl Fn(DecodeError) -> HeadError {
    let path: PathBuf = path.to_owned();
    move |e| HeadError::corrupt(&path, base + e.at as u64, e.detail)
}
