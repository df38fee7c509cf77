//! Finds the version numbers in stored files. It follows `docs/formats`, and uses no Varve decoder.

use std::path::Path;

use serde_json::Value;
use varve_model::format::Data;

use super::read_tree;

/// The WAL record kind of a `Batches` entry.
const BATCHES_KIND: u8 = 8;

/// Returns the kind and version of the data in all files below `dir`.
pub(super) fn stored_versions(dir: &Path) -> Vec<(Data, u8)> {
    let files = read_tree(dir).into_iter();
    files.filter_map(|(path, bytes)| file_versions(path.to_str()?, &bytes)).flatten().collect()
}

/// Returns `None` for a file that has no version or is incomplete.
fn file_versions(path: &str, bytes: &[u8]) -> Option<Vec<(Data, u8)>> {
    let field = |data, json: &[u8], name: &str| {
        let version = serde_json::from_slice::<Value>(json).ok()?[name].as_u64()?;
        Some(vec![(data, u8::try_from(version).ok()?)])
    };
    let digit = bytes.get(7)?.wrapping_sub(b'0');
    match &bytes[..7] {
        b"VRVHEAD" => Some(vec![(Data::SealManifest, digit)]),
        b"VRVSERS" => Some(vec![(Data::SealSeries, digit)]),
        b"VRVINDX" => Some(vec![(Data::SealIndex, digit)]),
        b"VRVCHNK" => {
            let index = u64::from_le_bytes(*bytes.last_chunk::<36>()?.first_chunk()?);
            let chunk = first_column(bytes.get(8..index as usize)?)
                .map(|header| (Data::Chunk, header >> 4));
            Some(chunk.into_iter().chain([(Data::SealChunks, digit)]).collect())
        }
        b"VARVELO" => {
            let entries =
                (0..bytes.len()).step_by(64).filter_map(|at| entry_versions(&bytes[at..]));
            Some(entries.flatten().chain([(Data::WalSegment, *bytes.get(8)?)]).collect())
        }
        _ if path.ends_with("block.json") => field(Data::Block, bytes, "version"),
        _ if path.contains("catalog/") => {
            field(Data::Catalog, &zstd::decode_all(bytes).ok()?, "format")
        }
        _ if path.contains("push-groups/") => field(Data::PushedGroup, bytes, "format"),
        _ if path.contains("tenant-deletions/") => field(Data::TenantDeletion, bytes, "format"),
        _ => None,
    }
}

/// Returns the header of the first column in the chunks of a seal. Exemplar chunks have no columns.
fn first_column(mut chunks: &[u8]) -> Option<u8> {
    loop {
        // A chunk starts with a checksum and two lengths.
        chunks = chunks.get(4..)?;
        let [times, values] = [(); 2].map(|()| prost::decode_length_delimiter(&mut chunks).ok());
        if times? > 0 {
            return chunks.first().copied();
        }
        chunks = chunks.get(values?..)?;
    }
}

/// Returns the versions in the first record of a WAL batch, if that record is a `Batches` entry.
fn entry_versions(wal_batch: &[u8]) -> Option<[(Data, u8); 2]> {
    let (header, record) = wal_batch.split_at_checked(48)?;
    let is_end_mark = header[12..16] == [0; 4];
    if !header.starts_with(b"VBAT") || is_end_mark || *record.get(12)? != BATCHES_KIND {
        return None;
    }
    let (version, payload) = record.get(32..)?.split_first()?;
    // Three varints precede the first batch: the count, the server ID and the length.
    Some([(Data::LogEntry, *version), (Data::Batch, byte_after_varints(payload, 3)?)])
}

fn byte_after_varints(bytes: &[u8], count: usize) -> Option<u8> {
    bytes.splitn(count + 1, |byte| *byte < 0x80).nth(count)?.first().copied()
}
