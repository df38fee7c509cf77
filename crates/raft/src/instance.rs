//! Runs a replica's openraft instance, and passes requests and actions to it.
//!
//! openraft stops at any storage error. After a temporary error, such as a full disk, a new
//! instance starts from the durable part of the log, just as after a process restart.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use varve_runtime::trace::Span;
use varve_wal::LogError;
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{self, RaftMessage};

use crate::config::{QUEUE_LEN, openraft_config};
use crate::liveness::{Action, Liveness};
use crate::member::{Command, Member};
use crate::network::Network;
use crate::state_machine::{StateMachine, fixed_membership};
use crate::types::{Raft, Vote};
use crate::{GroupConfig, wire};

/// Delay before a new instance starts after a temporary WAL error.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Runs the replica until `stop` is canceled or its log fails permanently.
pub(crate) async fn run(
    member: Arc<Member>,
    mut commands: mpsc::Receiver<Command>,
    stop: CancellationToken,
) {
    let _stopped = member.stopped.clone().drop_guard();
    let GroupConfig { partition, own: replica, .. } = member.config;
    loop {
        let cause = run_instance(&member, &mut commands, &stop).await;
        let error = member.store.reset().await;
        if stop.is_cancelled() {
            return;
        }
        match error.unwrap_or_else(|| LogError::Closed { reason: cause.into() }) {
            error @ (LogError::Full { .. } | LogError::OpenFiles { .. }) => {
                if let Some(more) = member.context.restart_log.pass(now()) {
                    tracing::warn!(partition, replica, %error, more, "failed to write to the Raft log, retrying");
                }
            }
            error => {
                tracing::error!(partition, replica, %error, "replica has stopped replicating");
                let _ = member.failure.set(error);
                return;
            }
        }
        if stop.run_until_cancelled(sleep(RESTART_DELAY)).await.is_none() {
            return;
        }
    }
}

fn now() -> std::time::Instant {
    tokio::time::Instant::now().into_std()
}

/// Runs one openraft instance until it fails or `stop` is canceled. Returns why it ended.
async fn run_instance(
    member: &Arc<Member>,
    commands: &mut mpsc::Receiver<Command>,
    stop: &CancellationToken,
) -> String {
    let machine = StateMachine {
        progress: Arc::clone(&member.progress),
        // Committed entries that a failed instance could not write are replicated again.
        applied: member.store.wal().end().min(*member.progress.committed.borrow()),
        membership: fixed_membership(&member.config.members),
    };
    let (config, network) = (Arc::new(openraft_config()), Network(Arc::clone(member)));
    let raft =
        Box::pin(Raft::new(member.config.own, config, network, member.store.clone(), machine));
    let raft = match raft.await {
        Ok(raft) => raft,
        Err(error) => return format!("failed to start openraft: {error}"),
    };
    let instance = Instance::publish(member, &raft);
    // Repeat a purge that the previous instance may not have finished.
    instance.handle(Command::Purge).await;
    let commands = stream::poll_fn(|context| commands.poll_recv(context));
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = instance.track_role() => {}
        // Requests reach openraft in order of arrival, but do not wait for each other's disk syncs.
        () = commands.for_each_concurrent(QUEUE_LEN, |command| instance.handle(command)) => {}
    }
    drop(instance);
    member.announce();
    let _ = raft.shutdown().await;
    let state = raft.metrics().borrow_watched().running_state.clone();
    state.map_or_else(|error| format!("openraft failed: {error}"), |()| "openraft panicked".into())
}

/// A running openraft instance. It is available to the replica's handle until this value is
/// dropped.
struct Instance<'a> {
    member: &'a Member,
    raft: &'a Raft,
}

impl Drop for Instance<'_> {
    fn drop(&mut self) {
        *self.member.raft.lock() = None;
        self.member.update(|liveness| liveness.set_role(liveness.status().term, false));
    }
}

impl<'a> Instance<'a> {
    fn publish(member: &'a Member, raft: &'a Raft) -> Self {
        *member.raft.lock() = Some(raft.clone());
        Self { member, raft }
    }

