//! A group as its partition sees it: a log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use varve_wal::{EntryKind, LogError, LogEvent, PartitionLog, Position, Replica};
use varve_wire::v1::RaftMessage;

use crate::raft::{Event, Raft};
use crate::subscribe::deliver;
use crate::{GroupConfig, Network};

/// Messages that may wait for a member that is busy; more are dropped.
const INBOX: usize = 1024;
/// Events that wait in a subscription's channel.
const SUBSCRIPTION: usize = 16;

/// This node's member of a group. Clones are the same one.
///
/// As a [`PartitionLog`] it takes entries only while it leads, and delivers those
/// that are committed.
#[derive(Clone)]
pub struct Group {
    own: u64,
    log: Replica,
    retained: Arc<AtomicU64>,
    inbox: mpsc::Sender<Event>,
    status: watch::Receiver<Status>,
}

/// What a member knows of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The newest term that it has heard of.
    pub term: u64,
    /// The replica that leads in it; 0 = not known, or none.
    pub leader: u64,
    /// Entries up to here are on a majority of disks, for good.
    pub committed: u64,
    /// Known to the leader: members that lack entries which it no longer has. They
    /// can never follow again.
    pub lost: Vec<u64>,
}

impl Group {
    /// Takes part in a group with what is on this disk. To be called within a
    /// runtime.
    pub fn start(config: GroupConfig, log: Replica, network: Arc<dyn Network>) -> Self {
        let (inbox, events) = mpsc::channel(INBOX);
        let (own, retained) = (config.own, Arc::clone(&config.retained));
        let (raft, status) = Raft::new(config, log.clone(), network);
        let partition = log.id();
        tokio::spawn(async move {
            if let Err(error) = raft.run(events).await {
                tracing::error!(log = partition, %error, "a replica no longer follows its group");
            }
        });
        Self { own, log, retained, inbox, status }
    }

    /// Takes a message from another member, or drops it when too many wait.
    pub fn receive(&self, message: RaftMessage) {
        let _ = self.inbox.try_send(Event::Message(message));
    }

    /// What this member knows now.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Whether this member leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.status.borrow().leader == self.own
    }

    /// Returns when this member knows who leads.
    pub async fn has_leader(&self) {
        let _ = self.status.clone().wait_for(|status| status.leader != 0).await;
    }

    /// Returns when this member leads, or does not any more; `false` if it has ended.
    pub async fn wait_until(&self, leads: bool) -> bool {
        let mut status = self.status.clone();
        status.wait_for(|status| (status.leader == self.own) == leads).await.is_ok()
    }

    /// Has another member lead, if this one does. Returns soon, also if none can.
    pub async fn abdicate(&self) {
        if self.leads() && self.inbox.send(Event::Abdicate).await.is_ok() {
            let _ = tokio::time::timeout(crate::leader::SUCCESSION, self.wait_until(false)).await;
        }
    }

    /// Ends this member's part. When it returns nobody writes to its log any more.
    pub async fn close(&self) {
        let _ = self.inbox.send(Event::Close).await;
        let _ = self.status.clone().wait_for(|_| false).await;
    }

    fn not_leader(&self) -> LogError {
        LogError::NotLeader { partition: self.log.id() }
    }
}

#[async_trait]
impl PartitionLog for Group {
    fn id(&self) -> u32 {
        self.log.id()
    }

    async fn append(&self, kind: EntryKind, payload: Bytes) -> Result<Position, LogError> {
        let Status { term, leader, .. } = self.status();
        if leader != self.own {
            return Err(self.not_leader());
        }
        let position = self.log.append_in(term, kind, payload).await?;
        let mut status = self.status.clone();
        let leads = |status: &Status| (status.term, status.leader) == (term, leader);
        let settled = status.wait_for(|now| now.committed >= position.index || !leads(now)).await;
        match settled.map(|now| leads(&now)) {
            Ok(true) => Ok(position),
            // It may be committed later, by the next leader.
            Ok(false) => Err(self.not_leader()),
            Err(_) => Err(LogError::Closed { reason: "its group has ended".into() }),
        }
    }

    fn subscribe(&self, from: u64) -> mpsc::Receiver<LogEvent> {
        let (sender, receiver) = mpsc::channel(SUBSCRIPTION);
        tokio::spawn(deliver(self.log.clone(), self.status.clone(), from.max(1), sender));
        receiver
    }

    async fn purge(&self, index: u64) -> Result<(), LogError> {
        let index = index.min(self.log.purge_index_keeping(self.retained.load(Ordering::Relaxed)));
        if index > self.log.purged().index {
            self.log.purge(index).await?;
        }
        Ok(())
    }

    fn last(&self) -> u64 {
        self.log.end().index
    }

    fn held_bytes(&self) -> u64 {
        self.log.held_bytes().saturating_sub(self.retained.load(Ordering::Relaxed))
    }

    /// Asks a majority whether this member still leads.
    async fn read_barrier(&self) -> Result<u64, LogError> {
        let (answer, answered) = oneshot::channel();
        self.inbox.send(Event::Barrier(answer)).await.map_err(|_| self.not_leader())?;
        answered.await.map_err(|_| self.not_leader())
    }
}
