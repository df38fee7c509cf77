//! Requests of a replica to the writer.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::PartitionState;
use super::format::{KIND_PURGE, KIND_TRUNCATE, KIND_VOTE, RECORD_HEADER, VOTE, encode_vote};
use crate::{EntryKind, LogError, Metrics, Position, Vote};

/// One operation, and who waits for it.
pub(super) struct Request {
    pub(super) state: Arc<PartitionState>,
    pub(super) operation: Operation,
    done: oneshot::Sender<Result<Position, LogError>>,
    /// In the queue, given back with the answer. Of the requests of one call,
    /// the last has it for all.
    pub(super) room: Option<OwnedSemaphorePermit>,
}

/// The position that the record of a request got, when it is durable.
pub(super) type Answer = oneshot::Receiver<Result<Position, LogError>>;

/// A change of one partition's log; each becomes one record.
pub(super) enum Operation {
    /// An entry.
    Append { at: Place, kind: EntryKind, payload: Bytes },
    /// Takes back the entries after this one.
    Truncate { after: u64 },
    /// Forgets entries up to this one.
    Purge { index: u64 },
    /// Forgets all entries and goes on after this position.
    Skip { to: Position },
    /// Remembers a vote.
    Vote(Vote),
}

/// Where an entry is to stand.
#[derive(Clone, Copy)]
pub(super) enum Place {
    /// After the last one, whoever wrote that.
    Next,
    /// There.
    At(Position),
    /// After the last one, while this replica leads in this term.
    InTerm(u64),
}

impl Operation {
    /// Bytes that it takes in the queue.
    pub(super) fn bytes(&self) -> usize {
        RECORD_HEADER + self.payload_len()
    }

    /// Payload bytes of its record.
    pub(super) fn payload_len(&self) -> usize {
        match self {
            Self::Append { payload, .. } => payload.len(),
            Self::Vote(_) => VOTE,
            Self::Truncate { .. } | Self::Purge { .. } | Self::Skip { .. } => 0,
        }
    }

    /// Kind byte and payload of its record.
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
        room: Option<OwnedSemaphorePermit>,
    ) -> (Self, Answer) {
        let (done, answer) = oneshot::channel();
        (Self { state: Arc::clone(state), operation, done, room }, answer)
    }

    /// Whether the next request belongs to the same call, and is refused with
    /// this one.
    pub(super) fn is_continued(&self) -> bool {
        self.room.is_none()
    }

    /// Tells the replica; one that no longer waits is no error.
    pub(super) fn answer(self, result: Result<Position, LogError>, metrics: &Metrics) {
        metrics.queue_bytes.sub(i64::try_from(self.operation.bytes()).unwrap_or(i64::MAX));
        drop(self.room);
        let _ = self.done.send(result);
    }
}
