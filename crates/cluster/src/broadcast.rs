//! Sends one call to many nodes, and reports the nodes that do not respond.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use tonic::Status;
use varve_wire::v1::{NodeStatus, UnreachableNode};

use crate::status::table_status;
use crate::{Channel, Cluster, Node};

/// Timeout for the call to each node.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Calls the nodes in the cluster table that `select` accepts, concurrently and with a timeout.
    /// `call` receives the ID of a node and a channel to it. Workers that have stopped cleanly are
    /// skipped.
    ///
    /// Each selected node appears either with its response or in the list of unreachable nodes.
    /// The [`NodeStatus`] values contain only the identity, address and roles of a node.
    pub async fn call_nodes<T, F: Future<Output = Result<T, Status>>>(
        &self,
        select: impl Fn(&NodeStatus) -> bool,
        call: impl Fn(u64, Channel) -> F,
    ) -> (Vec<(NodeStatus, T)>, Vec<UnreachableNode>) {
        let Some(table) = self.0.table() else {
            let error = "this process has not joined a cluster yet".to_owned();
            return (Vec::new(), vec![UnreachableNode { error, ..UnreachableNode::default() }]);
        };
        let mut calls = Vec::new();
        for node @ Node { number, info, .. } in &table.nodes {
            let status = table_status(node, &BTreeMap::new());
            if select(&status) && !self.0.state.lock().stopped_workers.contains(number) {
                let response = self.0.pool.channel(&info.address).map(|to| call(*number, to));
                calls.push(async move { (status, wait(response).await) });
            }
        }
        let (mut responses, mut unreachable) = (Vec::new(), Vec::new());
        for (status, result) in join_all(calls).await {
            match result {
                Ok(response) => responses.push((status, response)),
                Err(error) => {
                    unreachable.push(UnreachableNode {
                        node: status.node,
                        name: status.name,
                        error,
                    });
                }
            }
        }
        (responses, unreachable)
    }
}

/// Waits for the response of one node. Returns a human-readable error.
async fn wait<T>(
    response: Result<impl Future<Output = Result<T, Status>>, tonic::transport::Error>,
) -> Result<T, String> {
    let response = response.map_err(|e| format!("failed to connect: {e}"))?;
    match timeout(CALL_TIMEOUT, response).await {
        Ok(result) => result.map_err(|status| status.message().to_owned()),
        Err(_) => Err(format!("no response within {CALL_TIMEOUT:?}")),
    }
}
