//! The cluster status shown to operators: nodes, problems and suggested fixes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use varve_wire::v1::{ClusterProblem, ClusterStatus, NodeStatus};

use crate::Table;
use crate::member::{Member, Phase};
use crate::peers::with_timeout;
use crate::reports::{DOWN_AFTER, Report};
use crate::table::{INGESTER, Node, Partition, Replica, STORE_GATEWAY};

impl Member {
    /// Returns the controller's view of the cluster, or this process's own view if the controller
    /// is unreachable.
    pub(crate) async fn status(&self) -> ClusterStatus {
        let (table, controller) = (self.table(), self.state.lock().controller);
        let other = table.as_ref().and_then(|table| table.node(controller));
        if let Some(other) = other.filter(|other| other.info.data_dir_id != self.info.data_dir_id)
            && let Ok(mut status) = with_timeout(self.peers.status(&other.info.address)).await
        {
            // Identify this process, not the controller, as the responding node.
            status.node = table.as_ref().and_then(|table| self.number(table)).unwrap_or(0);
            // The controller may not have received this process's problems yet.
            add_problems(&mut status.problems, &self.problems());
            status.problems.splice(..0, self.waiting());
            return status;
        }
        self.own_status()
    }

    /// Returns the number of problems known without contacting another node. The count covers the
    /// whole cluster if this process is the controller or cannot reach a controller.
    pub(crate) fn known_problems(&self) -> usize {
        let has_controller = {
            let state = self.state.lock();
            state.reports.is_none() && !state.alone
        };
        match self.waiting() {
            None if has_controller => 0,
            _ => self.own_status().problems.len(),
        }
    }

    /// Returns the problem that prevents this process from joining, if any.
    fn waiting(&self) -> Option<ClusterProblem> {
        let Phase::Waiting(reason, remedy) = &*self.phase.borrow() else { return None };
        let summary = format!("this process is not in the cluster yet: {reason}");
        Some(problem(summary, "writes and queries sent to this process fail", remedy))
    }

    /// Returns this process's own view of the cluster.
    pub(crate) fn own_status(&self) -> ClusterStatus {
        let mut status = ClusterStatus::default();
        status.problems.extend(self.waiting());
        add_problems(&mut status.problems, &self.problems());
        let Some(table) = self.table() else { return status };
        status.cluster.clone_from(&table.cluster);
        status.version = table.version;
        status.node = self.number(&table).unwrap_or(0);
        status.partitions = u32::try_from(table.partitions.len()).unwrap_or(u32::MAX);
        let moves = |partition: &&Partition| partition.former.iter().any(|group| !group.shipped);
        let moving = table.partitions.iter().filter(moves).count();
        status.moving = u32::try_from(moving).unwrap_or(u32::MAX);
        let (own, now, now_ms) = (self.report(&table), Instant::now(), self.clock.now_ms());
        let state = self.state.lock();
        let hosted = table.hosted();
        let Some(reports) = &state.reports else {
            status.nodes = table.nodes.iter().map(|node| table_status(node, &hosted)).collect();
            for node in &mut status.nodes {
                let groups = partitions_on(&table, node.node, &BTreeMap::new());
                node.at_risk = groups.at_risk.into_iter().collect();
                node.oldest_ms = state.oldest.get(&node.node).copied().unwrap_or(i64::MIN);
            }
            let summary =
                "the controller is unreachable, so the health of the other nodes is unknown";
            status.problems.push(problem(
                summary,
                "nodes cannot join or leave",
                "check the cluster status on another node",
            ));
            return status;
        };
        status.controller = state.controller;
        let mut live_reports: BTreeMap<u64, &Report> =
            reports.live(&table, now).map(|(node, report)| (node.number, report)).collect();
        live_reports.retain(|node, _| !state.failures.contains_key(node));
        live_reports.insert(own.node, &own);
        live_reports
            .values()
            .for_each(|report| add_problems(&mut status.problems, &report.problems));
        for node in &table.nodes {
            let mut node_status = table_status(node, &hosted);
            let groups = partitions_on(&table, node.number, &live_reports);
            node_status.at_risk = groups.at_risk.into_iter().collect();
            let reported = || reports.oldest(&node.info.data_dir_id, now, now_ms);
            node_status.oldest_ms =
                state.oldest.get(&node.number).copied().unwrap_or_else(reported);
            let failure = state.failures.get(&node.number);
            if let Some(report) = live_reports.get(&node.number) {
                node_status.up = true;
                node_status.version = report.version;
                node_status.stored_partitions = groups.stored.into_iter().collect();
            } else {
                let downtime = reports.time_since_report(&node.info.data_dir_id, now);
                let downtime_ms = i64::try_from(downtime.as_millis()).unwrap_or(i64::MAX);
                node_status.down_since_ms = now_ms.saturating_sub(downtime_ms);
                // A new controller has no reports yet, so wait before reporting the node as down.
                if downtime >= DOWN_AFTER || failure.is_some() {
                    let without_majority = (groups.without_majority.len(), table.partitions.len());
                    status.problems.push(node_down_problem(
                        &node_status,
                        downtime,
                        failure,
                        without_majority,
                    ));
                }
            }
            status.nodes.push(node_status);
        }
        status.problems.extend(table_problems(&table));
        let up = hosted.keys().filter(|node| live_reports.contains_key(node)).count();
        if up * 2 <= hosted.len() && !hosted.is_empty() {
            let summary = "no majority: at least half of the nodes that host partitions are down";
            let impact = "nodes cannot join or leave, and partitions cannot move";
            status.problems.push(problem(summary, impact, "start the nodes that are down"));
        }
        status.problems.sort_by_key(|problem| problem.impact.is_empty());
        status
    }
}

