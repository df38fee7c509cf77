//! The encoding of the catalog's objects: manifests, leaves, floor objects and the hint. Each is
//! JSON with a format version. Manifests and leaves are also compressed with zstd.
//!
//! `docs/formats/catalog.md` explains these objects and their formats. Decoding fails if an object
//! cannot be parsed, does not match its name, or has a format that this build does not support.

mod deletion;

use std::borrow::Cow;
use std::io::Read;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::format::Data;
use xxhash_rust::xxh3::xxh3_128;

pub use self::deletion::ListedDeletion;
use super::error::{CatalogError, Result};
use super::{Cause, CutKey};
use crate::paths::{self, ObjectPath};

/// Maximum size of a manifest, leaf, floor object or hint, both before and after decompression.
pub(crate) const MAX_BYTES: u64 = 256 << 20;

/// The first bytes of every zstd frame. No JSON document starts with them.
const ZSTD_MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();
/// The zstd compression level. A leaf of 480 blocks compresses in a few milliseconds.
const ZSTD_LEVEL: i32 = 3;

/// The object that defines one catalog version, stored as `catalog/<version>.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) format: u32,
    pub(crate) tenant: String,
    pub(crate) version: u64,
    /// Unique ID of the commit attempt that wrote this manifest.
    pub(crate) token: String,
    /// The time when the manifest was written, according to the writer's clock.
    pub(crate) created_ms: i64,
    /// The cause of each change in this version.
    pub(crate) causes: Vec<Cause>,
    /// References to the objects that list the blocks, one per window, sorted by `window_end`.
    pub(crate) leaves: Vec<LeafRef>,
    /// The block entries and cuts that were added after their window's leaf was written, and are
    /// stored here until the leaf is rewritten. Holds one element per window, sorted by
    /// `window_end`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) fresh: Vec<Leaf>,
    /// The time up to which raw samples have expired and only rollups are read, in milliseconds
    /// since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) raw_horizon: Option<i64>,
    /// The active deletions, whose samples may still be in some block, sorted by version.
    #[serde(rename = "masks", default)]
    pub(crate) deletions: Vec<ListedDeletion>,
}

/// A reference to a *leaf*, which is the catalog object that lists the blocks of one two-hour
/// window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafRef {
    /// End of the window. The leaf lists the blocks whose range ends in this window.
    pub window_end: i64,
    /// The leaf's file name. It includes the content hash, so equal names imply equal entries and
    /// the name can be used as a cache key.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Number of blocks.
    pub blocks: u64,
    /// Whether any of the blocks is quarantined.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quarantined: bool,
    /// The earliest (exclusive) start of any block's range. Equal to `window_end` if the leaf has
    /// no blocks.
    pub start: i64,
    /// The time when the leaf was written, in milliseconds since the epoch.
    pub changed_ms: i64,
}

/// The list of the blocks of one two-hour window, stored as `catalog/leaf/<name>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leaf {
    pub(crate) format: u32,
    pub(crate) window_end: i64,
    /// The block entries, sorted by ID.
    pub(crate) blocks: Vec<BlockEntry>,
    /// The committed cuts, sorted, including cuts whose blocks were replaced.
    #[serde(default)]
    pub(crate) cuts: Vec<CutKey>,
}

/// A record of how far garbage collection has progressed, stored as `catalog/floor/<sequence>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FloorObject {
    pub(crate) format: u32,
    /// The highest garbage collected version.
    pub(crate) version: u64,
    /// A catalog version that was known to exist when this object was written.
    #[serde(default)]
    #[serde(rename = "seen")]
    pub(crate) observed_version: u64,
    pub(crate) token: String,
    pub(crate) created_ms: i64,
}

/// A pointer to a recent catalog version, from which readers start searching for the newest one.
/// Stored as `catalog/hint.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hint {
    pub(crate) format: u32,
    pub(crate) version: u64,
    pub(crate) floor_sequence: u64,
}

impl Leaf {
    pub(crate) fn empty(window_end: i64) -> Self {
        Self { format: write_version(), window_end, blocks: Vec::new(), cuts: Vec::new() }
    }

    /// Adds the entries and cuts of `other` that this leaf does not have.
    pub(crate) fn merge(&mut self, other: &Self) {
        for entry in &other.blocks {
            if let Err(at) = self.blocks.binary_search_by_key(&entry.id, |b| b.id) {
                self.blocks.insert(at, entry.clone());
            }
        }
        for cut in &other.cuts {
            if let Err(at) = self.cuts.binary_search(cut) {
                self.cuts.insert(at, *cut);
            }
        }
    }

    /// Returns the total number of entries and cuts.
    pub(crate) fn len(&self) -> usize {
        self.blocks.len() + self.cuts.len()
    }

    /// Encodes the leaf for commit attempt `id`. Returns its reference and its bytes.
    pub(crate) fn encode(&self, id: Ulid, now_ms: i64) -> Result<(LeafRef, Bytes)> {
        let bytes = match write_version() {
            format if format > self.format => pack(&Self { format, ..self.clone() })?,
            _ => pack(self)?,
        };
        let start = self.blocks.iter().map(|b| b.range.start).min().unwrap_or(self.window_end);
        let reference = LeafRef {
            window_end: self.window_end,
            name: paths::leaf_name(id, xxh3_128(&bytes)),
            size: bytes.len() as u64,
            blocks: self.blocks.len() as u64,
            quarantined: self.blocks.iter().any(|b| b.quarantine_reason.is_some()),
            start,
            changed_ms: now_ms,
        };
        Ok((reference, bytes))
    }

