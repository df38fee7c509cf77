//! The `block.json` file, which holds a block's metadata and the checksums of its files.
//!
//! The file is a single line and is written after all other files. It is read by command-line
//! tools, by operators and when a catalog is rebuilt. Queries do not read it, because the catalog
//! has a `BlockEntry` for each block.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_model::TimeRange;
use varve_model::format::Data;

use crate::{BlockError, Digests, LabelFilter, Provenance, Result};

/// The name of a block's metadata file.
pub const BLOCK_JSON: &str = "block.json";
/// The maximum size of `block.json` in bytes.
const MAX_BLOCK_JSON: usize = 16 << 20;

/// The size and checksums of one file of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileMeta {
    /// Size in bytes.
    pub size: u64,
    /// CRC-32C of the whole file.
    pub crc32c: u32,
    /// The length in bytes of the page indexes and footer at the end of the file. A reader fetches
    /// these bytes with one request and can then locate every page.
    pub footer_len: u64,
    /// CRC-32C of the last `footer_len` bytes.
    pub footer_crc32c: u32,
}

/// The numbers of series, samples, exemplars and chunks in a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockCounts {
    /// The number of series.
    pub series: u64,
    /// The total number of float and histogram samples.
    pub samples: u64,
    /// The number of histogram samples.
    pub histograms: u64,
    /// The number of exemplars.
    pub exemplars: u64,
    /// The number of rows in `samples.parquet`.
    pub chunks: u64,
}

/// The content of `block.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockMeta {
    /// The block format version.
    pub version: u32,
    /// The block ID, which is also the name of its directory.
    #[serde(with = "crate::json::ulid")]
    pub id: Ulid,
    /// The tenant that owns the block.
    pub tenant: String,
    /// The time range (start, end] that contains all samples.
    #[serde(with = "crate::json::range")]
    pub range: TimeRange,
    /// Lowest series hash that the block may hold.
    pub min_hash: u64,
    /// Highest series hash that the block may hold (inclusive).
    pub max_hash: u64,
    /// The compaction level: 0 for blocks shipped by an ingester, otherwise one more than the
    /// highest level among the sources.
    pub level: u32,
    /// The rollup window length in milliseconds, or 0 for raw samples.
    pub resolution: i64,
    /// Whether this one-hour rollup omits the *second moments*: the sums of squares and products
    /// that variances and regressions need. Only release 0.1.0 builds such rollups from raw samples.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_moments: bool,
    /// The IDs of all blocks that were compacted into this one, directly or indirectly. The list is
    /// empty for level 0 blocks.
    #[serde(with = "crate::json::ulids", default)]
    pub sources: Vec<Ulid>,
    /// The Raft term of the log entry that selected this block's samples for shipping (the *cut*).
    /// It is 0 for compacted blocks.
    pub term: u64,
    /// The Raft log index of the entry that selected this block's samples for shipping (the *cut*).
    /// It is 0 for compacted blocks.
    pub index: u64,
    /// The ingest partition that produced the block.
    pub partition: u32,
    /// The ID of the *cut*, the set of samples that an ingester shipped as this block. The ID is
    /// unique within the partition. Compacted blocks have 0, and imported blocks have a hash of
    /// their source block IDs.
    pub cut: u64,
    /// The creation time in milliseconds since the epoch.
    pub created_ms: i64,
    /// The numbers of series, samples, exemplars and chunks.
    pub counts: BlockCounts,
    /// The timestamp of the first sample, in milliseconds since the epoch.
    pub min_time: i64,
    /// The timestamp of the last sample. It is less than `min_time` if the block is empty.
    pub max_time: i64,
    /// The smallest metric name in byte order. It is empty if any series has no name.
    pub min_name: String,
    /// The largest metric name in byte order.
    pub max_name: String,
    /// Digests that identify blocks with the same series or labels. Every writer sets them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digests: Option<Digests>,
    /// The filter of the block's label names and values. `None` for blocks with too many label
    /// names.
    #[serde(
        default,
        deserialize_with = "crate::filter::deserialize",
        skip_serializing_if = "Option::is_none"
    )]
    pub filter: Option<LabelFilter>,
    /// The [`BlockEntry::data_version`](crate::BlockEntry::data_version) of a compacted raw block,
    /// or 0 if it is unknown. A catalog rebuild needs it to keep the block's rollups valid.
    #[serde(default, rename = "born", skip_serializing_if = "crate::entry::is_zero")]
    pub data_version: u64,
    /// The catalog version that the block was built from, or 0 if it is unknown. For a block of new
    /// samples, this is the latest version at the time of writing.
    #[serde(default, rename = "seen", skip_serializing_if = "crate::entry::is_zero")]
    pub source_version: u64,
    /// The catalog version up to which deletions have been applied to the block. The value is 0
    /// unless this version is later than `source_version`.
    #[serde(default, rename = "clean", skip_serializing_if = "crate::entry::is_zero")]
    pub clean_version: u64,
    /// The imports whose samples the block contains.
    #[serde(default, skip_serializing_if = "Provenance::is_empty")]
    pub provenance: Provenance,
    /// The block's files by name, excluding `block.json`.
    pub files: BTreeMap<String, FileMeta>,
}

impl BlockMeta {
    /// Serializes the metadata as the contents of `block.json`.
    pub fn to_json(&self) -> Result<Vec<u8>> {
        serde_json::to_vec(self)
            .map_err(|e| BlockError::Encode { file: BLOCK_JSON.to_owned(), detail: e.to_string() })
    }

    /// Parses `block.json`. Returns [`BlockError::Version`] if the format is not supported.
    pub fn from_json(bytes: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        struct Header {
            version: u32,
            #[serde(default)]
            id: String,
        }
        if bytes.len() > MAX_BLOCK_JSON {
            let detail = format!("file has {} bytes, the limit is {MAX_BLOCK_JSON}", bytes.len());
            return Err(BlockError::corrupt(BLOCK_JSON, detail));
        }
        let Header { version, id } =
            serde_json::from_slice(bytes).map_err(|e| BlockError::corrupt(BLOCK_JSON, e))?;
        Data::Block.check_version(version).map_err(|source| BlockError::Version { id, source })?;
        serde_json::from_slice(bytes).map_err(|e| BlockError::corrupt(BLOCK_JSON, e))
    }
}
