//! The handle to a local replica, which its partition uses as a log.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use openraft::ReadPolicy;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use varve_runtime::trace;
use varve_wal::{EntryKind, LogError, LogEvent, PartitionLog, Position};
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{RaftBeacon, RaftMessage};

use crate::Status;
use crate::liveness::{Action, Liveness};
use crate::member::{Command, Member};
use crate::state_machine::advance;
use crate::subscribe::deliver;
use crate::types::{self, Payload, Raft};

/// Capacity of a subscription's channel, in events.
const SUBSCRIPTION_EVENTS: usize = 16;
/// How long [`Group::abdicate`] waits for another replica to take over.
const ABDICATION_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a purge is awaited. It continues in the background if it takes longer.
const PURGE_TIMEOUT: Duration = Duration::from_secs(1);

/// The local replica of a replica group. Clones refer to the same replica, which stops when the
/// last clone is dropped.
///
/// As a [`PartitionLog`], it accepts entries only while it is the leader, and delivers the
/// committed entries.
#[derive(Clone)]
pub struct Group {
    member: Arc<Member>,
    stop: CancellationToken,
    _stop_on_drop: Arc<DropGuard>,
}

impl Group {
    pub(crate) fn new(member: Arc<Member>, stop: CancellationToken) -> Self {
        Self { member, _stop_on_drop: Arc::new(stop.clone().drop_guard()), stop }
    }

    /// Handles a message from another replica. Never waits: a request is dropped if too many are
    /// queued.
    pub fn receive(&self, message: RaftMessage) {
        if !self.member.update(|liveness| liveness.record_contact(message.from)) {
            return;
        }
        match message.content {
            Some(Content::VoteResponse(_) | Content::EntriesResponse(_)) => {
                self.member.calls.deliver(message);
            }
            _ => self.member.submit(Command::Request(message)),
        }
    }

    /// Handles a beacon from another replica.
    pub fn receive_beacon(&self, beacon: &RaftBeacon) {
        self.member.act(self.member.update(|liveness| liveness.record_beacon(beacon)));
    }

    /// Returns this replica's view of the group.
    pub fn status(&self) -> Status {
        *self.member.status.borrow()
    }

    /// Returns whether this replica considers itself the leader. Only
    /// [`PartitionLog::read_barrier`] proves that it is.
    pub fn leads(&self) -> bool {
        self.status().leader == self.member.config.own
    }

    /// Returns the followers that can never catch up, because they need purged entries or have lost
    /// acknowledged ones. Only the leader knows them.
    pub fn lost(&self) -> Vec<u64> {
        self.member.liveness.lock().lost()
    }

    /// Returns the WAL error that permanently stopped this replica or its subscriber, if any.
    pub fn failure(&self) -> Option<LogError> {
        self.member.failure.get().cloned()
    }

    /// Waits until this replica knows a leader.
    pub async fn has_leader(&self) {
        self.wait_for(|status| status.leader != 0).await;
    }

    /// Waits until [`Group::leads`] returns `leads`.
    pub async fn wait_until(&self, leads: bool) {
        self.wait_for(|status| (status.leader == self.member.config.own) == leads).await;
    }

    /// Transfers the leadership to another replica, if this replica is the leader and another one
    /// is up. Returns once the new leader is known, or after a second.
    pub async fn abdicate(&self) {
        let transfer = self.member.update(Liveness::transfer);
        self.member.act(transfer);
        if transfer.is_some() {
            let _ = timeout(ABDICATION_TIMEOUT, self.has_leader()).await;
        }
    }

    /// Changes the preferred leader. If this replica is the leader, it transfers the leadership once
    /// `replica` is healthy and has caught up.
    pub fn prefer(&self, replica: u64) {
        self.member.update(|liveness| liveness.prefer(replica));
    }

    /// Stops the replica. On return, nothing writes to its log.
    pub async fn close(&self) {
        self.stop.cancel();
        self.member.stopped.cancelled().await;
    }

    async fn wait_for(&self, condition: impl FnMut(&Status) -> bool) {
        // Waiting cannot fail, because `self` keeps the sender alive.
        let _ = self.member.status.subscribe().wait_for(condition).await;
    }

