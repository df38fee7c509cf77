//! Store-gateway settings.

use serde::{Deserialize, Serialize};
use varve_bucket::CacheConfig;
use varve_runtime::config::ByteSize;

/// Store-gateway settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Settings for the block file cache, in memory and on local disk.
    pub cache: CacheConfig,
    /// Maximum memory for parsed data of blocks: file footers, the decoded pages that queries have
    /// needed, the labels of returned series, and the label dictionaries of running scans. When it is
    /// full, queries cache no further pages, and each request scans one block at a time.
    pub reader_cache_size: ByteSize,
    /// Maximum number of blocks read concurrently per request. Label and series requests read four
    /// times as many. Higher values reduce latency if the bucket is slow to respond, but use more
    /// memory.
    pub blocks_in_flight: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cache: CacheConfig::default(),
            reader_cache_size: ByteSize::memory_share(4),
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
        Ok(())
    }
}