    /// Copies openraft's term and role to the liveness state. Returns when openraft stops.
    async fn track_role(&self) {
        let (member, mut metrics) = (self.member, self.raft.server_metrics());
        let GroupConfig { partition, own: replica, .. } = member.config;
        let mut committed = member.progress.committed.subscribe();
        let mut established_term = None;
        while metrics.changed().await.is_ok() {
            let (term, is_leader) = {
                let metrics = metrics.borrow_and_update();
                (metrics.vote.leader_id.term, metrics.state == ServerState::Leader)
            };
            member.update(|liveness| liveness.set_role(term, is_leader));
            if established_term.take_if(|led| !is_leader || *led != term).is_some() {
                tracing::info!(partition, replica, term, "replica is no longer the leader");
            }
            if !is_leader || established_term.is_some() {
                continue;
            }
            member.announce();
            let mut next_change = metrics.clone();
            tokio::select! {
                biased;
                _ = committed.wait_for(|position| position.term == term) => {}
                _ = next_change.changed() => continue,
            }
            established_term = Some(term);
            member.update(Liveness::establish);
            member.context.metrics.leader_changes.inc();
            tracing::info!(partition, replica, term, "replica was elected leader");
        }
    }

    /// Executes a command. Errors are ignored, because they mean that openraft has stopped.
    async fn handle(&self, command: Command) {
        let trigger = self.raft.trigger();
        let _ = match command {
            Command::Request(request) => return self.respond(request).await,
            Command::Purge => trigger.snapshot().await,
            Command::Act(Action::Heartbeat) => trigger.heartbeat().await,
            Command::Act(Action::Campaign) => {
                self.end_leader_lease().await;
                trigger.elect(true).await
            }
            Command::Act(Action::Transfer(successor)) => {
                let GroupConfig { partition, own: replica, .. } = self.member.config;
                tracing::info!(partition, replica, successor, "transferring leadership");
                trigger.transfer_leader(successor).await
            }
        };
    }

    async fn respond(&self, request: RaftMessage) {
        let RaftMessage { from, call, sequence, content, .. } = request;
        let response = match content {
            Some(Content::EntriesRequest(request)) => self.append_entries(request).await,
            Some(Content::VoteRequest(request)) => self.vote(request).await,
            Some(Content::TransferRequest(request)) => {
                if let Some(request) = wire::decode_transfer(request) {
                    let _ = self.raft.handle_transfer_leader(request).await;
                }
                None
            }
            _ => None,
        };
        if let Some(response) = response {
            self.member.send(from, (call, sequence), response);
        }
    }

    async fn append_entries(&self, mut request: v1::EntriesRequest) -> Option<Content> {
        let start_span = |traceparent| {
            let span = Span::for_message(traceparent, "follower append");
            span.set_number("varve.partition", self.member.config.partition);
            span.set_number("varve.replica", self.member.config.own);
            span
        };
        let spans: Vec<Span> =
            std::mem::take(&mut request.traceparents).into_iter().map(start_span).collect();
        let Some(request) = wire::decode_entries(request) else {
            let GroupConfig { partition, own: replica, .. } = self.member.config;
            tracing::error!(
                partition,
                replica,
                "failed to decode log entries; the leader may be running a newer version"
            );
            return None;
        };
        let result = self.raft.append_entries(request).await.ok()?;
        if result.is_err() {
            spans.iter().for_each(|span| span.fail("the follower rejected the entries"));
        }
        Some(Content::EntriesResponse(wire::encode_entries_response(result)))
    }

    async fn vote(&self, request: v1::VoteRequest) -> Option<Content> {
        let (is_pre_vote, request) =
            (request.pre, wire::decode_vote_request(request, self.own_vote())?);
        if request.leadership_transfer_from.is_none() {
            if self.member.liveness.lock().rejects_candidates() {
                return None;
            }
            self.end_leader_lease().await;
        }
        let response = match is_pre_vote {
            true => self.raft.pre_vote(request).await,
            false => self.raft.vote(request).await,
        };
        Some(Content::VoteResponse(wire::encode_vote_response(&response.ok()?)))
    }

    /// Makes openraft stop trusting the current leader, whose beacons have stopped.
    ///
    /// openraft neither campaigns nor votes until the leader's lease expires, which takes far longer
    /// than an election timeout. A transfer to replica 0, which does not exist, ends the lease and
    /// has no other effect.
    async fn end_leader_lease(&self) {
        let request = TransferLeaderRequest::new(self.own_vote(), 0, None);
        let _ = self.raft.handle_transfer_leader(request).await;
    }

    fn own_vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }
}
