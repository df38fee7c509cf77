//! The cluster as people see it: who is there, what is wrong, and what to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use varve_wire::v1::{ClusterProblem, ClusterStatus, NodeStatus};

use crate::Table;
use crate::member::{Member, Phase};
use crate::peers::soon;
use crate::reports::{Report, SILENT_AFTER};
use crate::table::{INGESTER, Node, Partition, Replica, STORE_GATEWAY};

impl Member {
    /// The cluster as its controller sees it, or else as this process does.
    pub(crate) async fn status(&self) -> ClusterStatus {
        let (table, controller) = (self.table(), self.state.lock().controller);
        let other = table.as_ref().and_then(|table| table.node(controller));
        if let Some(other) = other.filter(|other| other.info.folder != self.info.folder)
            && let Ok(mut status) = soon(self.peers.status(&other.info.address)).await
        {
            // It is this process that was asked.
            status.node = table.as_ref().and_then(|table| self.number(table)).unwrap_or(0);
            // The controller may not have heard of them yet.
            add(&mut status.problems, &self.problems());
            status.problems.splice(..0, self.waiting());
            return status;
        }
        self.own_status()
    }

    /// How many problems this process can tell of without asking another: of the whole cluster
    /// when it is the controller, or hears of none.
    pub(crate) fn known_problems(&self) -> usize {
        let hears_of_one = {
            let state = self.state.lock();
            state.reports.is_none() && !state.alone
        };
        match self.waiting() {
            None if hears_of_one => 0,
            _ => self.own_status().problems.len(),
        }
    }

    /// What keeps this process from being a node.
    fn waiting(&self) -> Option<ClusterProblem> {
        let Phase::Waiting(what, remedy) = &*self.phase.borrow() else { return None };
        let what = format!("this process is not in the cluster yet: {what}");
        Some(problem(what, "whoever writes to this process, or asks it", remedy))
    }

    /// The cluster as this process sees it.
    pub(crate) fn own_status(&self) -> ClusterStatus {
        let mut status = ClusterStatus::default();
        status.problems.extend(self.waiting());
        add(&mut status.problems, &self.problems());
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
            status.nodes = table.nodes.iter().map(|node| shown(node, &hosted)).collect();
            for node in &mut status.nodes {
                let groups = groups_at(&table, node.node, &BTreeMap::new());
                node.at_risk = groups.at_risk.into_iter().collect();
                node.oldest_ms = state.oldest.get(&node.node).copied().unwrap_or(i64::MIN);
            }
            let what = "the controller does not answer, so that it is not known which nodes do";
            status.problems.push(problem(what, "nodes cannot join or leave", "ask another node"));
            return status;
        };
        status.controller = state.controller;
        let mut said: BTreeMap<u64, &Report> =
            reports.answering(&table, now).map(|(node, said)| (node.number, said)).collect();
        said.retain(|node, _| !state.failures.contains_key(node));
        said.insert(own.node, &own);
        said.values().for_each(|report| add(&mut status.problems, &report.problems));
        for node in &table.nodes {
            let mut shown = shown(node, &hosted);
            let groups = groups_at(&table, node.number, &said);
            shown.at_risk = groups.at_risk.into_iter().collect();
            let reported = || reports.oldest(&node.info.folder, now, now_ms);
            shown.oldest_ms = state.oldest.get(&node.number).copied().unwrap_or_else(reported);
            let failure = state.failures.get(&node.number);
            if let Some(said) = said.get(&node.number) {
                shown.answers = true;
                shown.version = said.version;
                shown.held = groups.held.into_iter().collect();
            } else {
                let silence = reports.silence(&node.info.folder, now);
                let silence_ms = i64::try_from(silence.as_millis()).unwrap_or(i64::MAX);
                shown.silent_since_ms = now_ms.saturating_sub(silence_ms);
                // A new controller has not heard of anybody yet.
                if silence >= SILENT_AFTER || failure.is_some() {
                    let stuck = (groups.stuck.len(), table.partitions.len());
                    status.problems.push(silent(&shown, silence, failure, stuck));
                }
            }
            status.nodes.push(shown);
        }
        status.problems.extend(of_table(&table));
        let answering = hosted.keys().filter(|node| said.contains_key(node)).count();
        if answering * 2 <= hosted.len() && !hosted.is_empty() {
            let what = "no more than half of the nodes that host partitions answer";
            let hurts = "nodes cannot join or leave, and no partition moves";
            status.problems.push(problem(what, hurts, "start those that are missing"));
        }
        status.problems.sort_by_key(|problem| problem.hurts.is_empty());
        status
    }
}

