//! Tombstones, which mark intervals of a series as deleted without rewriting its chunks.

use std::collections::HashMap;

use varve_model::varint::{take_varint, unzigzag};

use super::TOMBSTONES;
use super::error::{BlockError, Result};
use super::files::BlockFiles;

/// The magic number and the format version.
const HEADER: [u8; 5] = [0x01, 0x30, 0xba, 0x30, 1];
/// Maximum size of the file, which is read into memory whole.
const MAX_BYTES: u64 = 256 << 20;

/// Deleted intervals (inclusive) by series reference.
pub(super) type Tombstones = HashMap<u64, Vec<(i64, i64)>>;

/// Reads the tombstones of a block. A missing file means that there are none.
pub(super) fn read(files: &dyn BlockFiles) -> Result<Tombstones> {
    let size = match files.size(TOMBSTONES).map_err(BlockError::io(TOMBSTONES)) {
        Err(error) if error.is_not_found() => return Ok(Tombstones::new()),
        size => size?,
    };
    if size > MAX_BYTES {
        let detail = format!("size of {size} bytes exceeds the maximum of {MAX_BYTES}");
        return Err(BlockError::corrupt(TOMBSTONES, 0, detail));
    }
    let bytes = files.read(TOMBSTONES, 0..size).map_err(BlockError::io(TOMBSTONES))?;
    parse(&bytes).map_err(|detail| BlockError::corrupt(TOMBSTONES, 0, detail))
}

/// Returns the contents of a tombstones file without entries.
pub(super) fn empty_file() -> Vec<u8> {
    [&HEADER[..], &crc32c::crc32c(&[]).to_be_bytes()].concat()
}

fn parse(bytes: &[u8]) -> Result<Tombstones, String> {
    let entries = bytes.strip_prefix(&HEADER).ok_or("invalid magic number or version")?;
    let mut entries = super::read_ahead::verify_checksum(entries).ok_or("checksum mismatch")?;
    let mut all = Tombstones::new();
    while !entries.is_empty() {
        let mut number = || take_varint(&mut entries).map_err(|error| error.to_string());
        let (series, first, last) = (number()?, unzigzag(number()?), unzigzag(number()?));
        all.entry(series).or_default().push((first, last));
    }
    Ok(all)
}
