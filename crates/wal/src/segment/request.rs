//! Requests sent from a replica to the writer.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::PartitionState;
use super::format::{KIND_PURGE, KIND_TRUNCATE, KIND_VOTE, RECORD_HEADER, VOTE, encode_vote};
use crate::{EntryKind, LogError, Metrics, Position, Vote};

/// An operation and the channel for its result.
pub(super) struct Request {
    pub(super) state: Arc<PartitionState>,
    pub(super) operation: Operation,
    done: oneshot::Sender<Result<Position, LogError>>,
    /// The reserved queue capacity, which is released when the request completes. If one call makes
    /// several requests, the last request holds the permit for all of them.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

/// Receives the position of a request's record once it is durable.
pub(super) type ResponseReceiver = oneshot::Receiver<Result<Position, LogError>>;

/// A change to one partition's log. Each operation is written as one record.
pub(super) enum Operation {
    /// Appends an entry.
    Append { at: Placement, kind: EntryKind, payload: Bytes },
    /// Removes the entries after this index.
    Truncate { after: u64 },
    /// Discards entries up to this index.
    Purge { index: u64 },
    /// Discards all entries and continues after this position.
    Skip { to: Position },
    /// Stores a vote.
    Vote(Vote),
}

/// How an appended entry gets its position.
#[derive(Clone, Copy)]
pub(super) enum Placement {
    /// After the last entry, regardless of which leader wrote it.
    Next,
    /// At exactly this position.
    At(Position),
}

impl Operation {
    /// Returns the bytes that the operation counts toward the queue limit.
    pub(super) fn bytes(&self) -> usize {
        RECORD_HEADER + self.payload_len()
    }

    /// Returns the payload size of the operation's record.
    pub(super) fn payload_len(&self) -> usize {
        match self {
            Self::Append { payload, .. } => payload.len(),
            Self::Vote(_) => VOTE,
            Self::Truncate { .. } | Self::Purge { .. } | Self::Skip { .. } => 0,
        }
    }

    /// Returns the kind byte and payload of the operation's record.
    pub(super) fn record(&self) -> (u8, Bytes) {
        match self {
            Self::Append { kind, payload, .. } => (*kind as u8, payload.clone()),
            Self::Truncate { .. } => (KIND_TRUNCATE, Bytes::new()),
            Self::Purge { .. } | Self::Skip { .. } => (KIND_PURGE, Bytes::new()),
            Self::Vote(vote) => (KIND_VOTE, Bytes::copy_from_slice(&encode_vote(Some(*vote)))),
        }
    }
}

impl Request {
    pub(super) fn new(
        state: &Arc<PartitionState>,
        operation: Operation,
        permit: Option<OwnedSemaphorePermit>,
    ) -> (Self, ResponseReceiver) {
        let (done, response) = oneshot::channel();
        (Self { state: Arc::clone(state), operation, done, permit }, response)
    }

    /// Returns whether the next request in the queue was made by the same call. If so, refusing
    /// this request also refuses the next one.
    pub(super) fn is_continued(&self) -> bool {
        self.permit.is_none()
    }

    /// Sends the result to the caller. The caller may have stopped waiting.
    pub(super) fn respond(self, result: Result<Position, LogError>, metrics: &Metrics) {
        metrics.queue_bytes.sub(i64::try_from(self.operation.bytes()).unwrap_or(i64::MAX));
        if let (Operation::Append { .. }, Err(LogError::Full { .. })) = (&self.operation, &result) {
            metrics.refused_full.inc();
        }
        drop(self.permit);
        let _ = self.done.send(result);
    }
}
