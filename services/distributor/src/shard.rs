//! Sharding of series to partitions, and each partition's share of the series limit.

use varve_cluster::TenantRanges;
use varve_model::{Labels, TenantId};

use crate::Limits;

/// The partitions of one tenant.
#[derive(Clone, Debug)]
pub(crate) struct Shards(TenantRanges);

impl Shards {
    /// Selects the tenant's partitions out of the cluster's `count` partitions. `spread` is the
    /// number that the cluster table assigns to the tenant.
    pub(crate) fn new(tenant: &TenantId, count: u32, limits: &Limits, spread: u32) -> Self {
        let size = if limits.partitions == 0 { spread } else { limits.partitions };
        Self(TenantRanges::new(tenant.as_str(), count, size))
    }

    /// Returns a partition's share of a tenant limit of `max_series`, and the number of leading
    /// bits that define the partition's hash range. The share is proportional to the range.
    pub(crate) fn share(&self, partition: u32, max_series: u64) -> (u64, u32) {
        let bits = self.0.range_of(partition).unwrap_or_default().bits();
        (max_series.div_ceil(1 << bits), bits)
    }

    /// Returns the number of partitions.
    pub(crate) fn len(&self) -> u64 {
        self.0.count().into()
    }

    /// Returns the partition of a series.
    pub(crate) fn of(&self, labels: &Labels) -> u32 {
        self.of_hash(labels.hash64())
    }

    /// Returns the partition for a label hash.
    pub(crate) fn of_hash(&self, hash: u64) -> u32 {
        self.0.partition_of(hash)
    }
}
