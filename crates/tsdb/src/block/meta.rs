//! A block's `meta.json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::error::{BlockError, Result};

/// Name of a block's metadata file, which is written last.
pub const META_JSON: &str = "meta.json";

/// The contents of `meta.json`. Unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BlockMeta {
    /// The block's ULID, which is also the name of its directory.
    pub ulid: String,
    /// Start of the block's time range (inclusive), in milliseconds since the epoch.
    pub min_time: i64,
    /// End of the block's time range (exclusive), in milliseconds since the epoch.
    pub max_time: i64,
    /// Counts of samples, series and chunks.
    pub stats: BlockStats,
    /// The block's compaction history.
    pub compaction: Compaction,
    /// The format version, which is always 1.
    pub version: u64,
    /// The `thanos` section, which Thanos, Mimir and Cortex add to their blocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub thanos: Option<ThanosMeta>,
}

/// The counts in `meta.json`. Zero counts are omitted when serialized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BlockStats {
    /// Number of float and histogram samples, including deleted ones.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_samples: u64,
    /// Number of float samples.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_float_samples: u64,
    /// Number of histogram samples.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_histogram_samples: u64,
    /// Number of series.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_series: u64,
    /// Number of chunks.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_chunks: u64,
    /// Number of deleted intervals.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_tombstones: u64,
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}

/// The compaction history of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Compaction {
    /// The compaction level, which is 1 for a block that was cut from a head.
    pub level: u32,
    /// The ULIDs of the level-1 blocks whose data this block contains. A level-1 block lists
    /// itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<String>>,
    /// The blocks that were compacted directly into this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parents: Option<Vec<ParentBlock>>,
}

/// A block that was compacted into another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ParentBlock {
    /// The parent's ULID.
    pub ulid: String,
    /// Start of the parent's time range (inclusive).
    pub min_time: i64,
    /// End of the parent's time range (exclusive).
    pub max_time: i64,
}

/// The `thanos` section of `meta.json`, which Mimir and Cortex also use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThanosMeta {
    /// The version of this section. If absent, it is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// External labels, which apply to all series of the block.
    pub labels: Option<BTreeMap<String, String>>,
    /// The downsampling resolution.
    pub downsample: Downsample,
    /// The component that wrote the block.
    pub source: String,
    /// The block's files; `meta.json` is listed without a size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<Vec<ThanosFile>>,
}

/// The downsampling metadata of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Downsample {
    /// The window length in milliseconds, or 0 for raw samples.
    pub resolution: i64,
}

/// An entry in the file list of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThanosFile {
    /// The path relative to the block's directory.
    pub rel_path: String,
    /// The file size in bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub size_bytes: u64,
}

impl BlockMeta {
    /// Parses `meta.json`.
    ///
    /// # Errors
    /// Fails if the JSON or its time range is invalid, or the version is unsupported.
    pub fn from_json(bytes: &[u8]) -> Result<Self> {
        let meta: Self = serde_json::from_slice(bytes)
            .map_err(|error| BlockError::corrupt(META_JSON, 0, error))?;
        if meta.version != 1 {
            let (file, found) = (META_JSON.to_owned(), meta.version);
            return Err(BlockError::Version { file, found, known: "1" });
        }
        if meta.min_time > meta.max_time {
            let detail = format!("maxTime {} is before minTime {}", meta.max_time, meta.min_time);
            return Err(BlockError::corrupt(META_JSON, 0, detail));
        }
        Ok(meta)
    }

    /// Returns the downsampling window in milliseconds, or 0 for raw samples.
    pub fn resolution(&self) -> i64 {
        self.thanos.as_ref().map_or(0, |thanos| thanos.downsample.resolution)
    }

    /// Returns the external labels, sorted by name.
    pub fn external_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let labels = self.thanos.iter().filter_map(|thanos| thanos.labels.as_ref()).flatten();
        labels.map(|(name, value)| (name.as_str(), value.as_str()))
    }
}
