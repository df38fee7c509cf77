//! The cluster status shown to operators: nodes, problems and suggested fixes.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use varve_wire::v1::{ClusterProblem, ClusterStatus, NodeStatus};

use crate::admission::{self, Admission};
use crate::clocks::{clock_problem, median_offset_ms};
use crate::member::{Member, Phase};
use crate::peers::with_timeout;
use crate::problem_groups::group_problems;
use crate::problems::{node_down_problem, problem, table_problems};
use crate::replication::may_lose_samples;
use crate::reports::{DOWN_AFTER, Report};
use crate::table::{Node, Partition, Replica};
use crate::{ClusterHealth, Table};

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
            status.problems = group_problems([status.problems, self.problems()].concat());
            let waiting = self.waiting().filter(|waiting| !status.problems.contains(waiting));
            status.problems.splice(..0, waiting);
            return status;
        }
        self.own_status()
    }

    /// Returns the health figures that are known without contacting another node. They cover the
    /// whole cluster if this process is the controller or cannot reach a controller.
    pub(crate) fn health(&self) -> ClusterHealth {
        let table = self.table();
        let (has_controller, clock_offset_ms) = {
            let state = self.state.lock();
            let median = table.as_ref().zip(state.reports.as_ref());
            let median =
                median.map(|(table, reports)| median_offset_ms(table, reports, Instant::now()));
            let offset = median.map_or(state.clock_offset_ms, i64::saturating_neg);
            (state.reports.is_none() && !state.alone, offset)
        };
        let status = match self.waiting() {
            None if has_controller => ClusterStatus::default(),
            _ => self.own_status(),
        };
        ClusterHealth {
            problems: status
                .problems
                .iter()
                .filter(|problem| !problem.is_notice)
                .map(|problem| problem.count.max(1) as usize)
                .sum(),
            under_replicated: status.under_replicated,
            losses: table.map_or(0, |table| table.losses.len()),
            clock_offset_ms,
            bucket_isolated: self.is_bucket_isolated(),
            broken_links: self.link_problems().len(),
            is_isolated: self.is_isolated(),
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
        status.problems.extend(self.problems());
        let Some(table) = self.table() else { return status };
        status.cluster.clone_from(&table.cluster);
        status.version = table.version;
        status.format = table.format;
        status.replication_factor = table.replication_factor();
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
        status.problems.extend(live_reports.values().flat_map(|report| report.problems.clone()));
        let median_offset_ms = median_offset_ms(&table, reports, now);
        for node in table.nodes.iter().filter(|n| !state.stopped_workers.contains(&n.number)) {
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
                let offset_ms = report.clock_offset_ms.saturating_sub(median_offset_ms);
                status.problems.extend(clock_problem(node, offset_ms));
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
        for request in reports.join_requests(&table, now) {
            if let Admission::Conflict(conflict) = admission::decide(&table, reports, request, now)
            {
                status.problems.push(conflict);
            }
        }
        let under_replicated = table.under_replicated(|r| live_reports.contains_key(&r.node));
        status.under_replicated = u32::try_from(under_replicated).unwrap_or(u32::MAX);
        if !table.is_majority(|node| live_reports.contains_key(&node)) {
            let summary = "no majority: too many of the nodes that host partitions are down";
            let impact = "nodes cannot join or leave, and partitions cannot move";
            status.problems.push(problem(summary, impact, "start the nodes that are down"));
        }
        status.problems = group_problems(status.problems);
        status.problems.sort_by_key(|problem| problem.impact.is_empty());
        status
    }
}

/// Returns the part of a node's status that comes from the table.
pub(crate) fn table_status(node: &Node, hosted: &BTreeMap<u64, Vec<u32>>) -> NodeStatus {
    NodeStatus {
        node: node.number,
        name: node.info.name.clone(),
        address: node.info.address.to_string(),
        zone: node.info.zone.clone(),
        roles: node.info.roles.iter().cloned().collect(),
        since_ms: node.since_ms,
        leaving: node.leaving,
        max_format: node.info.format,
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
        if has_data != Some(false) && may_lose_samples(group.len() - others, group.len()) {
            partitions.at_risk.insert(partition);
        }
        if up * 2 <= group.len() {
            partitions.without_majority.insert(partition);
        }
    }
    partitions
}
