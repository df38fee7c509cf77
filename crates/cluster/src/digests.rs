//! Detects diverged replicas. All replicas of a group must have the same digest at the same seal.

use tokio::time::Instant;

use crate::Table;
use crate::reports::Reports;
use crate::table::Replica;

/// Returns the replicas whose digest differs from the majority of their group, with their
/// partitions.
pub(crate) fn diverged_replicas(
    table: &Table,
    reports: &Reports,
    now: Instant,
) -> Vec<(u32, Replica)> {
    let mut diverged_replicas = Vec::new();
    for (partition, group) in table.groups().filter(|(_, group)| group.len() > 2) {
        let digest = |replica: &Replica| {
            let report = reports.of(&table.node(replica.node)?.info.data_dir_id, now)?;
            Some((*replica, *report.replica_report.as_ref()?.digests.get(&replica.id)?))
        };
        let known: Vec<_> = group.iter().filter_map(digest).collect();
        let count_equal = |one| known.iter().filter(|(_, other)| *other == one).count();
        let right = known.iter().find(|(_, one)| count_equal(*one) * 2 > group.len());
        if let Some((_, (index, value))) = right {
            let is_wrong = |other: &(u64, u64)| other.0 == *index && other.1 != *value;
            let wrong = known.iter().filter(|(_, other)| is_wrong(other));
            diverged_replicas.extend(wrong.map(|(replica, _)| (partition, *replica)));
        }
    }
    diverged_replicas
}
