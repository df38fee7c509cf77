//! Settings for a partition's head.
//!
//! These settings never affect how a log entry is applied. Values that do affect it, such as the
//! out-of-order window, are stored in the log itself.

use std::time::Duration;

use crate::MetricLimits;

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
        }
    }
}

/// The tenant's limits at the time of an append.
#[derive(Clone, Debug)]
pub struct AppendLimits {
    /// Maximum number of the tenant's series in this partition's hash range. 0 means no limit.
    pub max_series: u64,
    /// Maximum numbers of series per metric name. The partition's share follows from `range_bits`.
    pub per_metric: MetricLimits,
    /// Number of leading bits that define the partition's hash range, which contains all series of
    /// the batch. Series that a split has moved out of the range do not count toward `max_series`.
    pub range_bits: u32,
    /// Maximum age of an out-of-order sample relative to the tenant's newest sample, in
    /// milliseconds.
    pub out_of_order_window_ms: i64,
}

impl Default for AppendLimits {
    fn default() -> Self {
        Self {
            max_series: 0,
            per_metric: MetricLimits::default(),
            range_bits: 0,
            out_of_order_window_ms: varve_model::WINDOW_MS,
        }
    }
}
