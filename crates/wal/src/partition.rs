//! The log interface of one ingest partition, independent of replication.
//!
//! An unreplicated partition uses its part of a `SegmentLog` directly. A replicated partition goes
//! through Raft. Code that applies entries depends only on this trait.

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::{Entry, EntryKind, LogError, Position};

/// An event delivered to a log subscriber.
#[derive(Clone, Debug)]
pub enum LogEvent {
    /// The next entry.
    Entry(Entry),
    /// All entries that were durable when the subscription started have been delivered. Later
    /// entries are live. Sent once.
    CaughtUp,
    /// The subscription failed: the log is corrupt, closed or truncated, or the requested entries
    /// were purged. This is the last event.
    Failed(LogError),
}

/// The ordered, durable entries of one partition.
#[async_trait]
pub trait PartitionLog: Send + Sync {
    /// Returns the partition number.
    fn id(&self) -> u32;

    /// Appends one entry. On `Ok` the entry is durable: `fdatasync` has returned, on a majority of
    /// disks if the partition is replicated.
    ///
    /// Entries of a partition get consecutive indexes from 1, in the order in which the `append`
    /// futures were first polled. Dropping the future does not cancel the append. Waits while the
    /// write queue is at its byte limit.
    ///
    /// # Errors
    /// `Full`, `Closed` and `NotLeader` ([`ErrorKind::Unavailable`]) mean that the entry was
    /// not acknowledged. After `Closed` or `NotLeader` it may still appear later. `TooLarge` is
    /// permanent.
    ///
    /// [`ErrorKind::Unavailable`]: varve_model::ErrorKind::Unavailable
    async fn append(&self, kind: EntryKind, payload: Bytes) -> Result<Position, LogError>;

    /// Returns the size of the largest payload that [`PartitionLog::append`] accepts, in bytes.
    fn max_payload(&self) -> usize;

    /// Subscribes to all durable entries with index ≥ `from`, in order. A `from` of 0 or 1 starts
    /// at the first entry.
    ///
    /// Delivers the existing entries, then [`LogEvent::CaughtUp`], then new entries as they become
    /// durable. The channel is bounded. A slow subscriber does not block writers or other
    /// subscribers, because its entries are read back from disk. Must be called inside a Tokio
    /// runtime.
    fn subscribe(&self, from: u64) -> mpsc::Receiver<LogEvent>;

    /// Purges entries with index ≤ `index`. An index beyond the last entry purges all entries. The
    /// purge is durable on return, and segments that no partition needs are reused.
    async fn purge(&self, index: u64) -> Result<(), LogError>;

    /// Returns the index of the last entry on this disk, or 0 if there has never been one. In a
    /// replicated log that entry may still be truncated.
    fn last(&self) -> u64;

    /// Returns the total size of the unpurged entries on this disk, in bytes.
    fn held_bytes(&self) -> u64;

    /// Returns a log index that is at least as high as the index of every append acknowledged
    /// before this call. A reader that has applied entries up to this index sees all of those
    /// appends.
    async fn read_barrier(&self) -> Result<u64, LogError>;
}
