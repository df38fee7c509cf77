//! Hands a partition over to its new replica group (rule T-6).
//!
//! A reader with an outdated topology queries a majority of the former group, but not the new
//! group. The new group therefore accepts its first batch only after a majority of the former group
//! has the new topology. At least one replica then reports the new topology to such a reader.

use std::time::Duration;

use futures::future::{join_all, ready};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;
use varve_cluster::{Address, Group, Topology};

use varve_wire::v1::ReplicasRequest;
use varve_wire::v1::store_client::StoreClient;

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::HostedReplica;

/// Timeout for an ingester to report its topology version.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

impl Ingester {
    /// Completes the handover of a partition to `hosted`, a member of its current group in
    /// `topology`. The replica may accept batches once this call succeeds.
    ///
    /// # Errors
    /// Returns `Moving` if a former group has no majority that confirms the topology.
    pub(crate) async fn take_over(
        &self,
        hosted: &HostedReplica,
        topology: &Topology,
    ) -> Result<()> {
        let handover = || async {
            // Existing samples prove that an earlier leader or process completed the handover.
            if !hosted.is_empty() {
                return Ok(());
            }
            let former = topology.moving().filter(|group| group.partition == hosted.id);
            let confirmations =
                join_all(former.map(|group| self.announce_to_group(group, topology.version())));
            if confirmations.await.contains(&false) {
                Err(IngesterError::Moving(hosted.id))
            } else {
                Ok(())
            }
        };
        // Boxing keeps the future of every append small.
        hosted.handed_over.get_or_try_init(|| Box::pin(handover())).await.copied()
    }

    /// Returns whether an unopened replica of a former group may still be opened. The group may
    /// need the replica to form a majority and ship its samples. A group that has shipped may need
    /// the replica too, because a restarted replica learns of the shipment only from a leader.
    ///
    /// The unopened replica may already have reported that it is empty. A group is removed once a
    /// majority reports this, so such a group must never accept a batch.
    ///
    /// Opening is safe if the group has had a leader, because the replicas that elected the leader
    /// are not empty. Opening is also safe if all other replicas know that the partition has moved.
    /// In a group of three, it is enough that the replica `sender` knows, because the two
    /// replicas form a majority.
    pub(crate) async fn may_join_late(
        &self,
        group: &Group,
        (sender, has_had_leader): (u64, bool),
        version: u64,
    ) -> bool {
        let Some(sender) = group.members.iter().find(|member| member.replica == sender) else {
            return false;
        };
        if has_had_leader {
            return true;
        }
        if group.members.len() == 3 {
            return self.announce_version(&sender.address, version).await;
        }
        let left = group.members.iter().filter(|member| !member.is_removed());
        !join_all(left.map(|m| self.announce_version(&m.address, version))).await.contains(&false)
    }

    /// Announces a topology version to a group. Returns whether a majority has that version.
    pub(crate) async fn announce_to_group(&self, group: &Group, version: u64) -> bool {
        let majority = group.members.len() / 2 + 1;
        let confirmations: FuturesUnordered<_> = group
            .members
            .iter()
            .map(|member| self.announce_version(&member.address, version))
            .collect();
        confirmations.filter(|knows| ready(*knows)).take(majority).count().await == majority
    }

    async fn announce_version(&self, ingester: &Address, version: u64) -> bool {
        if *ingester == self.address {
            return true;
        }
        let Ok(channel) = self.pool.channel(ingester) else { return false };
        let request = ReplicasRequest { version, only_version: true, partitions: Vec::new() };
        let response = timeout(ANNOUNCE_TIMEOUT, StoreClient::new(channel).replicas(request)).await;
        matches!(response, Ok(Ok(response)) if response.get_ref().version >= version)
    }
}
