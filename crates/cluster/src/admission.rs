//! Decides whether a joining process is a new node or replaces a node whose disk was lost.
//!
//! A node's name outlives its disk. An ingester that joins with an empty data directory under the
//! name of an ingester that is down is that node's replacement, as in a rolling update of machines
//! with local disks. The old node is then removed at once, but only if that cannot lose data.

use tokio::time::Instant;
use varve_wire::v1::ClusterProblem;

use crate::Table;
use crate::reports::{DOWN_AFTER, Report, Reports};
use crate::table::{INGESTER, Node, NodeInfo, Replica};

/// The decision on a request to join.
#[derive(Debug, PartialEq)]
pub(crate) enum Admission {
    /// The process joins as an additional node.
    Add,
    /// The process replaces the node with this ID.
    Replace(u64),
    /// It is not known yet whether a node with the same name is still running.
    Wait,
    /// The process cannot join until an operator has resolved this problem.
    Conflict(ClusterProblem),
}

/// Decides on the join request `request`.
pub(crate) fn decide(
    table: &Table,
    reports: &Reports,
    request: &Report,
    now: Instant,
) -> Admission {
    let namesakes = namesakes(table, &request.info);
    let is_running = |node: &&Node| {
        reports.has_reported_since(&node.info.data_dir_id, &request.info.data_dir_id)
    };
    let silent: Vec<&Node> = namesakes.iter().copied().filter(|node| !is_running(node)).collect();
    let downtime = |node: &&Node| reports.time_since_report(&node.info.data_dir_id, now);
    if silent.iter().any(|node| downtime(node) < DOWN_AFTER) {
        return Admission::Wait;
    }
    let Some(predecessor) = silent.first() else { return Admission::Add };
    let cause = if namesakes.len() > 1 {
        format!("{} nodes have that name", namesakes.len())
    } else {
        match groups_without_majority(table, reports, predecessor.number, now) {
            0 => return Admission::Replace(predecessor.number),
            count => format!("{count} of its replica groups have no running majority without it"),
        }
    };
    let NodeInfo { name, address, .. } = &request.info;
    Admission::Conflict(ClusterProblem {
        summary: format!(
            "the process at {address} has an empty data directory and the name {name}, but cannot \
             replace {}: {cause}",
            predecessor.label()
        ),
        impact: "the process does not join the cluster".to_owned(),
        remedy: format!(
            "start the nodes that are down, or set another cluster.node_name. If the disk of {} is \
             lost, run: varve cluster forget {}",
            predecessor.label(),
            predecessor.number
        ),
        group: "processes cannot join".to_owned(),
        ..Default::default()
    })
}

/// Returns the ingesters that an ingester with `info` could be the replacement of.
fn namesakes<'a>(table: &'a Table, info: &NodeInfo) -> Vec<&'a Node> {
    let is_named_ingester =
        |info: &NodeInfo| info.roles.contains(INGESTER) && !info.name.is_empty();
    let same_name = |node: &&Node| is_named_ingester(&node.info) && node.info.name == info.name;
    let mut nodes: Vec<&Node> =
        table.nodes.iter().filter(|_| is_named_ingester(info)).filter(same_name).collect();
    // All processes on one host have the same default name. Their data directories tell them apart.
    if nodes.len() > 1 && !info.data_dir_path.is_empty() {
        nodes.retain(|node| node.info.data_dir_path == info.data_dir_path);
    }
    nodes
}

/// Returns the number of unshipped groups of `node`, which is down, that lack a running majority.
fn groups_without_majority(table: &Table, reports: &Reports, node: u64, now: Instant) -> usize {
    let is_running = |replica: &&Replica| {
        let report = table.node(replica.node).and_then(|n| reports.of(&n.info.data_dir_id, now));
        let replicas = report.and_then(|report| report.replica_report.as_ref());
        replicas.is_some_and(|replicas| !replicas.damaged.contains(&replica.id))
    };
    let groups = table.unshipped().filter(|(_, group)| group.iter().any(|r| r.node == node));
    groups.filter(|(_, group)| group.iter().filter(is_running).count() * 2 <= group.len()).count()
}

/// Adds the processes that may join to `next`, and removes the nodes that they replace.
pub(crate) fn admit_all(
    next: &mut Table,
    table: &Table,
    reports: &Reports,
    (now, now_ms): (Instant, i64),
) {
    // A request may have arrived before the format was raised.
    for request in reports.join_requests(table, now).filter(|r| r.info.format >= table.format) {
        match decide(next, reports, request, now) {
            Admission::Wait | Admission::Conflict(_) => continue,
            Admission::Add => {}
            Admission::Replace(node) => {
                tracing::warn!(
                    node,
                    name = request.info.name,
                    "replacing a node that has returned with an empty data directory"
                );
                next.forget_node(node, None, now_ms);
            }
        }
        next.admit(request.info.clone(), now_ms);
        let restoring = request.info.roles.contains(INGESTER) && !next.is_redundancy_restored();
        next.nodes.last_mut().into_iter().for_each(|node| node.restoring = restoring);
    }
}
