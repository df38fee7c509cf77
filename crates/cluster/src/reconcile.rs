//! The controller's reconciliation logic, which computes the next version of the cluster table from
//! the current version and the nodes' reports.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use varve_model::format;

use crate::Table;
use crate::admission::admit_all;
use crate::balance::{Hosts, moves};
use crate::damage::remove_damaged_replicas;
use crate::digests::diverged_replicas;
use crate::growth::spread_tenants;
use crate::invariants::{assert_controller_decisions, assert_successor};
use crate::leader_balance::balance_leaders;
use crate::reports::Reports;
use crate::series_balance::balance_series;
use crate::table::{INGESTER, Node};
use crate::upgrade::next_format;

/// How long a node may be down or starting before its replicas are reassigned to other nodes. A node
/// that is not an ingester and hosts no partitions is removed from the table after it has been down
/// for the same time. It is admitted again when it returns.
const REASSIGN_AFTER: Duration = Duration::from_secs(300);
/// How long a missing replica waits for a new ingester to start before it goes to another zone, in
/// milliseconds.
const INGESTER_START_TIMEOUT_MS: u64 = 30_000;

/// Returns the controller candidates in order of precedence: the ingesters, or all nodes if there
/// is no ingester.
pub(crate) fn controllers(table: &Table) -> Vec<u64> {
    let ingesters = table.nodes.iter().filter(|node| node.info.roles.contains(INGESTER));
    let ingesters: Vec<u64> = ingesters.map(|node| node.number).collect();
    if !ingesters.is_empty() {
        return ingesters;
    }
    table.nodes.iter().map(|node| node.number).collect()
}

/// Returns the IDs of the nodes that are up.
fn live_nodes(table: &Table, reports: &Reports, now: Instant) -> BTreeSet<u64> {
    reports.live(table, now).map(|(node, _)| node.number).collect()
}

/// Returns whether all nodes that host partitions are up.
pub(crate) fn all_hosts_live(table: &Table, reports: &Reports, now: Instant) -> bool {
    let live = live_nodes(table, reports, now);
    table.hosted().keys().all(|node| live.contains(node))
}

/// Computes the next version of the table. Returns `None` if no change is needed or allowed.
///
/// Partitions move only when every live node has the current version, so that a partition does not
/// move again before its last move has taken effect. A partition moves away from a node that is
/// down only if other replicas hold its data.
pub(crate) fn next_table(
    table: &Table,
    reports: &Reports,
    now: Instant,
    now_ms: i64,
) -> Option<Table> {
    let live = live_nodes(table, reports, now);
    if !table.is_majority(|node| live.contains(&node)) {
        return None;
    }
    let mut next = table.clone();
    update_nodes(&mut next, table, reports, now);
    admit_all(&mut next, table, reports, (now, now_ms));
    remove_damaged_replicas(&mut next, table, reports, (now, now_ms));
    for (partition, replica) in diverged_replicas(table, reports, now) {
        tracing::error!(
            partition,
            replica = replica.id,
            node = replica.node,
            "a replica differs from the majority of its group and will be replaced"
        );
        next.remove_replica(replica, i64::MIN, now_ms);
    }
    spread_tenants(&mut next, reports.live(table, now).map(|(_, report)| report), now_ms);
    next.enable_reach();
    next.extend_reach(reports.live(table, now).map(|(_, report)| report));
    if next.nodes == table.nodes {
        next.format = next_format(table, reports, now);
    }
    next.format = next.format.max(format::OLDEST);
    let all_know = reports.live(table, now).all(|(_, report)| report.version >= table.version);
    if next == *table && all_know {
        let hosts = hosts_of(table, reports, (now, now_ms));
        update_former_groups(&mut next, table, reports, now);
        next.dissolve(&hosts.lost);
        remove_drained_nodes(&mut next, reports, now);
        for (partition, nodes) in moves(table, &hosts) {
            next.host(partition, &nodes);
            next.moved_ms = now_ms;
        }
        if next == *table {
            balance_leaders(&mut next, &hosts, now_ms);
        }
        if next == *table {
            let held = reports.live(table, now).flat_map(|(_, report)| &report.replica_report);
            let series = held.flat_map(|held| &held.series).map(|(id, count)| (*id, *count));
            balance_series(&mut next, &hosts, &series.collect(), now_ms);
        }
    }
    next.record_redundancy();
    if next == *table {
        return None;
    }
    next.version += 1;
    if cfg!(debug_assertions) {
        assert_successor(table, &next);
        let hosts = hosts_of(table, reports, (now, now_ms));
        assert_controller_decisions(table, &next, &hosts, reports, now);
    }
    Some(next)
}

