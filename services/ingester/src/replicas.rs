//! Telling readers which replicas are here, and of which they get all.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use varve_cluster::Standing;
use varve_wal::PartitionLog;
use varve_wire::v1;

use crate::Ingester;
use crate::hosted::{Hosted, Leaving};

/// How long a majority may take to say that a replica leads.
const PATIENCE: Duration = Duration::from_secs(1);

impl Ingester {
    pub(crate) async fn run_replicas(&self, request: v1::ReplicasRequest) -> v1::ReplicasResponse {
        let topology = self.pool().catch_up(&self.topology, request.version).await;
        if request.only_version {
            return v1::ReplicasResponse { replicas: Vec::new(), version: topology.version() };
        }
        // A disk that was full may have logs of groups that its table does not name.
        let unknown = self.unknown.lock().clone();
        let hosted = self.hosted();
        let needed = hosted.iter().filter(|hosted| !hosted.is(Leaving::Unneeded));
        let replicas = needed.map(|hosted| async {
            let has_all = timeout(PATIENCE, has_all(hosted)).await.unwrap_or(false);
            hosted.is_readable.fetch_or(has_all, Ordering::SeqCst);
            v1::ReplicaStatus { replica: hosted.replica, group: hosted.group_number, has_all }
        });
        let mut replicas = join_all(replicas).await;
        let unopened = |replica| v1::ReplicaStatus { replica, group: replica, has_all: false };
        replicas.extend(unknown.into_iter().map(unopened));
        // What has ended has moved, and another ingester knows to where: this one may not have
        // heard of it yet.
        let is_behind = hosted.iter().any(|hosted| {
            hosted.partition.has_ended() && topology.standing(hosted.replica) == Standing::Current
        });
        v1::ReplicasResponse { replicas, version: topology.version() + u64::from(is_behind) }
    }
}

/// Whether a replica has applied all that was acknowledged before: when it leads, or
/// when nothing comes in any more and it has seen everything ship.
async fn has_all(hosted: &Hosted) -> bool {
    let Some(group) = &hosted.group else { return true };
    if hosted.partition.has_ended() && hosted.is_empty() {
        return true;
    }
    if !group.leads() {
        return false;
    }
    let Ok(index) = group.read_barrier().await else { return false };
    hosted.partition.reach(index).await;
    true
}