/// Adds problems of a process. What several tell of alike, such as of their bucket, is one.
fn add(all: &mut Vec<ClusterProblem>, of_process: &[ClusterProblem]) {
    for problem in of_process {
        if !all.iter().any(|known| known.what == problem.what) {
            all.push(problem.clone());
        }
    }
}

fn problem(what: impl Into<String>, hurts: &str, remedy: &str) -> ClusterProblem {
    ClusterProblem { what: what.into(), hurts: hurts.to_owned(), remedy: remedy.to_owned() }
}

/// A node as the table has it.
fn shown(node: &Node, hosted: &BTreeMap<u64, Vec<u32>>) -> NodeStatus {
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

/// Partitions with a replica at some node.
#[derive(Default)]
struct Partitions {
    /// Of which it says that it holds something.
    held: BTreeSet<u32>,
    /// Of which samples may be lost with its disk.
    at_risk: BTreeSet<u32>,
    /// Of which no more than half of the replicas answer.
    stuck: BTreeSet<u32>,
}

/// What the groups with a replica at a node are by what nodes report.
fn groups_at(table: &Table, node: u64, said: &BTreeMap<u64, &Report>) -> Partitions {
    let mut found = Partitions::default();
    let says = said.get(&node).and_then(|said| said.held.as_ref());
    for (partition, group) in table.unshipped() {
        let Some(own) = group.iter().find(|replica| replica.node == node) else { continue };
        let is_held = says.map(|held| held.replicas.contains(&own.id));
        let answer = |replica: &&Replica| said.contains_key(&replica.node);
        let answering = group.iter().filter(answer).count();
        let others = answering - usize::from(said.contains_key(&node));
        if is_held == Some(true) {
            found.held.insert(partition);
        }
        if is_held != Some(false) && others * 2 <= group.len() {
            found.at_risk.insert(partition);
        }
        if answering * 2 <= group.len() {
            found.stuck.insert(partition);
        }
    }
    found
}

/// What it means that a node does not answer, by which so many of all partitions are
/// stuck.
fn silent(
    node: &NodeStatus,
    silence: Duration,
    failure: Option<&String>,
    (stuck, partitions): (usize, usize),
) -> ClusterProblem {
    let (number, address, seconds) = (node.node, &node.address, silence.as_secs());
    let what = match failure {
        Some(why) => format!("node {number} at {address} has stopped: {why}"),
        None => format!("node {number} at {address} has not answered for {seconds} s"),
    };
    if stuck == 0 {
        let remedy = format!(
            "start it again (others do its work meanwhile), or if its disk is gone: varve cluster forget {number}"
        );
        return problem(what, "", &remedy);
    }
    let hurts = format!(
        "writes to {stuck} of {partitions} partitions, and queries of recent samples, fail until it is back"
    );
    let remedy = format!("start it again; if its disk is gone: varve cluster forget {number}");
    problem(what, &hurts, &remedy)
}

/// What is wrong with the table itself.
fn of_table(table: &Table) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    let unhosted = table.partitions.iter().filter(|p| p.replicas.is_empty()).count();
    if unhosted > 0 {
        let what = format!("{unhosted} of {} partitions have no ingester", table.partitions.len());
        let remedy = "start a process with the role ingester";
        problems.push(problem(what, "writes to them fail", remedy));
    }
    let with = |role: &str| table.nodes.iter().filter(|n| n.info.roles.contains(role)).count();
    if with(STORE_GATEWAY) == 0 {
        let remedy = "start a process with the role store-gateway";
        problems.push(problem("no node is a store-gateway", "queries of blocks fail", remedy));
    }
    let staying = |node: &Node| node.info.roles.contains(INGESTER) && !node.leaving;
    if let Some(leaving) = table.nodes.iter().find(|node| node.leaving)
        && !table.nodes.iter().any(staying)
    {
        let what = format!("node {} is to leave, and no ingester would be left", leaving.number);
        problems.push(problem(what, "", "start another ingester, or cancel the drain"));
    }
    problems
}
