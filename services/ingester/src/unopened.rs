//! Replicas that are on disk but not open.
//!
//! A replica is unopened while the topology does not list it yet, after it was replaced, and after
//! it failed to open. It is still reported to readers and to the controller, because it may hold
//! samples. A failed open is retried, unless the replica's files are damaged. A damaged replica
//! waits until the controller has removed it from its group, and is then quarantined.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use varve_cluster::{ReplicaState, Topology};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::HostedReplica;

/// Delay before a failed attempt to open, remove or quarantine a replica is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The state of an unopened replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unopened {
    /// The error that showed the replica's files to be corrupt or missing.
    pub damage: Option<String>,
    /// The error of the last failed attempt, and the earliest time for the next attempt.
    pub failure: Option<(String, Instant)>,
}

impl Ingester {
    /// Returns whether the topology assigns `replica` to this ingester.
    pub(crate) fn is_assigned(&self, topology: &Topology, replica: u64) -> bool {
        // The group may no longer list this replica, for example after a restore from a backup.
        topology.group_of(replica).is_some_and(|g| g.member_at(&self.address) == Some(replica))
    }

    /// Opens, removes or quarantines each unopened replica, as the topology requires. Returns the
    /// result for each replica that was opened or failed.
    pub(crate) async fn resolve_unopened(&self) -> Vec<Result<Arc<HostedReplica>>> {
        let (topology, now) = (Arc::clone(&self.topology.borrow()), Instant::now());
        let mut due = self.unopened.lock().clone();
        due.retain(|_, state| state.failure.as_ref().is_none_or(|(_, retry_at)| *retry_at <= now));
        let resolve = |(replica, state): (u64, Unopened)| {
            let topology = &topology;
            async move {
                let result = self.resolve(topology, replica, state.damage.is_some()).await;
                result.inspect_err(|error| self.record_failure(replica, error)).transpose()
            }
        };
        join_all(due.into_iter().map(resolve)).await.into_iter().flatten().collect()
    }

    async fn resolve(
        &self,
        topology: &Topology,
        replica: u64,
        is_damaged: bool,
    ) -> Result<Option<Arc<HostedReplica>>> {
        let state = topology.replica_state(replica);
        let opened = match (self.is_assigned(topology, replica), is_damaged) {
            (true, false) => Some(self.open_replica(topology, replica).await?),
            (false, true) if state != ReplicaState::Unknown => {
                self.quarantine_replica(replica).await?;
                None
            }
            (false, false) if state == ReplicaState::Gone => {
                self.opener.remove(replica).await?;
                None
            }
            _ => return Ok(None),
        };
        // A replica that is neither open nor unopened is reported as empty, so remove it last.
        self.unopened.lock().remove(&replica);
        Ok(opened)
    }

    /// Opens a replica and adds it to the open replicas.
    pub(crate) async fn open_replica(
        &self,
        topology: &Topology,
        replica: u64,
    ) -> Result<Arc<HostedReplica>> {
        let group = topology.group_of(replica).ok_or(IngesterError::NotOpen(replica))?;
        let hosted = self.opener.open(&self.config, replica, group).await?;
        self.replicas.write().insert(replica, Arc::clone(&hosted));
        Ok(hosted)
    }

    /// Logs and records a failed attempt to open, remove or quarantine a replica.
    pub(crate) fn record_failure(&self, replica: u64, error: &IngesterError) {
        if error.is_damage() {
            return self.record_damage(replica, error.to_string());
        }
        tracing::error!(replica, %error, retry_in = ?RETRY_DELAY, "failed to open or remove replica, retrying");
        let failure = (error.to_string(), Instant::now() + RETRY_DELAY);
        self.unopened.lock().entry(replica).or_default().failure = Some(failure);
    }

    /// Records that a replica's files are damaged, and reports this to the controller at once.
    pub(crate) fn record_damage(&self, replica: u64, error: String) {
        tracing::error!(replica, error, "replica has damaged files");
        self.unopened.lock().insert(replica, Unopened { damage: Some(error), failure: None });
        self.pool.report_now();
        self.damage_found.notify_one();
    }
}
