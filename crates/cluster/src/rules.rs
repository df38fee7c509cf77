//! The controller's rules: how the next version of the table follows from the
//! last one and from what nodes report.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::Table;
use crate::digests::differing;
use crate::growth::spread_tenants;
use crate::reports::Reports;
use crate::spread::{Hosts, moves};
use crate::table::{INGESTER, Node};

/// After so long another node gets the replicas of one that is away, and one that
/// hosts nothing and cannot leaves the table. When it comes back, it is let in again.
const AWAY_AFTER: Duration = Duration::from_secs(300);

/// Who may be the controller, in order: the ingesters, or all nodes when there is
/// no ingester.
pub(crate) fn controllers(table: &Table) -> Vec<u64> {
    let ingesters = table.nodes.iter().filter(|node| node.info.roles.contains(INGESTER));
    let ingesters: Vec<u64> = ingesters.map(|node| node.number).collect();
    if !ingesters.is_empty() {
        return ingesters;
    }
    table.nodes.iter().map(|node| node.number).collect()
}

/// Whether more than half of the nodes that host partitions report. Of two
/// controllers that cannot reach each other at most one has them.
pub(crate) fn has_majority(table: &Table, reports: &Reports, now: Instant) -> bool {
    let (answering, all) = hosts(table, reports, now);
    all == 0 || answering * 2 > all
}

/// Whether all nodes that host partitions report.
pub(crate) fn has_all(table: &Table, reports: &Reports, now: Instant) -> bool {
    let (answering, all) = hosts(table, reports, now);
    answering == all
}

/// How many of the nodes that host partitions report, and how many there are.
fn hosts(table: &Table, reports: &Reports, now: Instant) -> (usize, usize) {
    let hosts = table.hosted();
    let answering = reports.answering(table, now);
    let answering = answering.filter(|(node, _)| hosts.contains_key(&node.number)).count();
    (answering, hosts.len())
}

/// The next version of the table; `None` when nothing is to change, or nothing
/// may.
///
/// Partitions move only when every node that reports knows the last version, so that
/// they do not move again before they have. They move away from a silent node only
/// where others hold what it holds.
pub(crate) fn next(table: &Table, reports: &Reports, now: Instant, now_ms: i64) -> Option<Table> {
    if !has_majority(table, reports, now) {
        return None;
    }
    let mut next = table.clone();
    update_nodes(&mut next, table, reports, now);
    for applicant in reports.applicants(table, now) {
        next.admit(applicant.info.clone(), now_ms);
    }
    for (partition, replica) in differing(table, reports, now) {
        tracing::error!(
            partition,
            replica = replica.id,
            node = replica.node,
            "a replica differs from the others of its group, and is replaced"
        );
        next.expel(replica);
    }
    spread_tenants(&mut next, reports.answering(table, now).map(|(_, said)| said), now_ms);
    let known = next.nodes.iter().map(|node| node.info.format).min();
    next.format = next.format.max(known.unwrap_or(0));
    let all_know = reports.answering(table, now).all(|(_, said)| said.version >= table.version);
    if next == *table && all_know {
        let hosts = hosts_of(table, reports, now);
        forget_former(&mut next, table, reports, now);
        next.dissolve(&hosts.lost);
        let_go(&mut next, reports, now);
        for (partition, nodes) in moves(table, &hosts) {
            next.host(partition, &nodes);
        }
    }
    if next == *table {
        return None;
    }
    next.version += 1;
    Some(next)
}

/// Takes over what nodes say of themselves, and takes out those that are away and
/// had nothing.
fn update_nodes(next: &mut Table, table: &Table, reports: &Reports, now: Instant) {
    for (node, said) in reports.answering(table, now).filter(|(node, said)| node.info != said.info)
    {
        if node.info.address != said.info.address {
            next.vacate(&said.info.address);
        }
        if let Some(node) = next.nodes.iter_mut().find(|n| n.number == node.number) {
            node.info = said.info.clone();
        }
    }
    let hosts = table.hosted();
    next.nodes.retain(|node| {
        node.info.roles.contains(INGESTER)
            || hosts.contains_key(&node.number)
            || reports.silence(&node.info.folder, now) < AWAY_AFTER
    });
}

/// Notes which former groups have shipped everything, and forgets those that hold nothing:
/// a majority says so, and knows that nothing may come in.
pub(crate) fn forget_former(next: &mut Table, table: &Table, reports: &Reports, now: Instant) {
    for partition in next.partitions.iter_mut().filter(|partition| !partition.former.is_empty()) {
        partition.former.retain_mut(|group| {
            let says = |node| {
                let said = reports.of(&table.node(node)?.info.folder, now)?;
                said.held.as_ref().filter(|_| said.version >= group.since)
            };
            let said = group.replicas.iter().filter_map(|r| Some((r.id, says(r.node)?)));
            let said: Vec<_> = said.collect();
            // The next group does not tell one that has shipped of the move (rule T-6).
            let knows = said.len() * 2 > group.replicas.len();
            group.shipped |= knows && said.iter().any(|(id, held)| held.shipped.contains(id));
            let empty = said.iter().filter(|(id, held)| !held.replicas.contains(id)).count();
            empty * 2 <= group.replicas.len()
        });
    }
}

/// Takes out nodes that leave, when no group needs them and they hold nothing.
fn let_go(next: &mut Table, reports: &Reports, now: Instant) {
    if !next.nodes.iter().any(|node| node.leaving) {
        return;
    }
    let groups = next.groups().flat_map(|(_, group)| group);
    let needed: BTreeSet<u64> = groups.map(|replica| replica.node).collect();
    next.nodes.retain(|node| {
        let said = reports.of(&node.info.folder, now).and_then(|said| said.held.as_ref());
        let is_empty = said.is_some_and(|held| held.replicas.is_empty());
        !(node.leaving && is_empty && !needed.contains(&node.number))
    });
}

/// What is known of the ingesters.
fn hosts_of<'a>(table: &'a Table, reports: &'a Reports, now: Instant) -> Hosts<'a> {
    let stays = |node: &&Node| node.info.roles.contains(INGESTER) && !node.leaving;
    let staying: Vec<&Node> = table.nodes.iter().filter(stays).collect();
    let answering: Vec<_> = reports.answering(table, now).collect();
    let all_held = || answering.iter().filter_map(|(_, said)| said.held.as_ref());
    let answering: BTreeSet<u64> =
        answering.iter().filter(|(_, said)| said.held.is_some()).map(|(n, _)| n.number).collect();
    let replication = if table.replication == 0 { 3 } else { table.replication as usize };
    let free = staying.iter().filter(|node| answering.contains(&node.number));
    let near = |node: &&&Node| reports.silence(&node.info.folder, now) < AWAY_AFTER;
    Hosts {
        free: free.map(|node| (node.number, node.info.zone.as_str())).collect(),
        staying: staying.iter().filter(near).map(|node| node.number).collect(),
        held: all_held().flat_map(|held| &held.replicas).copied().collect(),
        lost: all_held().flat_map(|held| &held.lost).copied().collect(),
        wanted: if staying.len() < replication { 1 } else { replication },
        answering,
    }
}
