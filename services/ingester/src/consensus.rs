//! The incoming side of the Raft transport: the `Consensus` gRPC service.
//!
//! A request or a beacon from another replica opens the addressed replica if necessary.

use std::sync::Arc;

use tonic::{Request, Response, Status, Streaming, async_trait};
use varve_cluster::ReplicaState;
use varve_raft::Group;
use varve_wire::v1::consensus_server::Consensus;
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{RaftBeacon, RaftBeacons, RaftMessage, RaftMessages, RaftStreamEnd};

use crate::Ingester;

#[async_trait]
impl Consensus for Ingester {
    async fn deliver(
        &self,
        request: Request<Streaming<RaftMessages>>,
    ) -> Result<Response<RaftStreamEnd>, Status> {
        let receive =
            |frame: RaftMessages| frame.messages.into_iter().for_each(|m| self.receive(m));
        self.read_stream(request.into_inner(), receive).await
    }

    async fn announce(
        &self,
        request: Request<Streaming<RaftBeacons>>,
    ) -> Result<Response<RaftStreamEnd>, Status> {
        let watch = self.opener.raft.watch_peer();
        let receive = |frame: RaftBeacons| {
            watch.record_message();
            frame.series_memory.into_iter().for_each(|report| self.series_memory.receive(report));
            frame.beacons.into_iter().for_each(|beacon| self.receive_beacon(beacon));
        };
        self.read_stream(request.into_inner(), receive).await
    }
}

impl Ingester {
    async fn read_stream<T>(
        &self,
        mut frames: Streaming<T>,
        receive: impl Fn(T),
    ) -> Result<Response<RaftStreamEnd>, Status> {
        // Without cancellation, a live peer would keep the call open and block the shutdown.
        while let Some(frame) = self.left.run_until_cancelled(frames.message()).await
            && let Some(frame) = frame?
        {
            if self.pool.is_confirmed() {
                receive(frame);
            }
        }
        Ok(Response::new(RaftStreamEnd {}))
    }

    fn receive(&self, message: RaftMessage) {
        if let Some(hosted) = self.replicas.read().get(&message.to) {
            if let Some(group) = &hosted.group {
                group.receive(message);
            }
            return;
        }
        let has_had_leader = match &message.content {
            Some(Content::EntriesRequest(_)) => true,
            Some(Content::VoteRequest(request)) => request.last.is_some(),
            _ => false,
        };
        let ingester = self.clone();
        varve_runtime::spawn(async move {
            if let Some(group) = ingester.open_for(message.to, message.from, has_had_leader).await {
                group.receive(message);
            }
        });
    }

    fn receive_beacon(&self, beacon: RaftBeacon) {
        if let Some(hosted) = self.replicas.read().get(&beacon.to) {
            return hosted.group.iter().for_each(|group| group.receive_beacon(&beacon));
        }
        // A leader without a majority does not claim the leadership, and sends nothing but beacons to
        // a replica that it considers down. It may need this replica to regain its majority.
        if beacon.term > 0 && !self.unopened.lock().contains_key(&beacon.to) {
            let (ingester, RaftBeacon { to, from, claims_leadership, .. }) = (self.clone(), beacon);
            tokio::spawn(async move { ingester.open_for(to, from, claims_leadership).await });
        }
    }

    /// Opens `replica` for a message from the replica `sender`, if the topology assigns it to this
    /// ingester. `has_had_leader` is whether the message proves that the group has had a leader.
    async fn open_for(&self, replica: u64, sender: u64, has_had_leader: bool) -> Option<Group> {
        let mut topology = Arc::clone(&self.topology.borrow());
        if topology.replica_state(replica) == ReplicaState::Unknown {
            topology = self.pool.catch_up(&self.topology, topology.version() + 1).await;
        }
        let state = topology.replica_state(replica);
        let group = topology.group_of(replica)?;
        let may_open = group.member_at(&self.address) == Some(replica)
            && (state == ReplicaState::Current
                || self.may_join_late(group, (sender, has_had_leader), topology.version()).await);
        if !may_open {
            return None;
        }
        self.opened(replica, state).await.ok()?.group.clone()
    }
}
