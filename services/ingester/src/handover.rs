//! The handover of a partition to its new group (rule T-6).
//!
//! A reader with an older topology does not ask the new group. It does hear a majority of
//! the former one, though. So the new group takes its first batch only when such a majority
//! follows the new topology, and will tell the reader that it is behind.

use std::time::Duration;

use futures::future::{join_all, ready};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;
use varve_cluster::{Address, Group, Topology};
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::store_client::StoreClient;
use varve_wire::v1::{RaftMessage, ReplicasRequest};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::Hosted;

/// How long an ingester may take to say which topology it follows.
const ANSWER: Duration = Duration::from_secs(1);

impl Ingester {
    /// Returns when a replica that is current by `topology` may take batches.
    ///
    /// # Errors
    /// `Moving` while too few of a former group answer.
    pub(crate) async fn take_over(&self, hosted: &Hosted, topology: &Topology) -> Result<()> {
        let handover = || async {
            // Samples prove that an earlier leader or process has seen to it.
            if !hosted.is_empty() {
                return Ok(());
            }
            let former = topology.moving().filter(|group| group.partition == hosted.id);
            let told = join_all(former.map(|group| self.tell_group(group, topology.version())));
            if told.await.contains(&false) { Err(IngesterError::Moving(hosted.id)) } else { Ok(()) }
        };
        hosted.handed_over.get_or_try_init(handover).await.copied()
    }

    /// Whether a replica may be opened after its partition has moved, so that its group has a
    /// majority to ship with.
    ///
    /// It may have reported that it holds nothing, and a group of which a majority says so is
    /// forgotten: such a group must never take a batch. It is none if it has had a leader, whose
    /// voters hold it. It takes none if all other replicas know of the move, or the one that
    /// asks does and is with this one the majority of three.
    pub(crate) async fn may_join_late(
        &self,
        group: &Group,
        message: &RaftMessage,
        version: u64,
    ) -> bool {
        let sender = group.members.iter().find(|member| member.replica == message.from);
        let Some(sender) = sender.filter(|_| !group.has_shipped) else { return false };
        match &message.content {
            Some(Content::EntriesRequest(_)) => true,
            Some(Content::VoteRequest(request)) if request.last_index > 0 => true,
            _ if group.members.len() == 3 => self.tell(&sender.address, version).await,
            _ => {
                let left = group.members.iter().filter(|member| !member.is_given_up());
                !join_all(left.map(|m| self.tell(&m.address, version))).await.contains(&false)
            }
        }
    }

    /// Tells a group of a version of the topology; says whether a majority knows of it.
    async fn tell_group(&self, group: &Group, version: u64) -> bool {
        let majority = group.members.len() / 2 + 1;
        let told: FuturesUnordered<_> =
            group.members.iter().map(|member| self.tell(&member.address, version)).collect();
        told.filter(|knows| ready(*knows)).take(majority).count().await == majority
    }

    async fn tell(&self, ingester: &Address, version: u64) -> bool {
        if *ingester == self.address {
            return true;
        }
        let Ok(channel) = self.pool().channel(ingester) else { return false };
        let request = ReplicasRequest { version, only_version: true };
        let answer = timeout(ANSWER, StoreClient::new(channel).replicas(request)).await;
        matches!(answer, Ok(Ok(answer)) if answer.get_ref().version >= version)
    }
}
