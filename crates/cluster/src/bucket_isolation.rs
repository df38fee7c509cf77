//! Detects that this node alone cannot reach the bucket.
//!
//! If no node can reach the bucket, all nodes keep serving what they can. If other nodes can reach
//! it, they should do this node's work instead: the node reports that it is not ready, hands over
//! its leaderships, and does not act as the controller.

use std::time::Duration;

use futures::future::select_ok;
use tokio::time::{sleep, timeout};
use varve_model::{Error, ErrorKind};
use varve_wire::v1::ClusterProblem;

use crate::ClusterError;
use crate::member::Member;

/// Interval between checks while this node's bucket requests fail.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for another node to read the bucket.
const PEER_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of other nodes that receive a request to check the bucket.
const MAX_PEERS: usize = 5;

impl Member {
    /// Keeps `bucket_isolated` up to date for as long as the process runs.
    pub(crate) async fn watch_bucket_isolation(&self) -> ClusterError {
        loop {
            sleep(CHECK_INTERVAL).await;
            let was_isolated = self.is_bucket_isolated();
            // Check this node last, so that the end of a general outage is not misread.
            let is_isolated = (was_isolated || self.store.is_failing())
                && self.peer_reaches_bucket().await
                && self.read_bucket().await.is_err();
            if is_isolated && !was_isolated {
                tracing::error!("this node cannot reach the bucket, but other nodes can");
            }
            self.bucket_isolated.send_replace(is_isolated);
        }
    }

    pub(crate) fn is_bucket_isolated(&self) -> bool {
        *self.bucket_isolated.borrow()
    }

    /// Returns the problem to report if this node alone cannot reach the bucket.
    pub(crate) fn bucket_isolation_problem(&self) -> Option<ClusterProblem> {
        self.is_bucket_isolated().then(|| ClusterProblem {
            summary: format!("{} cannot reach the bucket, but other nodes can", self.label()),
            impact: "queries sent to this node may fail; other nodes take over its partitions"
                .to_owned(),
            remedy: "check the node's network access, DNS resolution and bucket credentials"
                .to_owned(),
            group: "nodes cannot reach the bucket".to_owned(),
            runbook: "VarveNodeCannotReachBucket".to_owned(),
            ..Default::default()
        })
    }

    /// Reads this node's version of the cluster table from the bucket.
    pub(crate) async fn read_bucket(&self) -> Result<(), Error> {
        let version = self.table().map_or(1, |table| table.version);
        let missing = || Error::new(ErrorKind::Unavailable, "the bucket has no cluster table");
        self.store.version(version).await?.map(drop).ok_or_else(missing)
    }

    async fn peer_reaches_bucket(&self) -> bool {
        let Some(table) = self.table() else { return false };
        let others = table.nodes.iter().filter(|n| n.info.data_dir_id != self.info.data_dir_id);
        let checks: Vec<_> = others
            .take(MAX_PEERS)
            .map(|node| self.peers.check_bucket(&node.info.address))
            .collect();
        !checks.is_empty()
            && matches!(timeout(PEER_CHECK_TIMEOUT, select_ok(checks)).await, Ok(Ok(_)))
    }
}
