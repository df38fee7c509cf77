//! The `compactor` section of the configuration.

use serde::{Deserialize, Serialize};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::memory::{MemoryUse, default_memory};

/// The label memory that an ordinary day of a small tenant needs, in bytes. The default is at least
/// this large, unless that is more than half of the usable memory.
const ORDINARY_LABEL_MEMORY: u64 = 64 << 20;

/// Settings for compaction, retention and garbage collection.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Interval between compactor runs. Blocks past their retention remain queryable until the next
    /// run.
    pub interval: HumanDuration,
    /// Maximum number of tenants processed concurrently. 0 is treated as 1.
    pub tenant_concurrency: usize,
    /// Maximum number of concurrent compactions, across all tenants. Each uses one CPU core, and an
    /// equal share of the memory and the disk space for compaction.
    pub compaction_concurrency: usize,
    /// Maximum memory for the read buffers of all compactions. Smaller buffers need more requests to
    /// the bucket. A quarter of this memory is guaranteed, and the rest is used if it is free.
    pub max_buffer_memory: ByteSize,
    /// Maximum memory for the labels of all compactions, in addition to the labels of one block that
    /// each is reading. A job that needs more is divided by series hash, and writes more blocks.
    /// Blocks stay unmerged if a divided merge would not reduce their number.
    pub max_label_memory: ByteSize,
    /// Time after the end of a day (UTC) before its blocks are compacted, so that ingesters can
    /// ship them first. Blocks that arrive after this delay are merged by a later compaction. If
    /// the delay is shorter than `rollups_1h_after`, each day is read again for its rollups.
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
    #[serde(deserialize_with = "ByteSize::of_bucket")]
    pub max_bucket_size: ByteSize,
    /// Time before a change takes effect that removes more data, such as a shorter retention, a new
    /// retention rule or a lower `compactor.max_bucket_size`. `varve tools bucket apply-retention`
    /// skips the delay. Use the same value on all processes. 0 applies changes immediately.
    pub retention_delay: HumanDuration,
    /// Minimum interval between two passes of the scrub, which verifies the checksums of all blocks
    /// and quarantines damaged blocks. 0 disables the scrub.
    pub scrub_interval: HumanDuration,
    /// Maximum average number of bytes that the scrub reads per day, on all compactors together.
    /// Each block counts as 16MiB more than its size, which also limits the requests. A pass that
    /// needs more takes longer than `compactor.scrub_interval`. 0 means 32GiB, or as much as a pass
    /// of 30 days needs.
    pub scrub_bytes_per_day: ByteSize,
}

impl Default for Config {
    fn default() -> Self {
        let buffers = MemoryUse::Compactions.default_size();
        let min_label_memory = ORDINARY_LABEL_MEMORY.min(default_memory().0 / 2);
        Self {
            interval: HumanDuration::from_secs(15 * 60),
            tenant_concurrency: 4,
            compaction_concurrency: 1,
            max_buffer_memory: buffers,
            max_label_memory: ByteSize(buffers.0.max(min_label_memory)),
            compaction_delay: HumanDuration::from_secs(2 * 60 * 60),
            merge_weeks_after: HumanDuration::from_secs(24 * 60 * 60),
            erase_delay: HumanDuration::from_secs(6 * 60 * 60),
            max_block_size: ByteSize(4 << 30),
            max_bucket_size: ByteSize(0),
            retention_delay: HumanDuration::from_secs(24 * 60 * 60),
            scrub_interval: HumanDuration::from_secs(7 * 24 * 60 * 60),
            scrub_bytes_per_day: ByteSize(0),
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
        if self.max_label_memory.0 == 0 {
            return Err("compactor.max_label_memory must be greater than 0".to_owned());
        }
        if self.max_block_size.0 == 0 {
            return Err("compactor.max_block_size must be greater than 0".to_owned());
        }
        Ok(())
    }
}
