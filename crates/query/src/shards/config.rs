//! Settings for sharded queries.

use serde::{Deserialize, Serialize};
use varve_runtime::config::{ByteSize, HumanDuration};

/// Maximum number of shards for one part of a query.
pub(super) const MAX_SHARDS: usize = 4096;

/// Settings for dividing large queries into shards, which all queriers evaluate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ShardingConfig {
    /// Whether this querier divides its large queries into shards. It evaluates the shards of other
    /// queriers regardless.
    pub enabled: bool,
    /// Target size of the data that one shard reads. Shards are larger if more than four of them
    /// would read the same blocks, but never exceed an eighth of
    /// `querier.reads.max_memory_per_query`. A query that reads less than the target is not
    /// sharded. With several queriers, this threshold is a quarter of the target.
    pub shard_size: ByteSize,
    /// Interval at whose multiples a large range query is split by time. One-hour rollups are split
    /// at seven times this interval. The defaults match the rows of blocks, so other values are
    /// mainly useful for tests.
    pub split_interval: HumanDuration,
    /// Number of shards for every query that can be sharded, regardless of its size. This is meant
    /// for tests, and must be a power of two. 0 means that the size determines the number.
    pub forced_shards: usize,
}

impl Default for ShardingConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            shard_size: ByteSize(32 << 20),
            split_interval: HumanDuration::from_secs(86_400),
            forced_shards: 0,
        }
    }
}

impl ShardingConfig {
    /// Checks the settings.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        let forced = self.forced_shards;
        if forced > MAX_SHARDS || forced > 0 && !forced.is_power_of_two() {
            return Err(format!(
                "querier.sharding.forced_shards must be 0 or a power of two up to {MAX_SHARDS}, but \
                 is {forced}"
            ));
        }
        if forced > 0 && !self.enabled {
            return Err("querier.sharding.forced_shards requires querier.sharding.enabled".into());
        }
        if self.shard_size.0 == 0 {
            return Err("querier.sharding.shard_size must be greater than 0".into());
        }
        if self.split_interval.as_ms() == 0 {
            return Err("querier.sharding.split_interval must be at least 1ms".into());
        }
        Ok(())
    }
}
