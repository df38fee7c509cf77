//! Detects that this node is cut off from the cluster while other nodes do its work.
//!
//! The network cannot reveal whether the other nodes are running, so the controller proves it
//! through the bucket. Without that proof the node stays ready, and a fault can therefore not remove
//! all nodes from the load balancer. See docs/decisions/0066-relays-and-isolation.md.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use varve_wire::v1::ClusterProblem;

use crate::Table;
use crate::member::Member;
use crate::problems::problem;
use crate::table::Node;

/// The name of the object that holds the [`ServingNodes`].
const SERVING_OBJECT: &str = "serving.json";
/// Interval between two writes or reads of that object.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Time for which a change of the object proves that other nodes serve requests.
const PROOF_VALIDITY: Duration = Duration::from_secs(12);
/// The roles to which load balancers send requests.
const FRONTEND_ROLES: [&str; 2] = ["distributor", "querier"];

/// The nodes that report to a controller that can serve requests.
#[derive(Serialize, Deserialize)]
struct ServingNodes {
    /// Makes each version of the object differ from the last. Readers do not compare clocks.
    written_ms: i64,
    nodes: BTreeSet<u64>,
    /// The roles that at least one of the nodes has.
    roles: BTreeSet<String>,
}

impl ServingNodes {
    fn new<'a>(nodes: impl IntoIterator<Item = &'a Node>, written_ms: i64) -> Self {
        let mut serving = Self { written_ms, nodes: BTreeSet::new(), roles: BTreeSet::new() };
        for node in nodes {
            serving.nodes.insert(node.number);
            serving.roles.extend(node.info.roles.iter().cloned());
        }
        serving
    }

    /// Returns whether these nodes can serve the requests of a node with the given roles.
    fn can_replace(&self, roles: &BTreeSet<String>) -> bool {
        let is_frontend = |role: &&String| FRONTEND_ROLES.contains(&role.as_str());
        let mut frontend = roles.iter().filter(is_frontend).peekable();
        match frontend.peek() {
            Some(_) => frontend.all(|role| self.roles.contains(role)),
            None => roles.is_subset(&self.roles),
        }
    }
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
            // Wait for a second check, because this node may be about to detect that it is cut off.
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
        self.is_isolated().then(|| {
            problem(
                format!("{} is isolated from the other nodes, which are running", self.label()),
                "writes and queries sent to this node fail; other nodes take over its work",
                "check the node's network, its firewall rules and DNS",
            )
        })
    }

    /// Returns whether this node reaches a majority of no partition, so that it can serve no tenant.
    fn is_cut_off(&self) -> bool {
        let topology = Arc::clone(&self.topology.borrow());
        let mut groups = (0..topology.partitions()).filter_map(|p| topology.group(p)).peekable();
        groups.peek().is_some() && groups.all(|group| !self.pool.reaches_majority(group))
    }

    /// Returns whether the bucket proves that other nodes do this node's work. `last_read` is the
    /// result of the previous read of the proof, or `None` if there was none.
    async fn is_replaced(&self, table: &Table, last_read: &mut Option<Option<Bytes>>) -> bool {
        let Some(own) = self.number(table) else {
            // The controller has removed this worker from the table, and no longer misses it.
            return ServingNodes::new(&table.nodes, 0).can_replace(&self.info.roles);
        };
        let read = self.store.note(SERVING_OBJECT).await.ok();
        let previous = std::mem::replace(last_read, read.clone());
        let changed = read.filter(|read| previous.is_some_and(|previous| previous != *read));
        let Some(bytes) = changed.flatten() else { return false };
        serde_json::from_slice::<ServingNodes>(&bytes).is_ok_and(|serving| {
            !serving.nodes.contains(&own) && serving.can_replace(&self.info.roles)
        })
    }

    /// Returns the encoded proof if this node is the controller and a node that may be running does
    /// not report to it.
    fn proof_for_missing_nodes(&self, table: &Table) -> Option<Bytes> {
        let own = table.node_of(&self.info.data_dir_id)?;
        let state = self.state.lock();
        let live = state.reports.as_ref()?.live(table, Instant::now()).map(|(node, _)| node);
        let serving = ServingNodes::new(live.chain([own]), self.clock.now_ms());
        let is_missing = |node: &Node| {
            !serving.nodes.contains(&node.number)
                && !state.stopped_workers.contains(&node.number)
                && !state.failures.contains_key(&node.number)
        };
        if !table.nodes.iter().any(is_missing) {
            return None;
        }
        serde_json::to_vec(&serving).ok().map(Bytes::from)
    }
}
