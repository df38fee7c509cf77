//! Spreads a tenant's series over more partitions as the tenant grows.
//!
//! When the number of partitions increases, some series move to another partition. The distributors
//! do not have to switch at the same time, because readers query all of the tenant's partitions.

use std::collections::BTreeMap;

use crate::Table;
use crate::reports::Report;
use crate::table::Spread;

/// Target number of a tenant's active series per partition.
const SERIES_PER_PARTITION: u64 = 200_000;
/// Minimum time between two increases of a tenant's partition count, in milliseconds. During this
/// time, moved series are counted twice: in their old and in their new partition.
const SPREAD_COOLDOWN_MS: i64 = 60 * 60_000;

/// Raises each tenant's number of partitions to match its reported active series. The number never
/// decreases.
pub(crate) fn spread_tenants<'a>(
    next: &mut Table,
    reports: impl Iterator<Item = &'a Report>,
    now_ms: i64,
) {
    let mut active: BTreeMap<&str, u64> = BTreeMap::new();
    for (tenant, series) in reports
        .flat_map(|report| &report.replica_report)
        .flat_map(|replica_report| &replica_report.active)
    {
        *active.entry(tenant).or_default() += series;
    }
    let max_partitions = next.partitions.len() as u64;
    for (tenant, series) in active {
        let partitions = series.div_ceil(SERIES_PER_PARTITION).min(max_partitions) as u32;
        let current = next.spread.get(tenant).copied().unwrap_or_default();
        if partitions > current.partitions
            && now_ms >= current.since_ms.saturating_add(SPREAD_COOLDOWN_MS)
        {
            next.spread.insert(tenant.to_owned(), Spread { partitions, since_ms: now_ms });
        }
    }
}
