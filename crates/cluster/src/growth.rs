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
/// Maximum number of active series of a tenant with [`MEDIUM_TENANT_PARTITIONS`].
const MEDIUM_TENANT_SERIES: u64 = 1_000_000;
/// Number of partitions of a tenant between the two sizes above. They let the tenant use several
/// cores and nodes.
const MEDIUM_TENANT_PARTITIONS: u64 = 4;
/// Minimum number of partitions of a larger tenant. It is a power of two.
const LARGE_TENANT_PARTITIONS: u64 = 8;
/// Size at which the first of a large tenant's equal ranges is split, in active series.
const FIRST_SPLIT_SERIES: u64 = 1_600_000;
/// Size by which all of these ranges are split, in active series.
const LAST_SPLIT_SERIES: u64 = 2_000_000;

/// Returns the number of partitions for a tenant with the given number of active series.
///
/// Each partition adds a fixed cost to every write request. The largest partition shrinks only when
/// all ranges of its size are split, so the splits start as late as possible.
fn partitions_for(series: u64) -> u64 {
    if series <= SMALL_TENANT_SERIES {
        1
    } else if series <= MEDIUM_TENANT_SERIES {
        MEDIUM_TENANT_PARTITIONS
    } else {
        let ranges: u64 =
            1 << (series / (LAST_SPLIT_SERIES / 2)).max(LARGE_TENANT_PARTITIONS).ilog2();
        let excess = series.saturating_sub(ranges.saturating_mul(FIRST_SPLIT_SERIES));
        ranges + excess.div_ceil(LAST_SPLIT_SERIES - FIRST_SPLIT_SERIES)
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
