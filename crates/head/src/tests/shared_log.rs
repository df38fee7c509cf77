//! An in-memory log shared by several replicas. Every replica receives the entries that any of them
//! appends.
//!
//! Entries are never deleted, which simulates other replicas that still have them. Each replica
//! tracks its own purge position.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use varve_wal::{Entry, EntryKind, LogError, LogEvent, PartitionLog, Position};

/// One replica's view of the log. Clones represent the same replica.
#[derive(Clone)]
pub(super) struct ReplicaLog {
    entries: Arc<watch::Sender<Vec<Entry>>>,
    purged: Arc<watch::Sender<u64>>,
    /// Term of the entries that this replica appends.
    term: Arc<AtomicU64>,
    /// Time that an append takes.
    latency: Duration,
}

impl ReplicaLog {
    /// Creates `N` replicas of an empty log.
    pub(super) fn several<const N: usize>() -> [Self; N] {
        let entries = Arc::new(watch::Sender::default());
        let replica = |term| Self {
            entries: Arc::clone(&entries),
            purged: Arc::default(),
            term: Arc::new(AtomicU64::new(term)),
            latency: Duration::ZERO,
        };
        std::array::from_fn(|n| replica(n as u64 + 1))
    }

    /// Delays every append by `latency`.
    pub(super) fn with_latency(self, latency: Duration) -> Self {
        Self { latency, ..self }
    }

    /// Starts a new term with a blank entry, as an elected leader does.
    pub(super) async fn start_term(&self) {
        let last = self.entries.borrow().last().map_or(0, |entry| entry.term);
        self.term.store(last + 1, Ordering::SeqCst);
        self.append(EntryKind::Blank, Bytes::new()).await.unwrap();
    }

    /// Waits until this replica has purged all entries up to `index`.
    pub(super) async fn purged(&self, index: u64) {
        self.purged.subscribe().wait_for(|purged| *purged >= index).await.unwrap();
    }
}

#[async_trait]
impl PartitionLog for ReplicaLog {
    fn id(&self) -> u32 {
        0
    }

    async fn append(&self, kind: EntryKind, payload: Bytes) -> Result<Position, LogError> {
        if !self.latency.is_zero() {
            tokio::time::sleep(self.latency).await;
        }
        let mut position = Position { term: self.term.load(Ordering::SeqCst), index: 0 };
        self.entries.send_modify(|entries| {
            position.index = entries.len() as u64 + 1;
            let Position { term, index } = position;
            entries.push(Entry { partition: 0, term, index, kind, payload });
        });
        Ok(position)
    }

    fn max_payload(&self) -> usize {
        usize::MAX
    }

    fn subscribe(&self, from: u64) -> mpsc::Receiver<LogEvent> {
        let (sender, receiver) = mpsc::channel(4);
        let mut entries = self.entries.subscribe();
        let (initial_last, first) = (self.last(), *self.purged.borrow() + 1);
        let mut next = from.max(1);
        tokio::spawn(async move {
            if next < first {
                let error = LogError::Purged { partition: 0, index: next, first };
                return sender.send(LogEvent::Failed(error)).await;
            }
            let mut caught_up = false;
            loop {
                if !caught_up && next > initial_last {
                    caught_up = true;
                    sender.send(LogEvent::CaughtUp).await?;
                }
                let entry = entries.borrow_and_update().get(next as usize - 1).cloned();
                match entry {
                    Some(entry) => {
                        next += 1;
                        sender.send(LogEvent::Entry(entry)).await?;
                    }
                    None => tokio::select! {
                        _ = entries.changed() => {}
                        () = sender.closed() => return Ok(()),
                    },
                }
            }
        });
        receiver
    }

    async fn purge(&self, index: u64) -> Result<(), LogError> {
        self.purged.send_modify(|purged| *purged = index.max(*purged));
        Ok(())
    }

    fn last(&self) -> u64 {
        self.entries.borrow().len() as u64
    }

    fn held_bytes(&self) -> u64 {
        let (entries, purged) = (self.entries.borrow(), *self.purged.borrow());
        entries.iter().skip(purged as usize).map(|entry| entry.payload.len() as u64).sum()
    }

    async fn read_barrier(&self) -> Result<u64, LogError> {
        Ok(self.last())
    }
}
