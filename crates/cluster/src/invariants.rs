//! Debug assertions that compare a new version of the cluster table with its predecessor. The IDs
//! refer to `docs/formats/cluster.md`.
//!
//! The predecessor may come from the bucket, so the assertions constrain only the differences.

use tokio::time::Instant;
use varve_model::format;

use crate::balance::Hosts;
use crate::reports::Reports;
use crate::{Partition, Replica, Table};

/// Asserts the invariants that hold for every change of the table.
pub(crate) fn assert_successor(previous: &Table, next: &Table) {
    let version = next.version;
    debug_assert!(
        version == previous.version + 1
            && next.cluster == previous.cluster
            && next.partitions.len() == previous.partitions.len()
            && next.next_node >= previous.next_node
            && next.next_replica >= previous.next_replica,
        "T-1: version {version} does not continue version {}",
        previous.version
    );
    for (old, new) in previous.partitions.iter().zip(&next.partitions) {
        let was_current = |replica: &Replica| old.replicas.iter().any(|r| r.id == replica.id);
        let mut replaced = new.former.iter().filter(|g| g.replicas.iter().any(was_current));
        debug_assert!(
            replaced.all(|group| group.since == version && !group.shipped),
            "T-6: version {version} lets readers skip a group that may still accept writes: {new:?}"
        );
        debug_assert!(
            has_majorities(new) || !has_majorities(old),
            "T-8: version {version} keeps a group without a majority: {new:?}"
        );
    }
    for tenant in previous.spread.keys().chain(previous.reach.keys()) {
        debug_assert!(
            reach(next, tenant) >= reach(previous, tenant),
            "T-9: version {version} lowers the reach of tenant {tenant}"
        );
    }
    debug_assert!(next.format >= previous.format, "T-10: version {version} lowers the format");
    let mut admitted = next.nodes.iter().filter(|node| previous.node(node.number).is_none());
    debug_assert!(
        admitted.all(|node| node.info.format >= previous.format),
        "T-10: version {version} admits a node that does not allow the format"
    );
}

/// Asserts the invariants that depend on the controller's view of the nodes.
pub(crate) fn assert_controller_decisions(
    previous: &Table,
    next: &Table,
    hosts: &Hosts<'_>,
    reports: &Reports,
    now: Instant,
) {
    let version = next.version;
    let live: Vec<_> = reports.live(previous, now).collect();
    let all_are_current = live.iter().all(|(_, report)| report.version >= previous.version);
    debug_assert!(
        next.format <= previous.format.max(format::OLDEST)
            || (all_are_current
                && live.len() == previous.nodes.len()
                && previous.nodes.iter().all(|node| node.info.format >= next.format)),
        "T-10: version {version} raises the format without the consent of every node"
    );
    for (old, new) in previous.partitions.iter().zip(&next.partitions) {
        if new.replicas.iter().all(|replica| replica.id < previous.next_replica) {
            continue;
        }
        let nodes: Vec<u64> = new.replicas.iter().map(|replica| replica.node).collect();
        debug_assert!(
            all_are_current && nodes.iter().all(|node| previous.node(*node).is_some()),
            "T-3: version {version} uses the nodes {nodes:?} before all live nodes list them"
        );
        debug_assert!(
            is_empty_or_has_majority(&old.replicas, |node| hosts.live.contains(&node)),
            "T-4: version {version} replaces a group without a live majority: {old:?}"
        );
        debug_assert!(
            old.replicas.iter().all(|replica| replica.node == 0 || nodes.contains(&replica.node))
                || hosts.staying.is_spread(&nodes),
            "T-12: version {version} creates a group that is not spread: {nodes:?}"
        );
    }
}

/// Returns whether each group of `partition` has a majority without its removed replicas.
fn has_majorities(partition: &Partition) -> bool {
    let former = partition.former.iter().map(|group| &group.replicas);
    let mut groups = former.chain([&partition.replicas]);
    groups.all(|group| is_empty_or_has_majority(group, |node| node != 0))
}

fn is_empty_or_has_majority(group: &[Replica], counts: impl Fn(u64) -> bool) -> bool {
    group.is_empty() || group.iter().filter(|r| counts(r.node)).count() * 2 > group.len()
}

/// Returns the number of partitions that a query of `tenant` reads.
fn reach(table: &Table, tenant: &str) -> usize {
    let spread = table.spread.get(tenant).copied().unwrap_or_default().partitions;
    let reach = spread.max(table.reach.get(tenant).copied().unwrap_or(0));
    table.partitions.len().min(reach as usize)
}
