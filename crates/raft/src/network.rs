//! openraft's network traits, on top of the [`Transport`](crate::Transport) that all groups share.
//!
//! Log replication is in `replication.rs`. openraft applies its own timeout to the other calls.

use std::iter::repeat;
use std::sync::Arc;

use openraft::RaftNetworkFactory;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, NetBackoff, NetSnapshot, NetTransferLeader, NetVote, RPCOption};
use openraft::raft::{
    SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use varve_wire::v1::raft_message::Content;

use crate::calls::Call;
use crate::member::Member;
use crate::types::{Types, Vote};
use crate::wire;

pub(crate) type CallResult<T> = Result<T, RPCError<Types>>;

/// Returns the error of a failed call. openraft retries the call after a backoff.
pub(crate) fn call_error(cause: &'static str) -> RPCError<Types> {
    Unreachable::from_string(cause).into()
}

/// Creates the clients of one replica.
pub(crate) struct Network(pub(crate) Arc<Member>);

/// A client for calls from the local replica to the replica `to`.
pub(crate) struct Client {
    pub(crate) member: Arc<Member>,
    pub(crate) to: u64,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, to: u64, (): &()) -> Client {
        Client { member: Arc::clone(&self.0), to }
    }
}

impl Client {
    async fn request_vote(
        &self,
        request: &VoteRequest<Types>,
        pre: bool,
    ) -> CallResult<VoteResponse<Types>> {
        let mut call = Call::open(&self.member, self.to);
        call.send(0, Content::VoteRequest(wire::encode_vote_request(request, pre)));
        let response = match call.response().await {
            Some((_, Content::VoteResponse(response))) => wire::decode_vote_response(response),
            _ => None,
        };
        response.ok_or_else(|| call_error("malformed vote response"))
    }
}

impl NetBackoff<Types> for Client {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(repeat(self.member.context.tick)))
    }
}

impl NetVote<Types> for Client {
    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> CallResult<VoteResponse<Types>> {
        self.request_vote(&request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> CallResult<VoteResponse<Types>> {
        self.request_vote(&request, true).await
    }
}

impl NetTransferLeader<Types> for Client {
    /// Sends the request without waiting for a response. The leader repeats a transfer until
    /// another replica has taken over.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> CallResult<TransferLeaderResponse<Types>> {
        let request = Content::TransferRequest(wire::encode_transfer(&request));
        self.member.send(self.to, (0, 0), request);
        Ok(Ok(()))
    }
}

impl NetSnapshot<Types> for Client {
    type SnapshotData = ();

    /// Marks the follower as lost instead of sending a snapshot. openraft calls this method when a
    /// follower needs purged entries.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _: SnapshotOf<Types, ()>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        self.member.update(|liveness| liveness.record_lost(self.to, vote.leader_id.term));
        Err(cancel.await.into())
    }
}
