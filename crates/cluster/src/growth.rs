//! Splits a tenant's hash ranges as the tenant grows.
//!
//! A split moves some series to another partition. The distributors do not have to switch at the
//! same time, because readers query all of the tenant's partitions.
//!
//! A moved series uses memory in both partitions until the old partition has shipped it. A small
//! tenant therefore grows in few steps, and a large tenant splits one range at a time.

use crate::Table;
use crate::reports::Report;
use crate::table::Spread;

/// Maximum number of active series of a tenant with one partition.
const SMALL_TENANT_SERIES: u64 = 200_000;
/// Target for the average number of a large tenant's active series per partition.
const SERIES_PER_PARTITION: u64 = 1_000_000;
/// Number of partitions of a tenant between the two sizes above. They let the tenant use several
/// cores and nodes.
const MEDIUM_TENANT_PARTITIONS: u64 = 4;
/// Minimum number of partitions of a tenant with more than [`SERIES_PER_PARTITION`] series.
const LARGE_TENANT_PARTITIONS: u64 = 8;

/// Returns the number of partitions for a tenant with the given number of active series.
fn partitions_for(series: u64) -> u64 {
    if series <= SMALL_TENANT_SERIES {
        1
    } else if series <= SERIES_PER_PARTITION {
        MEDIUM_TENANT_PARTITIONS
    } else {
        series.div_ceil(SERIES_PER_PARTITION).max(LARGE_TENANT_PARTITIONS)
    }
}

/// Raises each tenant's number of partitions to match its reported active series. The number never
/// decreases.
///
/// Each report estimates the size of the whole tenant. The estimates are not added, so a series
/// that is in two partitions after a split does not cause another split.
pub(crate) fn spread_tenants<'a>(
    next: &mut Table,
    reports: impl Iterator<Item = &'a Report>,
    now_ms: i64,
) {
    let max_partitions = next.partitions.len() as u64;
    let replica_reports = reports.flat_map(|report| &report.replica_report);
    for (tenant, series) in replica_reports.flat_map(|report| &report.active) {
        let partitions = partitions_for(*series).min(max_partitions) as u32;
        if partitions > next.spread.get(tenant).copied().unwrap_or_default().partitions {
            next.spread.insert(tenant.clone(), Spread { partitions, since_ms: now_ms });
        }
    }
}
