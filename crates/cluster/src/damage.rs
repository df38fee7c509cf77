//! Removes replicas whose files are corrupt or missing from their groups. Placement then gives each
//! affected partition a new group.

use std::collections::BTreeSet;

use tokio::time::Instant;

use crate::Table;
use crate::reports::Reports;
use crate::table::Replica;

/// Removes the replicas that their ingesters report as damaged.
///
/// The last replica of unshipped samples is never removed. Some of its files may still be readable,
/// so only an operator may abandon them.
pub(crate) fn remove_damaged_replicas(
    next: &mut Table,
    table: &Table,
    reports: &Reports,
    (now, now_ms): (Instant, i64),
) {
    let replica_reports = reports.live(table, now).flat_map(|(_, report)| &report.replica_report);
    let damaged: BTreeSet<u64> = replica_reports.flat_map(|r| &r.damaged).copied().collect();
    if damaged.is_empty() {
        return;
    }
    for (partition, group, has_shipped) in table.all_groups() {
        let is_intact = |replica: &Replica| replica.node != 0 && !damaged.contains(&replica.id);
        if !has_shipped && !group.iter().any(is_intact) {
            continue;
        }
        // A damaged replica cannot report what it holds, but the intact replicas hold the same windows.
        let intact = group.iter().filter(|r| is_intact(r)).filter_map(|r| table.node(r.node));
        let oldest_ms =
            intact.map(|node| reports.oldest(&node.info.data_dir_id, now, now_ms)).min();
        for replica in group.iter().filter(|replica| damaged.contains(&replica.id)) {
            let Some(node) = table.node(replica.node) else { continue };
            tracing::warn!(
                partition,
                replica = replica.id,
                node = node.number,
                name = node.info.name,
                "replacing a replica whose files are damaged"
            );

            next.remove_replica(*replica, oldest_ms.unwrap_or(i64::MIN), now_ms);
        }
    }
}
