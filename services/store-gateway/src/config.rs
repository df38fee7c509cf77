//! Store-gateway settings.

use serde::{Deserialize, Serialize};
use varve_bucket::CacheConfig;
use varve_runtime::config::ByteSize;
use varve_runtime::memory::MemoryUse;

/// Store-gateway settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Settings for the block file cache, in memory and on local disk.
    pub cache: CacheConfig,
    /// Maximum memory for parsed data of blocks: file footers, the decoded pages that queries have
    /// needed, the labels of returned series, and the label dictionaries of running scans. When it is
    /// full, queries cache no further pages, and each request scans one block at a time. Up to a
    /// quarter of it holds decompressed samples, which the shards of a query share.
    pub reader_cache_size: ByteSize,
    /// Maximum estimated memory of the blocks that all requests read at a time. One request gets at
    /// most half, and one tenant two thirds. A request can always read one block. Higher values
    /// reduce the number of sequential round trips to the bucket.
    pub max_inflight_bytes: ByteSize,
    /// Number of cached blocks that one request reads concurrently. Blocks that have to wait for the
    /// bucket are limited only by `max_inflight_bytes`. A series request with a limit, or a label
    /// request with a selector, first reads only this number of blocks.
    pub blocks_in_flight: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cache: CacheConfig::default(),
            reader_cache_size: MemoryUse::ReaderCache.default_size(),
            max_inflight_bytes: MemoryUse::BlockReads.default_size(),
            blocks_in_flight: 8,
        }
    }
}

impl Config {
    /// Validates the settings.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        if self.blocks_in_flight == 0 {
            return Err("store_gateway.blocks_in_flight must be at least 1".to_owned());
        }
        self.cache.validate()
    }
}
