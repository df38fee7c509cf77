//! Catalog settings: timeouts, delays and the leaf cache size.

use serde::{Deserialize, Serialize};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::memory::MemoryUse;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

/// Settings for the catalog, which lists each tenant's blocks. All processes that share a bucket
/// must use the same `deletion_delay` and `orphan_min_age`. Otherwise one process may delete files
/// that another still needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CatalogConfig {
    /// How long the latest catalog version is cached before the bucket is checked again. A higher
    /// value saves one small request per query, but queries see new blocks later.
    pub max_staleness: HumanDuration,
    /// Maximum time that a query may keep using one catalog version. Must be greater than
    /// `max_staleness`.
    pub max_pin_duration: HumanDuration,
    /// How long a superseded catalog version is kept before it is deleted, together with the files
    /// that no newer version references. Must exceed `max_pin_duration` by more than the clock skew
    /// between processes.
    pub deletion_delay: HumanDuration,
    /// Minimum age of an orphaned file (a file that no catalog version references) before it is
    /// deleted. A block can be committed only while it is younger than half this age.
    pub orphan_min_age: HumanDuration,
    /// Timeout for retrying a commit that keeps conflicting with commits from other processes.
    pub commit_timeout: HumanDuration,
    /// How long the catalog keeps its record of an ingester's upload after the uploaded blocks are
    /// removed. While the record exists, a retry of that upload does not add the blocks again.
    pub commit_dedup_window: HumanDuration,
    /// Maximum memory for cached catalog leaves (the block lists of two-hour windows), shared by
    /// all tenants.
    pub leaf_cache_size: ByteSize,
    /// Maximum size of the local copies of catalogs in `catalog/` under `data_dir`. The oldest copies
    /// are evicted, and are then unavailable during a bucket outage. 0 keeps no copies.
    pub disk_cache_size: ByteSize,
}

impl Default for CatalogConfig {
    fn default() -> Self {
        Self {
            max_staleness: HumanDuration::from_secs(1),
            max_pin_duration: HumanDuration::from_secs(15 * MINUTE),
            deletion_delay: HumanDuration::from_secs(HOUR),
            orphan_min_age: HumanDuration::from_secs(24 * HOUR),
            commit_timeout: HumanDuration::from_secs(2 * MINUTE),
            commit_dedup_window: HumanDuration::from_secs(30 * 24 * HOUR),
            leaf_cache_size: MemoryUse::CatalogCache.default_size(),
            disk_cache_size: ByteSize(1 << 30),
        }
    }
}

impl CatalogConfig {
    /// Checks that the settings are consistent. The error names the offending settings.
    pub fn validate(&self) -> Result<(), String> {
        if self.max_pin_duration.0.is_zero() || self.deletion_delay <= self.max_pin_duration {
            return Err(format!(
                "catalog.deletion_delay ({}) must be larger than catalog.max_pin_duration ({}), \
                 which must not be 0",
                self.deletion_delay, self.max_pin_duration
            ));
        }
        if self.max_staleness >= self.max_pin_duration {
            return Err(format!(
                "catalog.max_staleness ({}) must be smaller than catalog.max_pin_duration ({})",
                self.max_staleness, self.max_pin_duration
            ));
        }
        if self.orphan_min_age.0 < 4 * self.deletion_delay.0 {
            return Err(format!(
                "catalog.orphan_min_age ({}) must be at least 4 times catalog.deletion_delay ({})",
                self.orphan_min_age, self.deletion_delay
            ));
        }
        Ok(())
    }
}
