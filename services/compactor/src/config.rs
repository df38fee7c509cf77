//! The `compactor` section of the configuration.

use serde::{Deserialize, Serialize};
use varve_runtime::config::{ByteSize, HumanDuration};

/// Settings for compaction, retention and garbage collection.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Interval between compactor runs. Blocks past their retention remain queryable until the next
    /// run.
    pub interval: HumanDuration,
    /// Maximum number of tenants processed concurrently.
    pub tenant_concurrency: usize,
    /// Maximum number of concurrent compactions, across all tenants. Each uses one CPU core, and an
    /// equal share of the read buffers and the disk space for compaction.
    pub compaction_concurrency: usize,
    /// Time after the end of a day (UTC) before its blocks are compacted, so that ingesters can
    /// ship them first. Blocks that arrive after this delay are merged by a later compaction.
    pub compaction_delay: HumanDuration,
    /// Time after the end of a week before its raw blocks are merged into blocks that cover the
    /// whole week. Such blocks are smaller, and long queries read fewer of them. Weeks end on
    /// Thursday at 00:00 UTC. 0 disables the merging.
    pub merge_weeks_after: HumanDuration,
    /// Maximum time between a deletion and the rewriting of the affected blocks. Deletions
    /// requested during this time are applied together, so that the blocks are rewritten only once.
    pub erase_delay: HumanDuration,
    /// Maximum size of a compacted block. A day or week with more data is split into several blocks
    /// by series hash. A higher value produces fewer blocks, but each takes longer to write. Use
    /// the same value on all compactors, so that they plan the same jobs.
    pub max_block_size: ByteSize,
    /// Maximum total size of the blocks of all tenants. Above it, the oldest blocks are removed
    /// regardless of retention. Intended for buckets on a local volume, which needs extra space for
    /// replaced blocks that await deletion. 0 means no limit.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub max_bucket_size: ByteSize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            interval: HumanDuration::from_secs(15 * 60),
            tenant_concurrency: 4,
            compaction_concurrency: 1,
            compaction_delay: HumanDuration::from_secs(60 * 60),
            merge_weeks_after: HumanDuration::from_secs(24 * 60 * 60),
            erase_delay: HumanDuration::from_secs(6 * 60 * 60),
            max_block_size: ByteSize(4 << 30),
            max_bucket_size: ByteSize(0),
        }
    }
}

impl Config {
    /// Checks that the settings are in range.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        if self.compaction_concurrency == 0 {
            return Err("compactor.compaction_concurrency must be at least 1".to_owned());
        }
        if self.max_block_size.0 == 0 {
            return Err("compactor.max_block_size must be greater than 0".to_owned());
        }
        Ok(())
    }
}
