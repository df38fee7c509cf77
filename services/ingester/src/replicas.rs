//! Reports to readers which replicas this ingester hosts and which of them are up to date.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use varve_cluster::ReplicaState;
use varve_raft::Group;
use varve_wal::PartitionLog;
use varve_wire::v1;

use crate::Ingester;
use crate::hosted::{HostedReplica, RetirementStage};

/// Timeout for a majority to confirm that a replica is the leader. A follower responds only after
/// its pending writes are on disk, so this must allow for slow disks.
pub(crate) const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(4);

impl Ingester {
    pub(crate) async fn run_replicas(&self, request: v1::ReplicasRequest) -> v1::ReplicasResponse {
        let topology = self.pool.catch_up(&self.topology, request.version).await;
        if request.only_version {
            return v1::ReplicasResponse { replicas: Vec::new(), version: topology.version() };
        }
        let is_requested = |partition: u32| {
            request.partitions.is_empty() || request.partitions.binary_search(&partition).is_ok()
        };

        let (mut hosted, mut unopened) = self.local_replicas();
        hosted.retain(|hosted| is_requested(hosted.id));
        unopened
            .retain(|r| topology.group_of(*r).is_none_or(|group| is_requested(group.partition)));
        // Readers wait for the leader of a replicated group until the table marks it as shipped.
        let is_awaited = |hosted: &HostedReplica| {
            hosted.group.as_ref().is_some_and(Group::leads)
                && topology.group_of(hosted.replica).is_some_and(|group| !group.has_shipped)
        };
        let needed = hosted
            .iter()
            .filter(|hosted| !hosted.is(RetirementStage::Unneeded) || is_awaited(hosted));
        let replicas = needed.map(|hosted| async {
            let up_to_date =
                timeout(READ_BARRIER_TIMEOUT, may_serve_reads(hosted)).await.unwrap_or(false);
            hosted.is_readable.fetch_or(up_to_date, Ordering::SeqCst);
            v1::ReplicaStatus { replica: hosted.replica, group: hosted.group_number, up_to_date }
        });
        let mut replicas = join_all(replicas).await;
        let status = |replica| v1::ReplicaStatus { replica, group: replica, up_to_date: false };
        replicas.extend(unopened.into_iter().map(status));
        // A partition that has stopped accepting batches has moved, even if this ingester has not
        // seen the new topology yet. Report a newer topology version, so that the reader refreshes
        // its topology.
        let is_behind = hosted.iter().any(|hosted| {
            hosted.partition.has_ended()
                && topology.replica_state(hosted.replica) == ReplicaState::Current
        });
        v1::ReplicasResponse { replicas, version: topology.version() + u64::from(is_behind) }
    }
}

/// Waits until a new leader has applied the entries of earlier leaders. Returns `false` if the
/// replica is not confirmed as the leader in time.
pub(crate) async fn catch_up_with_earlier_terms(hosted: &HostedReplica) -> bool {
    let Some(term) = hosted.group.as_ref().map(|group| group.status().term) else { return true };
    if hosted.caught_up_term.load(Ordering::SeqCst) >= term {
        return true;
    }
    let is_caught_up = timeout(READ_BARRIER_TIMEOUT, up_to_date(hosted)).await.unwrap_or(false);
    if is_caught_up && hosted.caught_up_term.fetch_max(term, Ordering::SeqCst) == 0 {
        // Since it was opened, the replica has applied the entries from before and during a restart.
        hosted.partition.estimate_activity();
    }
    is_caught_up
}

/// Returns whether a replica has applied all previously acknowledged batches.
///
/// A replica qualifies if a majority confirms that it is the leader. It also qualifies if it
/// accepts no more batches and all of its samples have been shipped.
pub(crate) async fn up_to_date(hosted: &HostedReplica) -> bool {
    has_shipped_all(hosted) || is_confirmed_leader(hosted).await
}

/// Like [`up_to_date`], but a follower must also have released its shipped samples. Until then, it
/// may have missed the release of a deletion.
async fn may_serve_reads(hosted: &HostedReplica) -> bool {
    (has_shipped_all(hosted) && hosted.partition.shipped_cuts(Duration::ZERO).is_empty())
        || is_confirmed_leader(hosted).await
}

/// Returns whether a replica is undamaged, accepts no more batches and has shipped all samples.
fn has_shipped_all(hosted: &HostedReplica) -> bool {
    hosted.partition.has_ended() && hosted.is_empty() && hosted.check_damage().is_none()
}

/// Returns whether a replica is unreplicated, or is undamaged and confirmed as the leader by a
/// majority. In that case, waits until it has applied all acknowledged entries.
async fn is_confirmed_leader(hosted: &HostedReplica) -> bool {
    let Some(group) = &hosted.group else { return true };
    if hosted.check_damage().is_some() || !group.leads() {
        return false;
    }
    let Ok(index) = group.read_barrier().await else { return false };
    hosted.partition.wait_applied(index).await;
    true
}
