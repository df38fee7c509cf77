//! The *reach* of a tenant: the number of partitions that a query of the tenant must read.
//!
//! Each tenant has a fixed order of preference over all partitions ([`partition_order`]), and uses a
//! prefix of that order. The reach is the longest prefix that the tenant has ever used. It is stored
//! in the cluster table and never decreases, so it still covers old samples after the tenant's
//! `partitions` limit is lowered. Ingesters accept no samples beyond the reach (rule T-9).
//!
//! [`partition_order`]: crate::partition_order

use crate::Table;
use crate::reports::Report;
use crate::table::INGESTER;

impl Table {
    /// Makes all later replica groups enforce the reach, once there are several ingesters.
    ///
    /// A single ingester gains nothing from the reach. Its groups do not enforce it, so that its
    /// writes never wait for the cluster table.
    pub(crate) fn enable_reach(&mut self) {
        let ingesters = self.nodes.iter().filter(|node| node.info.roles.contains(INGESTER));
        if self.reach_since == 0 && ingesters.count() > 1 {
            self.reach_since = self.next_replica;
        }
    }

    /// Raises the reach of each tenant whose writes are waiting for it.
    pub(crate) fn extend_reach<'a>(&mut self, reports: impl Iterator<Item = &'a Report>) {
        let partitions = u32::try_from(self.partitions.len()).unwrap_or(u32::MAX);
        let replica_reports = reports.flat_map(|report| &report.replica_report);
        for (tenant, required) in replica_reports.flat_map(|report| &report.required_reach) {
            let reach = self.reach.entry(tenant.clone()).or_default();
            *reach = (*reach).max(*required).min(partitions);
        }
    }
}
