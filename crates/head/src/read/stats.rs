//! Statistics of a partition.

use std::collections::BTreeMap;

use varve_model::{HashRange, TenantId};

use crate::Metrics;
use crate::state::State;
use crate::state::tenant::Tenant;

/// A snapshot of a partition's statistics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PartitionStats {
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index of the last entry covered by the last seal.
    pub sealed: u64,
    /// Newest sample timestamp in milliseconds, or `None` if there are no samples.
    pub max_time: Option<i64>,
    /// Approximate memory usage of all tenants, in bytes.
    pub memory: u64,
    /// Statistics per tenant.
    pub tenants: BTreeMap<TenantId, TenantStats>,
}

/// A snapshot of one tenant's statistics in a partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TenantStats {
    /// Number of series.
    pub series: u64,
    /// Number of series that count toward the series limits, including released series.
    pub active_series: u64,
    /// Number of active series that the head has released, and that `series` does not include.
    pub released_series: u64,
    /// Newest sample timestamp in milliseconds, or `None` if there are no samples.
    pub max_time: Option<i64>,
    /// Approximate memory usage in bytes.
    pub memory: u64,
    /// The tenant's part of [`crate::Partition::series_memory`], in bytes.
    pub series_memory: u64,
    /// The highest catalog version that contains samples that the head has dropped. See
    /// [`crate::HeadRead::released_at`].
    pub released_at: u64,
}

impl State {
    pub(crate) fn stats(&self) -> PartitionStats {
        let of = |tenant: &Tenant| TenantStats {
            series: tenant.series.len() as u64,
            active_series: tenant.active.series_in(HashRange::ALL),
            released_series: tenant.active.released_count(),
            max_time: Some(tenant.max_time).filter(|t| *t > i64::MIN),
            memory: (tenant.memory + tenant.index.memory()) as u64,
            series_memory: tenant.head_memory(self.format).series,
            released_at: tenant.released_at,
        };
        let tenants: BTreeMap<TenantId, TenantStats> =
            self.tenants.iter().map(|(id, t)| (id.clone(), of(t))).collect();
        PartitionStats {
            applied: self.applied,
            sealed: self.sealed,
            max_time: self.max_time(),
            memory: tenants.values().map(|t| t.memory).sum(),
            tenants,
        }
    }
}

impl PartitionStats {
    /// Updates the partition's gauges.
    pub(crate) fn export(&self, partition: u32, metrics: &Metrics) {
        let label = partition.to_string();
        let set = |gauge: &prometheus::IntGaugeVec, v: u64| {
            gauge.with_label_values(&[&label]).set(i64::try_from(v).unwrap_or(i64::MAX));
        };
        set(&metrics.series, self.tenants.values().map(|t| t.series).sum());
        set(&metrics.memory, self.memory);
    }
}
