//! Converts openraft's requests and responses to and from the messages in `raft.proto`.
//!
//! Each decoding function returns `None` for a malformed message.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use varve_wal::{EntryKind, Position};
use varve_wire::v1;
use varve_wire::v1::entries_response::Rejection;

use crate::types::{self, LogId, Payload, Types, Vote};

fn encode_log_id(id: LogId) -> v1::RaftPosition {
    let Position { term, index } = types::position(Some(id));
    v1::RaftPosition { term, index }
}

pub(crate) fn encode_position(id: Option<LogId>) -> Option<v1::RaftPosition> {
    id.map(encode_log_id)
}

pub(crate) fn decode_position(position: Option<v1::RaftPosition>) -> Position {
    let v1::RaftPosition { term, index } = position.unwrap_or_default();
    Position { term, index }
}

fn decode_log_id(position: Option<v1::RaftPosition>) -> Option<LogId> {
    types::log_id(decode_position(position))
}

pub(crate) fn encode_vote(Vote { leader_id, committed }: Vote) -> v1::RaftVote {
    v1::RaftVote { term: leader_id.term, replica: leader_id.voted_for, committed }
}

pub(crate) fn decode_vote(vote: v1::RaftVote) -> Vote {
    types::vote(vote.term, vote.replica, vote.committed)
}

pub(crate) fn encode_vote_request(request: &VoteRequest<Types>, pre: bool) -> v1::VoteRequest {
    v1::VoteRequest {
        vote: Some(encode_vote(request.vote)),
        last: encode_position(request.last_log_id),
        pre,
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// Decodes a request to a voter whose current vote is `own`.
///
/// openraft lets a transfer override only the lease of the leader that started the transfer, which
/// protects lease reads. Varve has no lease reads, so a transfer overrides any lease.
pub(crate) fn decode_vote_request(
    request: v1::VoteRequest,
    own: Vote,
) -> Option<VoteRequest<Types>> {
    Some(VoteRequest {
        vote: decode_vote(request.vote.filter(|vote| !vote.committed)?),
        last_log_id: decode_log_id(request.last),
        leadership_transfer_from: request.leadership_transfer.then_some(own),
    })
}

pub(crate) fn encode_vote_response(response: &VoteResponse<Types>) -> v1::VoteResponse {
    v1::VoteResponse {
        vote: Some(encode_vote(response.vote)),
        last: encode_position(response.last_log_id),
        granted: response.vote_granted,
    }
}

pub(crate) fn decode_vote_response(response: v1::VoteResponse) -> Option<VoteResponse<Types>> {
    let vote = decode_vote(response.vote?);
    Some(VoteResponse::new(vote, decode_log_id(response.last), response.granted))
}

/// Encodes a request. Returns `None` if one of its entries has no loaded payload.
pub(crate) fn encode_entries(request: AppendEntriesRequest<Types>) -> Option<v1::EntriesRequest> {
    let entries = request.entries.into_iter().map(|entry| {
        let (position, kind, payload) = types::entry_parts(entry)?;
        Some(v1::RaftEntry { term: position.term, kind: u32::from(kind as u8), payload })
    });
    Some(v1::EntriesRequest {
        vote: Some(encode_vote(request.vote)),
        previous: encode_position(request.prev_log_id),
        entries: entries.collect::<Option<_>>()?,
        committed: encode_position(request.leader_commit),
        traceparents: Vec::new(),
    })
}

pub(crate) fn decode_entries(request: v1::EntriesRequest) -> Option<AppendEntriesRequest<Types>> {
    let previous = decode_position(request.previous);
    let entries = request.entries.into_iter().zip(1..).map(|(entry, offset)| {
        let kind = EntryKind::from_u8(u8::try_from(entry.kind).ok()?)?;
        let position = Position { term: entry.term, index: previous.index.checked_add(offset)? };
        types::entry(position, Payload::Loaded(kind, entry.payload))
    });
    Some(AppendEntriesRequest {
        vote: decode_vote(request.vote.filter(|vote| vote.committed)?),
        prev_log_id: types::log_id(previous),
        entries: entries.collect::<Option<_>>()?,
        leader_commit: decode_log_id(request.committed),
    })
}

pub(crate) fn encode_entries_response(result: AppendResult<Types>) -> v1::EntriesResponse {
    let rejection = result.err().map(|error| match error {
        AppendError::Conflict { log_id, hint: _ } => Rejection::Conflict(encode_log_id(log_id)),
        AppendError::HigherVote(vote) => Rejection::HigherVote(encode_vote(vote)),
    });
    v1::EntriesResponse { rejection }
}

pub(crate) fn encode_transfer(request: &TransferLeaderRequest<Types>) -> v1::TransferRequest {
    v1::TransferRequest {
        vote: Some(encode_vote(*request.from_leader())),
        successor: *request.to_node_id(),
        last: encode_position(request.last_log_id().copied()),
    }
}

pub(crate) fn decode_transfer(
    request: v1::TransferRequest,
) -> Option<TransferLeaderRequest<Types>> {
    let vote = decode_vote(request.vote?);
    Some(TransferLeaderRequest::new(vote, request.successor, decode_log_id(request.last)))
}
