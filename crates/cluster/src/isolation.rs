//! Detects that this node is cut off from the cluster while other nodes do its work.
//!
//! Silence does not reveal whether the other nodes are running. The node therefore needs evidence,
//! either from their reports or from an object that the controller rewrites in the bucket. If it has
//! lost the bucket too, it yields only to a node with a lower ID, so that one node remains ready.
//! See docs/design/replication.md.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use varve_wire::v1::ClusterProblem;

use crate::link::UNREACHABLE_AFTER;
use crate::member::Member;
use crate::problems::problem;
use crate::reports::{DOWN_AFTER, Report};
use crate::table::Node;
use crate::{Address, Table};

/// The name of the object that holds the [`ServingNodes`].
const SERVING_OBJECT: &str = "serving.json";
/// Interval between two writes or reads of that object.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Timeout for a read of that object.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which one check proves that other nodes serve requests.
const PROOF_VALIDITY: Duration = Duration::from_secs(12);
/// Silence of its replica groups after which a node no longer claims to serve requests. If a fault
/// cuts off all nodes, the claims thus end before the first node looks for a replacement.
const MAX_SERVING_SILENCE: Duration = Duration::from_secs(2);
/// The roles to which load balancers send requests.
const FRONTEND_ROLES: [&str; 2] = ["distributor", "querier"];

/// The nodes that report to a controller that is not cut off.
#[derive(Serialize, Deserialize)]
struct ServingNodes {
    /// Makes each version of the object differ from the last. Readers do not compare clocks.
    written_ms: i64,
    nodes: BTreeSet<u64>,
    /// The roles of the nodes that can serve requests.
    roles: BTreeSet<String>,
}

