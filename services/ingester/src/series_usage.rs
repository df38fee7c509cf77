//! Reports the series of tenants and of their groups.
//!
//! The counts exclude followers, moved partitions and series that a split has moved away, so the sum
//! over all ingesters counts each series once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use varve_cluster::{ReplicaState, TenantRanges};
use varve_model::{HashRange, Labels, TenantId, TimeRange};

use crate::Ingester;
use crate::hosted::HostedReplica;

/// Interval between checks whether series have become idle.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Ingester {
    /// Returns the series that count toward each tenant's `max_series`, in the partitions that this
    /// ingester leads. `partitions_limit` returns a tenant's `partitions` limit.
    pub fn series_by_tenant(
        &self,
        partitions_limit: impl Fn(&TenantId) -> u32,
    ) -> BTreeMap<TenantId, u64> {
        let mut counts = BTreeMap::new();
        for hosted in self.current_leaders() {
            for (tenant, _) in hosted.partition.stats().tenants {
                let range = self.range_of(&hosted, &tenant, partitions_limit(&tenant));
                let series = range.map_or(0, |range| hosted.partition.series_count(&tenant, range));
                if series > 0 {
                    *counts.entry(tenant).or_default() += series;
                }
            }
        }
        counts
    }

    /// Returns the active series of a tenant's groups by the labels `by`, keyed by names such as
    /// `{cluster="eu-1"}`. Each partition that this ingester leads adds its `limit` largest groups.
    /// `partitions_limit` is the tenant's `partitions` limit.
    pub fn series_by_group(
        &self,
        tenant: &TenantId,
        partitions_limit: u32,
        by: &[String],
        limit: usize,
    ) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for hosted in self.current_leaders() {
            let Some(range) = self.range_of(&hosted, tenant, partitions_limit) else { continue };
            for (group, series) in hosted.partition.largest_groups(tenant, by, range, limit) {
                *counts.entry(group).or_default() += series;
            }
        }
        counts
    }

    /// Stops counting series toward the tenant's limits in all replicas, until they are written again.
    /// These are the series for which `is_dropped` holds, and whose newest sample is in `range`.
    pub async fn deactivate_dropped_series(
        &self,
        tenant: &TenantId,
        range: TimeRange,
        is_dropped: impl Fn(&Labels) -> bool + Clone + Send + 'static,
    ) {
        for hosted in self.hosted() {
            // The call fails only if the runtime is shutting down.
            let _ =
                hosted.partition.deactivate_dropped_series(tenant, range, is_dropped.clone()).await;
        }
    }

    /// Returns the tenants that have series in any replica, once for each such replica.
    pub fn tenants_with_series(&self) -> Vec<TenantId> {
        let all = self.hosted().into_iter().flat_map(|hosted| hosted.partition.stats().tenants);
        all.filter(|(_, stats)| stats.series > 0).map(|(tenant, _)| tenant).collect()
    }

    fn current_leaders(&self) -> impl Iterator<Item = Arc<HostedReplica>> {
        let topology = Arc::clone(&self.topology.borrow());
        self.hosted().into_iter().filter(move |hosted| {
            topology.replica_state(hosted.replica) == ReplicaState::Current && hosted.leads()
        })
    }

    /// Returns the range of a tenant's series that are written to the partition of `hosted`.
    fn range_of(
        &self,
        hosted: &HostedReplica,
        tenant: &TenantId,
        partitions_limit: u32,
    ) -> Option<HashRange> {
        let topology = self.topology.borrow();
        let used = match partitions_limit {
            0 => topology.spread(tenant.as_str()),
            limit => limit,
        };
        TenantRanges::new(tenant.as_str(), topology.partitions(), used).range_of(hosted.id)
    }
}

impl HostedReplica {
    /// Deactivates the idle series until the runtime shuts down. Followers do this too, because they
    /// can become the leader at any time.
    pub(crate) async fn deactivate_idle_series(&self) {
        while self.partition.deactivate_idle_series().await.is_ok() {
            tokio::time::sleep(IDLE_POLL_INTERVAL).await;
        }
    }
}