/// Adds a process's problems to `all`. A problem that several processes report, such as an
/// unavailable bucket, is listed once.
fn add_problems(all: &mut Vec<ClusterProblem>, problems: &[ClusterProblem]) {
    for problem in problems {
        if !all.iter().any(|known| known.summary == problem.summary) {
            all.push(problem.clone());
        }
    }
}

fn problem(summary: impl Into<String>, impact: &str, remedy: &str) -> ClusterProblem {
    ClusterProblem { summary: summary.into(), impact: impact.to_owned(), remedy: remedy.to_owned() }
}

/// Returns the part of a node's status that comes from the table.
fn table_status(node: &Node, hosted: &BTreeMap<u64, Vec<u32>>) -> NodeStatus {
    NodeStatus {
        node: node.number,
        address: node.info.address.to_string(),
        zone: node.info.zone.clone(),
        roles: node.info.roles.iter().cloned().collect(),
        since_ms: node.since_ms,
        leaving: node.leaving,
        partitions: hosted.get(&node.number).cloned().unwrap_or_default(),
        ..NodeStatus::default()
    }
}

/// The partitions that have a replica on one node, by condition.
#[derive(Default)]
struct NodePartitions {
    /// Partitions for which the node reports data.
    stored: BTreeSet<u32>,
    /// Partitions that may lose samples if the node's disk is lost.
    at_risk: BTreeSet<u32>,
    /// Partitions that do not have a majority of their replicas up.
    without_majority: BTreeSet<u32>,
}

/// Classifies the partitions that have a replica on `node`, based on the reports of the live nodes.
fn partitions_on(
    table: &Table,
    node: u64,
    live_reports: &BTreeMap<u64, &Report>,
) -> NodePartitions {
    let mut partitions = NodePartitions::default();
    let replicas = live_reports.get(&node).and_then(|report| report.replica_report.as_ref());
    for (partition, group) in table.unshipped() {
        let Some(own) = group.iter().find(|replica| replica.node == node) else { continue };
        let has_data = replicas.map(|replica_report| replica_report.replicas.contains(&own.id));
        let is_up = |replica: &&Replica| live_reports.contains_key(&replica.node);
        let up = group.iter().filter(is_up).count();
        let others = up - usize::from(live_reports.contains_key(&node));
        if has_data == Some(true) {
            partitions.stored.insert(partition);
        }
        if has_data != Some(false) && others * 2 <= group.len() {
            partitions.at_risk.insert(partition);
        }
        if up * 2 <= group.len() {
            partitions.without_majority.insert(partition);
        }
    }
    partitions
}

/// Returns the problem to report for a node that is down. `without_majority` is the number of the
/// node's partitions that have lost their quorum, and `partitions` is the total number of
/// partitions.
fn node_down_problem(
    node: &NodeStatus,
    downtime: Duration,
    failure: Option<&String>,
    (without_majority, partitions): (usize, usize),
) -> ClusterProblem {
    let (number, address, seconds) = (node.node, &node.address, downtime.as_secs());
    let summary = match failure {
        Some(cause) => format!("node {number} at {address} has stopped: {cause}"),
        None => format!("node {number} at {address} has been unreachable for {seconds} s"),
    };
    if without_majority == 0 {
        let remedy = format!(
            "restart the node (other nodes handle its work in the meantime), or if its disk is \
             lost, run: varve cluster forget {number}"
        );
        return problem(summary, "", &remedy);
    }
    let impact = format!(
        "writes to {without_majority} of {partitions} partitions and queries of recent samples fail until \
         the node returns"
    );
    let remedy =
        format!("restart the node, or if its disk is lost, run: varve cluster forget {number}");
    problem(summary, &impact, &remedy)
}

/// Returns the problems that follow from the table alone, such as missing roles.
fn table_problems(table: &Table) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    let unhosted = table.partitions.iter().filter(|p| p.replicas.is_empty()).count();
    if unhosted > 0 {
        let summary =
            format!("{unhosted} of {} partitions have no ingester", table.partitions.len());
        let remedy = "start a process with the ingester role";
        problems.push(problem(summary, "writes to these partitions fail", remedy));
    }
    let with = |role: &str| table.nodes.iter().filter(|n| n.info.roles.contains(role)).count();
    if with(STORE_GATEWAY) == 0 {
        let remedy = "start a process with the store-gateway role";
        problems.push(problem(
            "the cluster has no store-gateway",
            "queries that read blocks from the bucket fail",
            remedy,
        ));
    }
    let staying = |node: &Node| node.info.roles.contains(INGESTER) && !node.leaving;
    if let Some(leaving) = table.nodes.iter().find(|node| node.leaving)
        && !table.nodes.iter().any(staying)
    {
        let summary = format!(
            "node {} cannot finish draining, because no other ingester would remain",
            leaving.number
        );
        problems.push(problem(summary, "", "start another ingester, or cancel the drain"));
    }
    problems
}