impl Member {
    /// Writes the proof as the controller, and reads it while this node is cut off. Never returns.
    pub(crate) async fn watch_isolation(&self) {
        let (mut last_read, mut was_needed) = (None, false);
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(table) = self.table() else { continue };
            if self.is_cut_off() {
                was_needed = false;
                if self.is_replaced(&table, &mut last_read).await {
                    self.state.lock().replaced_at = Some(Instant::now());
                }
                continue;
            }
            last_read = None;
            let proof = self.proof_for_missing_nodes(&table);
            // Wait for a second check, because a new controller has received no reports yet.
            if std::mem::replace(&mut was_needed, proof.is_some())
                && let Some(proof) = proof
                && let Err(error) = self.store.write_note(SERVING_OBJECT, proof).await
            {
                tracing::debug!(%error, "failed to write the list of serving nodes");
            }
        }
    }

    /// Returns whether this node is cut off while other nodes do its work.
    pub(crate) fn is_isolated(&self) -> bool {
        let replaced_at = self.state.lock().replaced_at;
        replaced_at.is_some_and(|at| at.elapsed() < PROOF_VALIDITY) && self.is_cut_off()
    }

    /// Returns the problem to report if this node is isolated.
    pub(crate) fn isolation_problem(&self) -> Option<ClusterProblem> {
        self.is_isolated().then(|| ClusterProblem {
            runbook: "VarveNodeIsolated".to_owned(),
            ..problem(
                format!("{} is isolated from the other nodes", self.label()),
                "writes and queries sent to this node fail; other nodes take over its work",
                "check the node's network, its firewall rules and DNS",
            )
        })
    }

    /// Returns whether this node can do the work of an isolated node.
    pub(crate) fn can_serve(&self) -> bool {
        !self.is_cut_off_for(MAX_SERVING_SILENCE) && self.not_ready_reason().is_none()
    }

    /// Records whether the sender of a report can serve requests.
    pub(crate) fn record_serving(&self, table: &Table, report: &Report, can_serve: bool) {
        let Some(sender) = table.node_of(&report.info.data_dir_id) else { return };
        let mut state = self.state.lock();
        let serving = &mut state.serving_reports;
        serving.remove(&sender.number);
        serving.extend(can_serve.then(|| (sender.number, Instant::now())));
    }

    /// Returns the roles of the nodes that have just reported that they can serve requests.
    fn serving_roles(&self, table: &Table) -> BTreeSet<String> {
        let mut state = self.state.lock();
        state.serving_reports.retain(|_, at| at.elapsed() < DOWN_AFTER);
        roles_of(state.serving_reports.keys().filter_map(|node| table.node(*node)))
    }

    /// Returns whether this node reaches a majority of no partition, so that it can serve no tenant.
    fn is_cut_off(&self) -> bool {
        self.is_cut_off_for(UNREACHABLE_AFTER)
    }

    /// Returns whether too many replicas of every partition have been silent for `silence`.
    fn is_cut_off_for(&self, silence: Duration) -> bool {
        let topology = Arc::clone(&self.topology.borrow());
        let mut groups = (0..topology.partitions()).filter_map(|p| topology.group(p)).peekable();
        groups.peek().is_some() && groups.all(|group| !self.pool.reaches_majority(group, silence))
    }

    /// Returns whether other nodes do this node's work. `last_read` is the result of the previous
    /// read of the proof, or `None` if there was none.
    async fn is_replaced(&self, table: &Table, last_read: &mut Option<Option<Bytes>>) -> bool {
        let Some(own) = self.number(table) else {
            // The controller has removed this worker from the table, and no longer misses it. A
            // process that has never joined has no evidence that any node in the table is running.
            let roles = roles_of(table.nodes.iter());
            return !self.is_waiting() && self.is_replaced_in_roles(|role| roles.contains(role));
        };
        let read = timeout(READ_TIMEOUT, self.store.note(SERVING_OBJECT)).await;
        let read = read.ok().and_then(Result::ok);
        let previous = std::mem::replace(last_read, read.clone());
        if read.is_some() && previous.is_none() {
            // The first read cannot show that the object changes.
            return false;
        }
        // Reports still arrive if only the outgoing connections of this node fail.
        let mut roles = self.serving_roles(table);
        if read != previous
            && let Some(Some(bytes)) = &read
            && let Ok(serving) = serde_json::from_slice::<ServingNodes>(bytes)
            && !serving.nodes.contains(&own)
        {
            roles.extend(serving.roles);
        }
        self.is_replaced_in_roles(|role| {
            roles.contains(role) || (read.is_none() && self.has_lost_lower_node(role, own))
        })
    }

    /// Returns whether `is_served` returns true for each frontend role of this node. A node without
    /// a frontend role needs that for all of its roles.
    fn is_replaced_in_roles(&self, is_served: impl Fn(&str) -> bool) -> bool {
        let has_frontend = FRONTEND_ROLES.iter().any(|role| self.info.roles.contains(*role));
        let roles = self.info.roles.iter().map(String::as_str);
        roles.filter(|role| !has_frontend || FRONTEND_ROLES.contains(role)).all(is_served)
    }

    /// Returns whether a node with `role` and an ID below `own` has vanished, but was up when this
    /// node last had contact with a majority.
    fn has_lost_lower_node(&self, role: &str, own: u64) -> bool {
        let view = self.state.lock().majority_view(role, own);
        let has_vanished = |address: &Address| {
            self.pool.existing_link(address).is_some_and(|link| link.has_vanished())
        };
        view.is_some_and(|view| view.members.nodes.range(..own).any(|(_, at)| has_vanished(at)))
    }

    /// Returns the encoded proof if this node is the controller and a node that may be running does
    /// not report to it.
    fn proof_for_missing_nodes(&self, table: &Table) -> Option<Bytes> {
        let own = table.node_of(&self.info.data_dir_id)?;
        let mut roles = self.serving_roles(table);
        if self.is_cut_off_for(MAX_SERVING_SILENCE) || self.blocking_problem().is_some() {
            return None;
        }
        if self.can_serve() {
            roles.extend(own.info.roles.iter().cloned());
        }
        let state = self.state.lock();
        let live = state.reports.as_ref()?.live(table, Instant::now());
        let nodes: BTreeSet<u64> = live.map(|(node, _)| node.number).chain([own.number]).collect();
        let is_missing = |node: &Node| {
            !nodes.contains(&node.number)
                && !state.stopped_workers.contains(&node.number)
                && !state.failures.contains_key(&node.number)
        };
        if !table.nodes.iter().any(is_missing) {
            return None;
        }
        let serving = ServingNodes { written_ms: self.clock.now_ms(), nodes, roles };
        serde_json::to_vec(&serving).ok().map(Bytes::from)
    }
}

/// Returns the roles that at least one of `nodes` has.
fn roles_of<'a>(nodes: impl Iterator<Item = &'a Node>) -> BTreeSet<String> {
    nodes.flat_map(|node| node.info.roles.iter().cloned()).collect()
}
