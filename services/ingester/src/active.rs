//! Reports active series to the controller, which uses the counts to split the partitions of large
//! tenants and to balance the ingesters.
//!
//! Finding the inactive series takes a scan, which runs once per seal interval. All other series
//! count as active, so a new series is included in the next report.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_cluster::{ReplicaReport, TenantRanges, Topology};

use varve_model::TenantId;

use crate::hosted::HostedReplica;
use crate::scope::blocking;

/// Minimum number of series in a partition for a tenant to be scanned and reported. Smaller tenants
/// never need an additional partition.
const MIN_COUNTED_SERIES: usize = 50_000;
/// How long a series stays active after a sample, in milliseconds.
const ACTIVE_MS: i64 = 10 * 60_000;

/// The number of inactive series of each large tenant in one partition.
pub(crate) type InactiveSeries = BTreeMap<TenantId, u64>;

/// Two estimates of the memory that ended series use, in bytes.
#[derive(Default)]
pub(crate) struct EndedMemory {
    /// The series that have a stale marker, have moved away, or have not been written for 20 minutes.
    pub inactive: u64,
    /// The series that the last scan has found. During a backlog, they include the series that have
    /// ended without a stale marker.
    pub behind: u64,
}

impl HostedReplica {
    /// Updates the counts of inactive series.
    pub(crate) async fn count_inactive(&self) {
        let partition = Arc::clone(&self.partition);
        let count = move || {
            let mut counts = partition.active_series(MIN_COUNTED_SERIES, ACTIVE_MS);
            let all = partition.stats().tenants;
            for (tenant, count) in &mut counts {
                *count = all.get(tenant).map_or(0, |all| all.series.saturating_sub(*count));
            }
            Ok(counts)
        };
        if let Ok(inactive) = blocking("active series count", count).await {
            *self.inactive.lock() = Some(inactive);
        }
    }

    /// Estimates the series memory of the ended series.
    pub(crate) fn memory_of_ended_series(&self) -> EndedMemory {
        let (scanned, mut ended) = (self.inactive.lock().clone(), EndedMemory::default());
        for (id, stats) in self.partition.stats().tenants {
            let average = stats.series_memory / stats.series.max(1);
            let behind = scanned.as_ref().and_then(|counts| counts.get(&id)).copied().unwrap_or(0);
            let active = stats.active_series.saturating_sub(stats.released_series);
            ended.inactive += average * stats.series.saturating_sub(active);
            ended.behind += average * behind.min(stats.series);
        }
        EndedMemory { inactive: ended.inactive.max(self.moved_away.lock().series), ..ended }
    }

    /// Adds the replica's active series to `report`, unless the first scan is still running.
    pub(crate) fn report_active(&self, topology: &Topology, report: &mut ReplicaReport) {
        let Some(inactive) = self.inactive.lock().clone() else { return };
        let total = report.series.entry(self.replica).or_default();
        for (tenant, stats) in self.partition.stats().tenants {
            let active = stats.series.saturating_sub(inactive.get(&tenant).copied().unwrap_or(0));
            *total += active;
            if active >= MIN_COUNTED_SERIES as u64 {
                // The partition may still hold series that a split has moved away, so only its
                // largest range is certain to contain all of its series.
                let ranges =
                    TenantRanges::ending_with(tenant.as_str(), topology.partitions(), self.id);
                let bits = ranges.range_of(self.id).unwrap_or_default().bits();
                let estimate = report.active.entry(tenant.to_string()).or_default();
                *estimate = (*estimate).max(active.saturating_mul(1 << bits));
            }
        }
    }
}