/// Updates each node's address, zone and roles from its report. Removes nodes that are not
/// ingesters, host no partitions and have been down for `REASSIGN_AFTER`.
fn update_nodes(next: &mut Table, table: &Table, reports: &Reports, now: Instant) {
    for (node, report) in reports.live(table, now).filter(|(node, report)| node.info != report.info)
    {
        if node.info.address != report.info.address {
            next.release_address(&report.info.address);
        }
        if let Some(node) = next.nodes.iter_mut().find(|n| n.number == node.number) {
            node.info = report.info.clone();
        }
    }
    let hosts = table.hosted();
    next.nodes.retain(|node| {
        node.info.roles.contains(INGESTER)
            || hosts.contains_key(&node.number)
            || reports.time_since_report(&node.info.data_dir_id, now) < REASSIGN_AFTER
    });
}

/// Sets the `shipped` flag of former groups that have shipped all their samples, and removes former
/// groups that are empty. A group is empty if a majority of its replicas report no data and know
/// that the group no longer accepts writes.
pub(crate) fn update_former_groups(
    next: &mut Table,
    table: &Table,
    reports: &Reports,
    now: Instant,
) {
    for partition in next.partitions.iter_mut().filter(|partition| !partition.former.is_empty()) {
        partition.former.retain_mut(|group| {
            let report_of = |node| {
                let report = reports.of(&table.node(node)?.info.data_dir_id, now)?;
                report.replica_report.as_ref().filter(|_| report.version >= group.since)
            };
            let reported = group.replicas.iter().filter_map(|r| Some((r.id, report_of(r.node)?)));
            let reported: Vec<_> = reported.collect();
            // Once a group is marked as shipped, its successor no longer notifies it of the move. A
            // majority of its replicas must therefore already know about the move (rule T-6).
            let majority_reported = reported.len() * 2 > group.replicas.len();
            group.shipped |= majority_reported
                && reported.iter().any(|(id, replica_report)| replica_report.shipped.contains(id));
            let empty = reported
                .iter()
                .filter(|(id, replica_report)| !replica_report.replicas.contains(id))
                .count();
            empty * 2 <= group.replicas.len()
        });
    }
}

/// Removes draining nodes that are in no group and hold no data.
fn remove_drained_nodes(next: &mut Table, reports: &Reports, now: Instant) {
    if !next.nodes.iter().any(|node| node.leaving) {
        return;
    }
    let groups = next.groups().flat_map(|(_, group)| group);
    let needed: BTreeSet<u64> = groups.map(|replica| replica.node).collect();
    next.nodes.retain(|node| {
        let report = reports
            .of(&node.info.data_dir_id, now)
            .and_then(|report| report.replica_report.as_ref());
        let is_empty = report.is_some_and(|replica_report| replica_report.replicas.is_empty());
        !(node.leaving && is_empty && !needed.contains(&node.number))
    });
}

/// Collects the state of the ingesters that partition placement needs.
fn hosts_of<'a>(table: &'a Table, reports: &Reports, (now, now_ms): (Instant, i64)) -> Hosts<'a> {
    let stays = |node: &&Node| node.info.roles.contains(INGESTER) && !node.leaving;
    let staying: Vec<&Node> = table.nodes.iter().filter(stays).collect();
    let live: Vec<_> = reports.live(table, now).collect();
    let replica_reports = || live.iter().filter_map(|(_, report)| report.replica_report.as_ref());
    let live: BTreeSet<u64> = live
        .iter()
        .filter(|(_, report)| report.replica_report.is_some())
        .map(|(n, _)| n.number)
        .collect();

    let eligible = staying.iter().filter(|node| live.contains(&node.number));
    let is_recent =
        |node: &&Node| reports.time_unavailable(&node.info.data_dir_id, now) < REASSIGN_AFTER;
    let recent = staying.iter().copied().filter(is_recent);
    let is_ingester_starting = staying.iter().any(|node| {
        let report = reports.of(&node.info.data_dir_id, now);
        report.is_some_and(|report| report.replica_report.is_none())
            && now_ms.abs_diff(node.since_ms) < INGESTER_START_TIMEOUT_MS
    });
    Hosts {
        eligible: eligible.map(|node| node.number).collect(),
        staying: recent.map(|node| (node.number, node.info.zone.as_str())).collect(),
        with_data: replica_reports()
            .flat_map(|replica_report| &replica_report.replicas)
            .copied()
            .collect(),
        lost: replica_reports().flat_map(|replica_report| &replica_report.lost).copied().collect(),
        is_ingester_starting,
        replication_factor: table.target_replicas(),
        live,
    }
}
