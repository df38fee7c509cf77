//! The request and the result of a search for metrics that no query or rule reads.

use crate::{StorageUsage, UsageQuery};

/// A request for the metrics that have not been read since a time.
#[derive(Clone, Debug)]
pub struct UnusedMetricsQuery {
    /// The series to consider, which must be grouped by metric name.
    pub usage: UsageQuery,
    /// Start of the period without reads, in milliseconds since the epoch. The period ends now.
    pub since_ms: i64,
}

/// The metrics that have no known use in a period.
#[derive(Clone, Debug, Default)]
pub struct UnusedMetrics {
    /// The usage of these metrics, without query times.
    pub usage: StorageUsage,
    /// Number of series of all considered metrics, including the used metrics.
    pub all_series: u64,
    /// Estimated size of all considered metrics, in bytes.
    pub all_bytes: u64,
    /// Human-readable reasons why uses may be unknown. The metrics are safe to drop only if this
    /// list is empty.
    pub caveats: Vec<String>,
    /// The selectors that keep the most metrics off the list, in descending order.
    pub broad_selectors: Vec<BroadSelector>,
}

/// A selector without an exact metric name that makes metrics count as used.
#[derive(Clone, Debug)]
pub struct BroadSelector {
    /// The selector as recorded, such as `{job="a"}` or `label_values({job="a"}, pod)`.
    pub text: String,
    /// Number of metrics that the selector keeps, and that no read selects by their exact name.
    pub metrics: usize,
}
