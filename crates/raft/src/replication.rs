//! Streams log entries and heartbeats from a leader to one follower.
//!
//! Several requests are in flight at once. The transport may drop, duplicate or reorder messages,
//! but openraft expects the responses of a stream in order. This module therefore passes a response
//! on only if it is unambiguous. Otherwise it fails the stream, and openraft starts a new one.
//!
//! openraft polls a stream to its end even after the leadership has ended, so every wait in this
//! module has a timeout.

use std::collections::VecDeque;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::network::{NetStreamAppend, RPCOption};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use varve_runtime::trace;
use varve_wal::Position;
use varve_wire::v1;
use varve_wire::v1::entries_response::Rejection;
use varve_wire::v1::raft_message::Content;

use crate::calls::Call;
use crate::config::CALL_TIMEOUT;
use crate::network::{CallResult, Client, call_error};
use crate::types::{self, Types, Vote};
use crate::wire;

/// Maximum number of requests in flight to one follower.
const WINDOW_REQUESTS: usize = 32;
/// Payload bytes in flight to one follower at which no further request is sent.
const WINDOW_BYTES: usize = 2 << 20;

type Request = AppendEntriesRequest<Types>;
type Response = CallResult<AppendResult<Types>>;

impl NetStreamAppend<Types> for Client {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, CallResult<BoxStream<'s, Response>>>
    where
        S: Stream<Item = Request> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            self.wait_for_contact().await?;
            let responses =
                stream::unfold(Session::new(self, input.boxed()), |mut session| async {
                    Some((session.next_response().await?, session))
                });
            Ok(responses.boxed())
        })
    }
}

impl Client {
    /// Waits until the follower sends beacons, so that no entries are read for a replica that is
    /// down. Gives up early if a purge is due, because an open stream postpones the purge.
    async fn wait_for_contact(&self) -> CallResult<()> {
        let member = &self.member;
        let purge_is_due = async {
            let mut purgeable = member.progress.purgeable.subscribe();
            let _ = purgeable.wait_for(|last| *last > member.store.wal().purged()).await;
            sleep(member.context.tick).await;
        };
        tokio::select! {
            biased;
            () = member.wait_for_contact(self.to, true) => Ok(()),
            _ = timeout(CALL_TIMEOUT, purge_is_due) => Err(call_error("the follower is down")),
        }
    }
}

/// A request that has no response yet.
struct Pending {
    sequence: u64,
    vote: Vote,
    /// The entry that precedes the request's entries.
    previous: Position,
    /// The last entry that the follower has if the request succeeds.
    last: Position,
    bytes: usize,
    /// Whether the follower had acknowledged `previous` before the request was sent.
    previous_was_acknowledged: bool,
    sent_at: Instant,
}

/// The state of one stream.
struct Session<'a> {
    client: &'a Client,
    call: Call,
    /// The requests from openraft, or `None` once they have ended.
    input: Option<BoxStream<'static, Request>>,
    pending: VecDeque<Pending>,
    next_sequence: u64,
    /// Index of the last entry sent on this stream.
    sent: Option<u64>,
    log_end: watch::Receiver<u64>,
    /// The time since which the follower has lacked entries that are due to be purged.
    blocks_purge_since: Option<Instant>,
}

impl<'a> Session<'a> {
    fn new(client: &'a Client, input: BoxStream<'static, Request>) -> Self {
        Self {
            client,
            call: Call::open(&client.member, client.to),
            input: Some(input),
            pending: VecDeque::new(),
            next_sequence: 0,
            sent: None,
            log_end: client.member.store.watch_end(),
            blocks_purge_since: None,
        }
    }

    /// Sends requests until there is a response for openraft. Returns `None` after a failure or
    /// a rejection, and when the input has ended and every request has a response.
    async fn next_response(&mut self) -> Option<Response> {
        let Client { member, to } = self.client;
        while self.input.is_some() || !self.pending.is_empty() {
            let is_idle = self.pending.is_empty();
            let bytes: usize = self.pending.iter().map(|pending| pending.bytes).sum();
            let may_send = self.input.is_some()
                && self.pending.len() < WINDOW_REQUESTS
                && bytes < WINDOW_BYTES;
            // openraft produces a request without entries whenever the commit index advances. Wait
            // for new entries to carry the commit index instead, unless the stream stays idle.
            let next_request = async {
                if let Some(sent) = self.sent {
                    tokio::select! {
                        biased;
                        _ = self.log_end.wait_for(|end| *end > sent) => {}
                        () = sleep(member.context.tick), if is_idle => {}
                    }
                }
                self.input.as_mut()?.next().await
            };
            let step = tokio::select! {
                biased;
                Some((sequence, content)) = self.call.response() => self.receive(sequence, content),
                request = next_request, if may_send => self.send(request).map(|()| None),
                () = member.wait_for_contact(*to, false), if !is_idle => {
                    Err(call_error("the follower is down"))
                }
                () = sleep(member.context.election_timeout), if !is_idle => {
                    self.probe().map(|()| None)
                }
            };
            if let Some(response) = step.transpose() {
                if !matches!(response, Ok(Ok(_))) {
                    (self.input, self.pending) = (None, VecDeque::new());
                }
                return Some(response);
            }
        }
        None
    }