    /// Returns whether this leaf encodes to the content that `reference` names.
    pub(crate) fn has_content_of(&self, reference: &LeafRef) -> bool {
        let hash = paths::parse_leaf_name(&reference.name).map(|(_, hash)| hash);
        pack(self).is_ok_and(|bytes| hash == Some(xxh3_128(&bytes)))
    }

    /// Decodes a leaf and verifies that it matches `reference`.
    pub(crate) fn decode(path: &ObjectPath, reference: &LeafRef, bytes: &[u8]) -> Result<Self> {
        let hash = paths::parse_leaf_name(&reference.name).map(|(_, hash)| hash);
        if hash != Some(xxh3_128(bytes)) {
            return Err(corrupt(path, "the content does not match the hash in the file name"));
        }
        let mut leaf: Self = decode(path, bytes)?;
        // A leaf derived from this one must not go back to an older format.
        leaf.format = leaf.format.max(write_version());
        if leaf.window_end != reference.window_end || leaf.blocks.len() as u64 != reference.blocks {
            return Err(corrupt(path, "the leaf does not match its description in the manifest"));
        }
        Ok(leaf)
    }
}

impl Manifest {
    pub(crate) fn encode(&self) -> Result<Bytes> {
        // The manifest may derive from a version that was cached before the format was raised.
        match write_version() {
            format if format > self.format => pack(&Self { format, ..self.clone() }),
            _ => pack(self),
        }
    }

    pub(crate) fn decode(
        path: &ObjectPath,
        tenant: &str,
        version: u64,
        bytes: &[u8],
    ) -> Result<Self> {
        let mut manifest: Self = decode(path, bytes)?;
        manifest.format = manifest.format.max(write_version());
        if manifest.tenant != tenant || manifest.version != version {
            let (t, v) = (&manifest.tenant, manifest.version);
            return Err(corrupt(
                path,
                format!(
                    "the manifest does not match its path: it contains version {v} of tenant {t:?}"
                ),
            ));
        }
        if !manifest.leaves.is_sorted_by(|a, b| a.window_end < b.window_end) {
            return Err(corrupt(path, "the leaves are not in order"));
        }
        let in_order =
            |fresh: &Leaf| fresh.blocks.is_sorted_by(|a, b| a.id < b.id) && fresh.cuts.is_sorted();
        if !manifest.fresh.is_sorted_by(|a, b| a.window_end < b.window_end)
            || !manifest.fresh.iter().all(in_order)
        {
            return Err(corrupt(path, "the fresh entries are not in order"));
        }
        Ok(manifest)
    }

    /// Returns the reference to a window's leaf, if the window has one.
    pub(crate) fn leaf_of(&self, window: i64) -> Option<&LeafRef> {
        let at = self.leaves.binary_search_by_key(&window, |l| l.window_end).ok()?;
        self.leaves.get(at)
    }

    /// Returns the entries that were added to a window since its leaf was written.
    pub(crate) fn fresh_of(&self, window: i64) -> Option<&Leaf> {
        let at = self.fresh.binary_search_by_key(&window, |l| l.window_end).ok()?;
        self.fresh.get(at)
    }
}

/// Returns the catalog format of new objects.
pub(crate) fn write_version() -> u32 {
    Data::Catalog.write_version().into()
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes> {
    serde_json::to_vec(value)
        .map(Bytes::from)
        .map_err(|e| CatalogError::Invalid(format!("failed to encode JSON: {e}")))
}

/// Encodes `value` as JSON in a zstd frame with a checksum.
pub(crate) fn pack<T: Serialize>(value: &T) -> Result<Bytes> {
    let json = encode(value)?;
    let packed = zstd::bulk::Compressor::new(ZSTD_LEVEL).and_then(|mut zstd| {
        zstd.include_checksum(true)?;
        zstd.compress(&json)
    });
    packed
        .map(Bytes::from)
        .map_err(|e| CatalogError::Invalid(format!("failed to compress with zstd: {e}")))
}

/// Decompresses a zstd frame. Any other input is assumed to be plain JSON and returned unchanged.
fn unpack<'a>(path: &ObjectPath, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>> {
    if !bytes.starts_with(&ZSTD_MAGIC) {
        return Ok(Cow::Borrowed(bytes));
    }
    let frame = zstd::stream::read::Decoder::with_buffer(bytes).map_err(|e| corrupt(path, e))?;
    let mut json = Vec::new();
    let read = frame.take(MAX_BYTES + 1).read_to_end(&mut json).map_err(|e| corrupt(path, e))?;
    if read as u64 > MAX_BYTES {
        return Err(corrupt(
            path,
            format!("the object decompresses to more than {MAX_BYTES} bytes"),
        ));
    }
    Ok(Cow::Owned(json))
}

/// Decodes plain or zstd-compressed JSON, after checking that its `format` is supported.
pub(crate) fn decode<T: DeserializeOwned>(path: &ObjectPath, bytes: &[u8]) -> Result<T> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let json = unpack(path, bytes)?;
    let Format { format } = serde_json::from_slice(&json).map_err(|e| corrupt(path, e))?;
    let unsupported = |source| CatalogError::Format { path: path.to_string(), source };
    Data::Catalog.check_version(format).map_err(unsupported)?;
    serde_json::from_slice(&json).map_err(|e| corrupt(path, e))
}

pub(crate) fn corrupt(path: &ObjectPath, detail: impl std::fmt::Display) -> CatalogError {
    CatalogError::Corrupt { path: path.to_string(), detail: detail.to_string() }
}

#[cfg(test)]
mod tests;
