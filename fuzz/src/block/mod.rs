//! Fuzz checks for blocks: arbitrary `block.json` files, and corrupted block files.
//!
//! Checksums are recomputed after a file is corrupted, so that the corrupt data passes verification
//! and reaches the decoders.

mod reads;
mod specimens;

use std::panic;
use std::sync::Once;

use varve_block::{BLOCK_JSON, BlockEntry, BlockMeta, FILTER_FILE};

use crate::seed::{Seeds, each};
use specimens::{BLOCKS, Block};

/// Size of a segment of the filter file, including its checksum.
const FILTER_SEGMENT_BYTES: usize = 4096;

pub(crate) fn json_seeds() -> Seeds {
    each(BLOCKS.iter().map(|block| &block.files[BLOCK_JSON]))
}

/// Checks that any accepted `block.json` round-trips to the same metadata.
pub(crate) fn json(bytes: &[u8]) {
    if let Ok(meta) = BlockMeta::from_json(bytes) {
        let text = meta.to_json().expect("parsed metadata serializes");
        assert_eq!(BlockMeta::from_json(&text).expect("serialized metadata parses"), meta);
    }
}

/// Returns each intact block with each kind of read, and one change to each file.
pub(crate) fn files_seeds() -> Seeds {
    let seeds = (0..).zip(BLOCKS.iter()).flat_map(|(number, block)| {
        let intact = (0..reads::ALL.len() as u8).map(move |read| vec![number, 0, read]);
        intact.chain((0..block.files.len() as u8).map(move |file| vec![number, file, 0, 40, 0, 1]))
    });
    seeds.collect()
}

/// Reads a block after corrupting one of its files.
///
/// The first three input bytes select the block, the file and the kind of read. Each following
/// group of three bytes is a 16-bit little-endian offset and a mask to XOR at that offset.
pub(crate) fn files(bytes: &[u8]) {
    ignore_library_panics();
    let [block, file, read, changes @ ..] = bytes else { return };
    let intact = &BLOCKS[usize::from(*block) % BLOCKS.len()];
    let mut files = intact.files.iter().cycle();
    let (name, original) = files.nth(usize::from(*file)).expect("the block has files");
    let mut content = original.to_vec();
    for [low, high, mask] in changes.as_chunks().0 {
        content[usize::from(u16::from_le_bytes([*low, *high])) % original.len()] ^= mask;
    }
    let is_intact = *original == content;
    let Some(block) = replace_file(intact, name, content) else { return };
    let result = reads::ALL[usize::from(*read) % reads::ALL.len()](&block);
    assert!(result.is_ok() || !is_intact, "failed to read an intact block: {result:?}");
}

/// Limits libFuzzer's panic hook, which aborts the process, to panics in Varve's code. The reader
/// converts panics in the Parquet library to errors. A panic that is not caught still aborts.
fn ignore_library_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let file = info.location().map_or("", |location| location.file());
            if ["crates/", "services/", "fuzz/"].iter().any(|dir| file.starts_with(dir)) {
                hook(info);
            }
        }));
    });
}

/// Returns the block with new content and matching checksums for one file, or `None` if the content
/// is an invalid `block.json`.
fn replace_file(intact: &Block, name: &str, mut content: Vec<u8>) -> Option<Block> {
    let mut block = intact.clone();
    match name {
        BLOCK_JSON => block.entry = BlockEntry::new(&BlockMeta::from_json(&content).ok()?),
        FILTER_FILE => {
            for (number, segment) in (0..).zip(content.chunks_mut(FILTER_SEGMENT_BYTES)) {
                let (bits, checksum) = segment.split_last_chunk_mut()?;
                *checksum = crc32c::crc32c_append(number, bits).to_le_bytes();
            }
        }
        _ => {
            // The footer of a small Parquet file has one CRC of the pages, as 8 hex digits.
            let entry = block.entry.files.get_mut(name).expect("the entry lists the file");
            let (original, pages) = (&intact.files[name], (entry.size - entry.footer_len) as usize);
            let checksum = |file: &[u8]| format!("{:08x}", crc32c::crc32c(&file[..pages]));
            let (old, new) = (checksum(original), checksum(&content));
            let at = original.windows(8).rposition(|digits| digits == old.as_bytes());
            let at = at.expect("the footer has the checksum");
            content[at..at + 8].copy_from_slice(new.as_bytes());
            entry.footer_crc32c = crc32c::crc32c(&content[pages..]);
        }
    }
    block.files.insert(name.to_owned(), content.into());
    Some(block)
}
