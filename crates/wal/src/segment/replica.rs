//! One partition's part of the segment log.
//!
//! An operation takes room in the queue (waiting for it in turn, so that order
//! is kept), is handed to the writer thread and waits for the sync.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};

use super::format::RECORD_HEADER;
use super::read::read;
use super::request::{Answer, Operation, Place, Request};
use super::subscribe::deliver;
use super::{PartitionState, Shared, WriterThread};
use crate::{Entry, EntryKind, LogError, LogEvent, PartitionLog, Position, Vote};

/// Events that wait in a subscription's channel.
const SUBSCRIPTION_EVENTS: usize = 16;

/// The log of one partition on this disk.
///
/// As a [`PartitionLog`] it is the whole truth of a partition with one replica.
/// With several, a consensus engine stands between, and says through the
/// methods below which entry belongs where; it does not use
/// [`PartitionLog::append`]. What is asked of one replica is done in the order
/// in which it was asked, and durable when it returns.
#[derive(Clone)]
pub struct Replica {
    shared: Arc<Shared>,
    state: Arc<PartitionState>,
    /// Keeps the writer running.
    thread: Arc<WriterThread>,
}

impl Replica {
    pub(super) fn new(
        shared: Arc<Shared>,
        thread: Arc<WriterThread>,
        state: Arc<PartitionState>,
    ) -> Self {
        Self { shared, state, thread }
    }

    /// Queues entries for the positions that a leader gave them: one after the
    /// other, from the end of the log on, at terms that never go back. On
    /// return whatever is asked later comes after them; they are durable, and
    /// can be read, when the future that it returns is ready.
    ///
    /// Errors: those of [`PartitionLog::append`], and from the second future
    /// `Misplaced`. The first few of the entries may then be there.
    pub async fn append_at(
        &self,
        entries: Vec<(Position, EntryKind, Bytes)>,
    ) -> Result<impl Future<Output = Result<(), LogError>> + Send + use<>, LogError> {
        let mut bytes = 0;
        for (_, _, payload) in &entries {
            self.check_size(payload)?;
            bytes += payload.len() + RECORD_HEADER;
        }
        let room = self.room(bytes).await?;
        let (mut requests, answers): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .map(|(at, kind, payload)| Operation::Append { at: Place::At(at), kind, payload })
            .map(|operation| Request::new(&self.state, operation, None))
            .unzip();
        if let Some(last) = requests.last_mut() {
            last.room = Some(room);
        }
        self.enqueue(requests)?;
        let replica = self.clone();
        Ok(async move {
            for answer in answers {
                replica.settle(answer).await?;
            }
            Ok(())
        })
    }

    /// Says in which term this replica leads; 0 = in none. From then on
    /// [`Replica::append_in`] takes no entries of another term, nor those that wait.
    pub fn lead_in(&self, term: u64) {
        self.state.leading.store(term, Ordering::SeqCst);
    }

    /// Appends an entry as the leader of a term. Durable on this disk on `Ok`.
    ///
    /// Errors: those of [`PartitionLog::append`].
    pub async fn append_in(
        &self,
        term: u64,
        kind: EntryKind,
        payload: Bytes,
    ) -> Result<Position, LogError> {
        self.check_size(&payload)?;
        self.request(Operation::Append { at: Place::InTerm(term), kind, payload }).await
    }

    /// Takes back all entries after `index`. Subscriptions of the partition
    /// end with `Truncated`.
    ///
    /// Errors: `Purged`, if entries up to a later one were purged; `Full`,
    /// `Closed`.
    pub async fn truncate(&self, index: u64) -> Result<(), LogError> {
        self.request(Operation::Truncate { after: index }).await.map(|_| ())
    }

    /// Forgets all entries and goes on after `position`, which lies beyond the
    /// last: what it takes to follow others from their snapshot on.
    ///
    /// Errors: `Misplaced`, if it does not; `Full`, `Closed`.
    pub async fn skip_to(&self, position: Position) -> Result<(), LogError> {
        self.request(Operation::Skip { to: position }).await.map(|_| ())
    }

    /// Remembers a vote in place of the one before.
    ///
    /// Errors: `Full`, `Closed`; after `Closed` either vote may be found when
    /// the log is opened again.
    pub async fn save_vote(&self, vote: Vote) -> Result<(), LogError> {
        self.request(Operation::Vote(vote)).await.map(|_| ())
    }

    /// The last vote that was saved.
    pub fn vote(&self) -> Option<Vote> {
        self.state.index.lock().vote
    }

