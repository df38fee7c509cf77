//! Settings for a partition's head.
//!
//! These settings never affect how a log entry is applied. Values that do affect it, such as the
//! out-of-order window, are stored in the log itself.

use std::time::Duration;

use varve_runtime::memory::MemoryPool;

use crate::{GroupLimits, SealLimiter};

/// Settings for one partition's head.
#[derive(Clone, Debug)]
pub struct HeadConfig {
    /// The partition number. Used to stagger cuts and as a metric label.
    pub partition: u32,
    /// How long samples stay readable in the head after they are shipped, so that readers with an
    /// older pinned catalog version rarely have to pin a new one. The first seal after this period
    /// drops them.
    pub shipped_retention: Duration,
    /// Delay between the end of a window and its cut.
    pub cut_delay: Duration,
    /// Period after `cut_delay` over which the cuts of different partitions are staggered.
    pub cut_spread: Duration,
    /// Minimum interval between two cuts of the same window.
    pub late_cut_interval: Duration,
    /// The first series reference that an empty head assigns.
    ///
    /// Each process picks a new value, and the head stores it in the log. If a head's disk is lost,
    /// the new head therefore assigns different references. A reference that a distributor cached
    /// from the old head is then reported as unknown instead of resolving to the wrong series.
    pub first_reference: u64,
    /// Whether to verify the checksums of all sealed samples on open. Chunks are always verified
    /// when they are read.
    pub verify_on_open: bool,
    /// The pool to which the head charges its series and metadata.
    pub series_memory: MemoryPool,
    /// The pool for the stale markers that wait for the other server of an HA pair. Each tenant has a
    /// fair share, above which its markers are discarded.
    pub marker_memory: MemoryPool,
    /// The pool to which the head charges the data that is not sealed yet.
    pub open_samples: MemoryPool,
    /// The limit on concurrent seals, which the heads of a node share.
    pub seals: SealLimiter,
    /// Returns the current cluster format.
    pub cluster_format: fn() -> u32,
    /// Whether the log is replicated. Batches of a large head then wait to share an entry.
    pub is_replicated: bool,
}

impl Default for HeadConfig {
    fn default() -> Self {
        Self {
            partition: 0,
            shipped_retention: Duration::from_secs(5 * 60),
            cut_delay: Duration::from_secs(10 * 60),
            cut_spread: Duration::from_secs(20 * 60),
            late_cut_interval: Duration::from_secs(2 * 60 * 60),
            first_reference: 1,
            verify_on_open: true,
            series_memory: MemoryPool::new(u64::MAX),
            marker_memory: MemoryPool::new(u64::MAX),
            open_samples: MemoryPool::new(u64::MAX),
            seals: SealLimiter::default(),
            cluster_format: varve_model::format::active,
            is_replicated: false,
        }
    }
}

/// The tenant's limits at the time of an append.
#[derive(Clone, Debug)]
pub struct AppendLimits {
    /// Maximum number of the tenant's active series in this partition's hash range. 0 means no limit.
    pub max_series: u64,
    /// The limits per group, with a different setting or different labels in each item. The
    /// partition's share follows from `range_bits`.
    pub groups: Vec<GroupLimits>,
    /// Whether the tenant has limits per group, even if `groups` omits them because the batch has no
    /// labels.
    pub has_group_limits: bool,
    /// Whether the batch holds the results of rules.
    pub is_rule_result: bool,
    /// The part of `max_series` that only rule results may use. 0 for all other batches.
    pub rule_reserve: u64,
    /// Number of leading bits that define the partition's hash range, which contains all series of
    /// the batch. Series that a split has moved out of the range do not count toward `max_series`.
    pub range_bits: u32,
    /// Maximum age of an out-of-order sample relative to the tenant's newest sample, in
    /// milliseconds.
    pub out_of_order_window_ms: i64,
}

impl AppendLimits {
    /// Returns whether the tenant has any series limit.
    pub fn limits_series(&self) -> bool {
        self.max_series > 0 || self.has_group_limits || !self.groups.is_empty()
    }
}

impl Default for AppendLimits {
    fn default() -> Self {
        Self {
            max_series: 0,
            groups: Vec::new(),
            has_group_limits: false,
            is_rule_result: false,
            rule_reserve: 0,
            range_bits: 0,
            out_of_order_window_ms: varve_model::WINDOW_MS,
        }
    }
}