    fn send(&mut self, request: Option<Request>) -> CallResult<()> {
        let Some(request) = request else {
            self.input = None;
            return Ok(());
        };
        let (vote, previous) = (request.vote, types::position(request.prev_log_id));
        let last = request.entries.last().map_or(previous, |e| types::position(Some(e.log_id)));
        let mut request =
            wire::encode_entries(request).ok_or_else(|| call_error("unloaded entry"))?;
        if !request.entries.is_empty() {
            self.sent = Some(last.index);
            if trace::is_enabled() {
                let (traced, indexes) =
                    (self.client.member.store.traced(), previous.index + 1..=last.index);
                request.traceparents = traced.traceparents(vote.leader_id.term, indexes);
            }
        }
        self.next_sequence += 1;
        self.pending.push_back(Pending {
            sequence: self.next_sequence,
            vote,
            previous,
            last,
            bytes: request.entries.iter().map(|entry| entry.payload.len()).sum(),
            previous_was_acknowledged: previous.index <= self.acknowledged(vote),
            sent_at: Instant::now(),
        });
        self.call.send(self.next_sequence, Content::EntriesRequest(request));
        Ok(())
    }

    /// Checks whether the follower has received the newest request. This detects a lost request or
    /// response quickly, without resending entries to a follower that is only slow.
    fn probe(&self) -> CallResult<()> {
        let (Some(oldest), Some(newest)) = (self.pending.front(), self.pending.back()) else {
            return Ok(());
        };
        if oldest.sent_at.elapsed() >= CALL_TIMEOUT {
            return Err(call_error("the follower did not respond in time"));
        }
        let probe = v1::EntriesRequest {
            vote: Some(wire::encode_vote(newest.vote)),
            previous: wire::encode_position(types::log_id(newest.last)),
            ..v1::EntriesRequest::default()
        };
        self.call.send(newest.sequence, Content::EntriesRequest(probe));
        Ok(())
    }

    /// Handles a response. Returns `None` if its request is no longer pending.
    fn receive(
        &mut self,
        sequence: u64,
        content: Content,
    ) -> CallResult<Option<AppendResult<Types>>> {
        let Content::EntriesResponse(response) = content else { return Ok(None) };
        let Some(at) = self.pending.iter().position(|pending| pending.sequence == sequence) else {
            return Ok(None);
        };
        // A success also covers all earlier requests, and any other response ends the stream.
        let Some(request) = self.pending.drain(..=at).next_back() else { return Ok(None) };
        let result = match response.rejection {
            None => Ok(self.acknowledge(&request)?),
            Some(Rejection::HigherVote(vote)) => {
                Err(AppendError::HigherVote(wire::decode_vote(vote)))
            }
            Some(Rejection::Conflict(missing)) => {
                Err(self.conflict(&request, at == 0, wire::decode_position(Some(missing)))?)
            }
        };
        Ok(Some(result))
    }

    /// Records a successful request, and returns the last entry that the follower now has.
    fn acknowledge(&mut self, request: &Pending) -> CallResult<Option<types::LogId>> {
        let Client { member, to } = self.client;
        let term = request.vote.leader_id.term;
        member.update(|liveness| liveness.record_match(*to, term, request.last.index));
        // An open stream postpones purges, so a follower that is always behind would fill the disk.
        if request.last >= *member.progress.purgeable.borrow() {
            self.blocks_purge_since = None;
        } else if self.blocks_purge_since.get_or_insert_with(Instant::now).elapsed() > CALL_TIMEOUT
        {
            return Err(call_error("the follower is too far behind"));
        }
        Ok(types::log_id(request.last))
    }

    /// Converts the follower's report that it lacks the entry `missing`.
    ///
    /// openraft assumes that a follower never lacks an entry that it has acknowledged, so such a
    /// report is never passed on.
    fn conflict(
        &self,
        request: &Pending,
        is_oldest: bool,
        missing: Position,
    ) -> CallResult<AppendError<Types>> {
        let Client { member, to } = self.client;
        if missing == request.previous && request.previous_was_acknowledged {
            member.update(|liveness| liveness.record_lost(*to, request.vote.leader_id.term));
            return Err(call_error("the follower has lost acknowledged entries"));
        }
        let is_real = is_oldest
            && missing == request.previous
            && missing.index > self.acknowledged(request.vote);
        let log_id = types::log_id(missing).filter(|_| is_real);
        let conflict = log_id.map(|log_id| AppendError::Conflict { log_id, hint: None });
        conflict.ok_or_else(|| call_error("a request was lost or overtaken"))
    }

    /// Returns the last index that the follower has acknowledged to the leader with this vote.
    fn acknowledged(&self, vote: Vote) -> u64 {
        self.client.member.liveness.lock().matched(self.client.to, vote.leader_id.term)
    }
}