    /// The last entry that was purged; index 0 if none was.
    pub fn purged(&self) -> Position {
        self.state.index.lock().purged
    }

    /// Where the last entry stands, purged or not; index 0 if there was none.
    pub fn end(&self) -> Position {
        self.state.index.lock().last
    }

    /// The position of the entry with this index; `None` when there is none, or it
    /// was purged and is not the last of those.
    pub fn position(&self, index: u64) -> Option<Position> {
        let log = self.state.index.lock();
        (log.purged.index..=log.last.index).contains(&index).then(|| log.position(index))
    }

    /// Index of the last durable entry, as it changes.
    pub fn durable(&self) -> watch::Receiver<u64> {
        self.state.durable.subscribe()
    }

    /// The index up to which entries can be purged so that at least the newest
    /// `bytes` of the log stay.
    pub fn all_but(&self, bytes: u64) -> u64 {
        self.state.index.lock().all_but(bytes)
    }

    /// The entries with an index in `range`, from the first on: as many as have
    /// at most `bytes` of payload together, but at least one if there is any.
    ///
    /// Errors: `Purged`, if the first one is; `Corrupt` and `Io`.
    pub async fn read(&self, range: Range<u64>, bytes: usize) -> Result<Vec<Entry>, LogError> {
        read(&self.shared, &self.state, range, bytes).await
    }

    async fn request(&self, operation: Operation) -> Result<Position, LogError> {
        let room = self.room(operation.bytes()).await?;
        let (request, answer) = Request::new(&self.state, operation, Some(room));
        self.enqueue([request])?;
        self.settle(answer).await
    }

    /// Waits for room in the queue.
    async fn room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, LogError> {
        let permits = u32::try_from(bytes.clamp(1, self.shared.config.queue_bytes));
        Arc::clone(&self.shared.room)
            .acquire_many_owned(permits.unwrap_or(u32::MAX))
            .await
            .map_err(|_| self.closed_error())
    }

    fn enqueue(&self, requests: impl IntoIterator<Item = Request>) -> Result<(), LogError> {
        let mut queue = self.shared.queue.lock();
        if let Some(error) = &queue.closed {
            return Err(error.clone());
        }
        for request in requests {
            let bytes = i64::try_from(request.operation.bytes()).unwrap_or(i64::MAX);
            self.shared.config.metrics.queue_bytes.add(bytes);
            queue.requests.push_back(request);
        }
        drop(queue);
        self.shared.queued.notify_one();
        Ok(())
    }

    async fn settle(&self, answer: Answer) -> Result<Position, LogError> {
        self.thread.step().await;
        answer.await.map_err(|_| self.closed_error())?
    }

    fn closed_error(&self) -> LogError {
        let closed = self.shared.queue.lock().closed.clone();
        closed.unwrap_or_else(|| LogError::Closed { reason: "the writer is gone".into() })
    }

    fn check_size(&self, payload: &Bytes) -> Result<(), LogError> {
        let limit = usize::try_from(self.shared.config.segment_bytes / 2).unwrap_or(usize::MAX);
        if payload.len() > limit {
            return Err(LogError::TooLarge { size: payload.len(), limit });
        }
        Ok(())
    }
}

#[async_trait]
impl PartitionLog for Replica {
    fn id(&self) -> u32 {
        self.state.id
    }

    async fn append(&self, kind: EntryKind, payload: Bytes) -> Result<Position, LogError> {
        self.check_size(&payload)?;
        self.request(Operation::Append { at: Place::Next, kind, payload }).await
    }

    fn subscribe(&self, from: u64) -> mpsc::Receiver<LogEvent> {
        let (sender, receiver) = mpsc::channel(SUBSCRIPTION_EVENTS);
        let (shared, state) = (Arc::clone(&self.shared), Arc::clone(&self.state));
        tokio::spawn(deliver(shared, state, from.max(1), sender));
        receiver
    }

    async fn purge(&self, index: u64) -> Result<(), LogError> {
        self.request(Operation::Purge { index }).await.map(|_| ())
    }

    fn last(&self) -> u64 {
        self.state.index.lock().last.index
    }

    fn held_bytes(&self) -> u64 {
        self.state.index.lock().held()
    }

    async fn read_barrier(&self) -> Result<u64, LogError> {
        match &self.shared.queue.lock().closed {
            Some(error) => Err(error.clone()),
            None => Ok(self.state.index.lock().last.index),
        }
    }
}