    /// Returns the openraft instance if this replica is the leader.
    fn leader(&self) -> Result<Raft, LogError> {
        let raft = self.member.raft.lock().clone();
        raft.filter(|_| self.leads()).ok_or_else(|| self.not_leader())
    }

    /// Awaits a request to the leader's openraft instance. openraft would keep the request pending
    /// on a leader that has lost contact with its followers, so it is abandoned in that case.
    async fn while_leading<T, E>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, LogError> {
        let deposed = async {
            self.wait_until(false).await;
            // Requests that are in flight at the start of a transfer usually still succeed.
            sleep(self.member.context.tick).await;
        };
        let result = tokio::select! {
            biased;
            result = request => result.ok(),
            () = deposed => None,
        };
        result.ok_or_else(|| {
            // The leader's lease may have expired while the whole group was paused.
            self.member.act(self.leads().then_some(Action::Heartbeat));
            self.not_leader()
        })
    }

    fn not_leader(&self) -> LogError {
        match self.member.stopped.is_cancelled() {
            true => self.member.stopped_error(),
            false => LogError::NotLeader { partition: self.member.config.partition },
        }
    }
}

#[async_trait]
impl PartitionLog for Group {
    fn id(&self) -> u32 {
        self.member.store.wal().id()
    }

    /// Appends an entry. On `Ok`, it is on a majority of disks, which may not include this one.
    async fn append(&self, kind: EntryKind, payload: Bytes) -> Result<Position, LogError> {
        self.member.store.wal().check_size(&payload)?;
        let (raft, started) = (self.leader()?, Instant::now());
        let parents = trace::shared_traceparents();
        let payload = match parents.is_empty() {
            true => Payload::Loaded(kind, payload),
            false => Payload::Traced(kind, payload, parents.into()),
        };
        let written = self.while_leading(raft.client_write(payload)).await?;
        self.member.context.metrics.commit_seconds.observe(started.elapsed().as_secs_f64());
        let position = types::position(Some(written.log_id));
        debug_assert!(
            position <= *self.member.progress.committed.borrow(),
            "W-1: {position} was acknowledged before it was committed"
        );
        Ok(position)
    }

    fn max_payload(&self) -> usize {
        self.member.store.wal().max_payload()
    }

    fn subscribe(&self, from: u64) -> mpsc::Receiver<LogEvent> {
        let (sender, receiver) = mpsc::channel(SUBSCRIPTION_EVENTS);
        varve_runtime::spawn(deliver(Arc::clone(&self.member), from.max(1), sender));
        receiver
    }

    /// Purges committed entries up to `index`, except for those that are retained for followers.
    /// The purge may finish after this call returns if a follower or the disk is slow.
    async fn purge(&self, index: u64) -> Result<(), LogError> {
        let Member { store, progress, context, .. } = &*self.member;
        let unretained = store.wal().purge_index_keeping(context.retained.load(Ordering::Relaxed));
        let index = index.min(unretained).min(progress.committed.borrow().index);
        let Some(last) = store.wal().position(index).filter(|last| *last > store.wal().purged())
        else {
            return Ok(());
        };
        advance(&progress.purgeable, last);
        self.member.submit(Command::Purge);
        // The WAL notifies this receiver after every write to the replica's log.
        let mut written = store.wal().durable();
        let _ = timeout(PURGE_TIMEOUT, written.wait_for(|_| store.wal().purged() >= last)).await;
        Ok(())
    }

    fn last(&self) -> u64 {
        self.member.store.wal().end().index
    }

    fn held_bytes(&self) -> u64 {
        let retained = self.member.context.retained.load(Ordering::Relaxed);
        self.member.store.wal().held_bytes().saturating_sub(retained)
    }

    /// Confirms with a majority that this replica is still the leader (Raft's ReadIndex).
    async fn read_barrier(&self) -> Result<u64, LogError> {
        let raft = self.leader()?;
        let confirmed = self.while_leading(raft.get_read_linearizer(ReadPolicy::ReadIndex)).await?;
        Ok(types::wal_index(confirmed.read_log_id().index()))
    }
}
