//! A handle to one partition's entries in the WAL.
//!
//! Each operation acquires queue capacity (in FIFO order, which preserves ordering), is passed to
//! the writer thread, and waits for the sync.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};

use super::format::RECORD_HEADER;
use super::read::read;
use super::request::{Operation, Placement, Request, ResponseReceiver};
use super::subscribe::deliver;
use super::{PartitionState, Shared, WriterThread};
use crate::{Entry, EntryKind, LogError, LogEvent, PartitionLog, Position, Vote};

/// Capacity of a subscription's channel, in events.
const SUBSCRIPTION_EVENTS: usize = 16;

/// The local log of one partition.
///
/// An unreplicated partition uses it directly as a [`PartitionLog`]. For a replicated partition,
/// Raft places entries with the methods below and does not call [`PartitionLog::append`].
/// Operations on one replica run in the order they were requested and are durable on return.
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

    /// Queues entries at the positions assigned by a leader. The positions must continue the log
    /// without gaps, and their terms must not decrease.
    ///
    /// On return, the entries are ordered before any later request. They are durable and readable
    /// once the returned future completes.
    ///
    /// # Errors
    /// Returns the same errors as [`PartitionLog::append`]. The returned future can also fail
    /// with `Misplaced`. After an error, a prefix of the entries may have been written.
    pub async fn append_at(
        &self,
        entries: Vec<(Position, EntryKind, Bytes)>,
    ) -> Result<impl Future<Output = Result<(), LogError>> + Send + use<>, LogError> {
        let mut bytes = 0;
        for (_, _, payload) in &entries {
            self.check_size(payload)?;
            bytes += payload.len() + RECORD_HEADER;
        }
        let permit = self.reserve_queue(bytes).await?;
        let (mut requests, responses): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .map(|(at, kind, payload)| Operation::Append { at: Placement::At(at), kind, payload })
            .map(|operation| Request::new(&self.state, operation, None))
            .unzip();
        if let Some(last) = requests.last_mut() {
            last.permit = Some(permit);
        }
        self.enqueue(requests)?;
        let replica = self.clone();
        Ok(async move {
            for response in responses {
                replica.await_response(response).await?;
            }
            Ok(())
        })
    }

    /// Removes all entries after `index`. The partition's subscriptions end with `Truncated`.
    ///
    /// # Errors
    /// Returns `Purged` if `index` is below the last purged entry. Can also fail with `Full`
    /// or `Closed`.
    pub async fn truncate(&self, index: u64) -> Result<(), LogError> {
        self.request(Operation::Truncate { after: index }).await.map(|_| ())
    }

    /// Discards all entries and continues the log after `position`. A follower uses this to resume
    /// from the position of its leader's snapshot.
    ///
    /// # Errors
    /// Returns `Misplaced` if `position` is not beyond the last entry. Can also fail with `Full` or
    /// `Closed`.
    pub async fn skip_to(&self, position: Position) -> Result<(), LogError> {
        self.request(Operation::Skip { to: position }).await.map(|_| ())
    }

    /// Durably stores a vote, replacing the previous one.
    ///
    /// # Errors
    /// Can fail with `Full` or `Closed`. After `Closed`, reopening the WAL may recover either
    /// vote.
    pub async fn save_vote(&self, vote: Vote) -> Result<(), LogError> {
        self.request(Operation::Vote(vote)).await.map(|_| ())
    }

    /// Returns the last saved vote.
    pub fn vote(&self) -> Option<Vote> {
        self.state.index.lock().vote
    }

    /// Returns the position of the last purged entry. Its index is 0 if nothing was purged.
    pub fn purged(&self) -> Position {
        self.state.index.lock().purged
    }

    /// Returns the position of the last entry, even if purged. Its index is 0 if there has never
    /// been an entry.
    pub fn end(&self) -> Position {
        self.state.index.lock().last
    }

    /// Returns the position of the entry at `index`. Returns `None` if `index` is beyond the end of
    /// the log or before the last purged entry.
    pub fn position(&self, index: u64) -> Option<Position> {
        let log = self.state.index.lock();
        (log.purged.index..=log.last.index).contains(&index).then(|| log.position(index))
    }

    /// Returns a receiver that tracks the index of the last durable entry.
    pub fn durable(&self) -> watch::Receiver<u64> {
        self.state.durable.subscribe()
    }

    /// Returns the highest index that can be purged while keeping at least the newest `bytes` of
    /// the log.
    pub fn purge_index_keeping(&self, bytes: u64) -> u64 {
        self.state.index.lock().purge_index_keeping(bytes)
    }

    /// Reads a prefix of `range` with at most `bytes` of payload. The first entry is always
    /// included if it exists.
    ///
    /// # Errors
    /// Returns `Purged` if the first entry is purged. Can also fail with `Corrupt` or `Io`.
    pub async fn read(&self, range: Range<u64>, bytes: usize) -> Result<Vec<Entry>, LogError> {
        read(&self.shared, &self.state, range, bytes).await
    }

    async fn request(&self, operation: Operation) -> Result<Position, LogError> {
        let permit = self.reserve_queue(operation.bytes()).await?;
        let (request, response) = Request::new(&self.state, operation, Some(permit));
        self.enqueue([request])?;
        self.await_response(response).await
    }

    /// Waits for `bytes` of queue capacity.
    async fn reserve_queue(&self, bytes: usize) -> Result<OwnedSemaphorePermit, LogError> {
        let permits = u32::try_from(bytes.clamp(1, self.shared.config.queue_bytes));
        Arc::clone(&self.shared.queue_permits)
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

    async fn await_response(&self, response: ResponseReceiver) -> Result<Position, LogError> {
        if self.shared.config.stepped && response.is_empty() {
            self.shared.wait_for_simulated_sync().await;
        }
        self.thread.step().await;
        response.await.map_err(|_| self.closed_error())?
    }

    fn closed_error(&self) -> LogError {
        let closed = self.shared.queue.lock().closed.clone();
        closed
            .unwrap_or_else(|| LogError::Closed { reason: "the writer thread has stopped".into() })
    }

    /// Checks that `payload` fits in a segment.
    ///
    /// # Errors
    /// Returns `TooLarge` if it does not.
    pub fn check_size(&self, payload: &Bytes) -> Result<(), LogError> {
        let limit = self.max_payload();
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
        self.request(Operation::Append { at: Placement::Next, kind, payload }).await
    }

    fn max_payload(&self) -> usize {
        usize::try_from(self.shared.config.segment_bytes / 2).unwrap_or(usize::MAX)
    }

    fn subscribe(&self, from: u64) -> mpsc::Receiver<LogEvent> {
        let (sender, receiver) = mpsc::channel(SUBSCRIPTION_EVENTS);
        let (shared, state) = (Arc::clone(&self.shared), Arc::clone(&self.state));
        varve_runtime::spawn(deliver(shared, state, from.max(1), sender));
        receiver
    }

    async fn purge(&self, index: u64) -> Result<(), LogError> {
        self.request(Operation::Purge { index }).await.map(|_| ())
    }

    fn last(&self) -> u64 {
        self.state.index.lock().last.index
    }

    fn held_bytes(&self) -> u64 {
        self.state.index.lock().held_bytes()
    }

    async fn read_barrier(&self) -> Result<u64, LogError> {
        match &self.shared.queue.lock().closed {
            Some(error) => Err(error.clone()),
            None => Ok(self.state.index.lock().last.index),
        }
    }
}
