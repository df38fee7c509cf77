//! Fuzz checks for blocks: arbitrary `block.json` files, and corrupted block files.
//!
//! Checksums are recomputed after a file is corrupted, so that the corrupt data passes verification
//! and reaches the decoders.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Once};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{TryStreamExt, executor::block_on};
use varve_block::{
    BlockEntry, BlockError, BlockFiles, BlockMeta, BlockReader, Result, chunk::MAX_CHUNK_SAMPLES,
};
use varve_model::{ErrorKind, PageBuilder, TimeRange};

/// Checks that any accepted `block.json` round-trips to the same metadata.
pub fn json(bytes: &[u8]) {
    if let Ok(meta) = BlockMeta::from_json(bytes) {
        let text = meta.to_json().expect("parsed metadata serializes");
        assert_eq!(BlockMeta::from_json(&text).expect("serialized metadata parses"), meta);
    }
}

const JSON: &[u8] = include_bytes!("../../crates/block/testdata/block-v1/block.json");
const FILES: [(&str, &[u8]); 6] = [
    ("series.parquet", include_bytes!("../../crates/block/testdata/block-v1/series.parquet")),
    ("labels.parquet", include_bytes!("../../crates/block/testdata/block-v1/labels.parquet")),
    ("samples.parquet", include_bytes!("../../crates/block/testdata/block-v1/samples.parquet")),
    (
        "timestamps.parquet",
        include_bytes!("../../crates/block/testdata/block-v1/timestamps.parquet"),
    ),
    ("exemplars.parquet", include_bytes!("../../crates/block/testdata/block-v1/exemplars.parquet")),
    ("metadata.parquet", include_bytes!("../../crates/block/testdata/block-v1/metadata.parquet")),
];

struct MemFiles(BTreeMap<&'static str, Vec<u8>>);

#[async_trait]
impl BlockFiles for MemFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes> {
        let part = self.0.get(file).and_then(|b| b.get(range.start as usize..range.end as usize));
        let missing =
            || BlockError::read(file, ErrorKind::NotFound, "file or byte range not found");
        part.map(Bytes::copy_from_slice).ok_or_else(missing)
    }
}

/// Reads the test block in `crates/block/testdata` after corrupting one of its files.
///
/// The first input byte selects the file. Each following group of three bytes is a 16-bit
/// little-endian offset and a mask to XOR at that offset.
pub fn files(bytes: &[u8]) {
    // Replace libFuzzer's panic hook, which aborts on every panic. The reader catches panics in the
    // Parquet library and converts them to errors, so these panics are not failures.
    static QUIET: Once = Once::new();
    QUIET.call_once(|| std::panic::set_hook(Box::new(|_| {})));

    let Some((choice, changes)) = bytes.split_first() else {
        return;
    };
    let (name, golden) = FILES[usize::from(*choice) % FILES.len()];
    let meta = BlockMeta::from_json(JSON).expect("the golden block.json is valid");
    let mut entry = BlockEntry::new(&meta);
    let mut file = golden.to_vec();
    for change in changes.as_chunks::<3>().0 {
        let at = usize::from(u16::from_le_bytes([change[0], change[1]])) % file.len();
        file[at] ^= change[2];
    }
    fix_checksums(&mut file, &mut entry, name);
    let mut all: BTreeMap<&str, Vec<u8>> =
        FILES.iter().map(|(name, bytes)| (*name, bytes.to_vec())).collect();
    all.insert(name, file);
    let reader = BlockReader::new(entry, Arc::new(MemFiles(all)));

    // The second iteration uses the reader's caches.
    for _ in 0..2 {
        let selected: Result<Vec<_>> =
            block_on(reader.select(Vec::new(), TimeRange::ALL).try_collect());
        for series in selected.into_iter().flatten().flatten() {
            if let Ok((floats, histograms)) = series.decode(TimeRange::ALL) {
                assert!(floats.len() + histograms.len() <= series.chunks.len() * MAX_CHUNK_SAMPLES);
            }
        }
    }
    let _: Result<Vec<_>> = block_on(reader.series(Vec::new(), 0).try_collect());
    let _ = block_on(reader.label_names(Vec::new(), &mut PageBuilder::default()));
    let _ = block_on(reader.label_values("job", Vec::new(), &mut PageBuilder::default()));
    let _ = block_on(reader.exemplars(vec![Vec::new()], TimeRange::ALL));
    let _ = block_on(reader.metadata());
}

/// Recomputes the checksums of a corrupted file.
///
/// Each file of the test block stores one CRC for its data pages, as 8 hex digits. This function
/// finds that CRC by searching for its original value.
fn fix_checksums(file: &mut [u8], entry: &mut BlockEntry, name: &str) {
    let Some(meta) = entry.files.get_mut(name) else {
        return;
    };
    let pages = file.len() - meta.footer_len as usize;
    let golden = FILES.iter().find(|(n, _)| *n == name).map_or(&[][..], |(_, bytes)| bytes);
    let old = format!("{:08x}", crc32c::crc32c(&golden[..pages]));
    if let Some(at) = golden.windows(8).rposition(|w| w == old.as_bytes()) {
        let new = format!("{:08x}", crc32c::crc32c(&file[..pages]));
        file[at..at + 8].copy_from_slice(new.as_bytes());
    }
    meta.footer_crc32c = crc32c::crc32c(&file[pages..]);
}
