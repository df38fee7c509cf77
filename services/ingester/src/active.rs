//! Counts the active series of large tenants after each seal. The controller uses the counts to
//! spread those tenants over more partitions.

use std::sync::Arc;

use crate::Ingester;
use crate::hosted::HostedReplica;
use crate::scope::blocking;

/// Minimum number of series in a partition for a tenant to be counted. Smaller tenants never need
/// an additional partition.
const MIN_COUNTED_SERIES: usize = 50_000;
/// How long a series stays active after a sample, in milliseconds.
const ACTIVE_MS: i64 = 10 * 60_000;

impl Ingester {
    /// Updates the active series counts of one partition.
    pub(crate) async fn count_active(&self, hosted: &HostedReplica) {
        let partition = Arc::clone(&hosted.partition);
        let count = move || Ok(partition.active_series(MIN_COUNTED_SERIES, ACTIVE_MS));
        if let Ok(active) = blocking("active series count", count).await {
            *hosted.active.lock() = active;
        }
    }
}
