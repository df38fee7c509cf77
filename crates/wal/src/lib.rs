//! The write-ahead log (WAL) of ingest partitions.
//!
//! A partition's log ([`PartitionLog`]) is its source of truth. [`SegmentLog`] stores the logs of
//! all partitions on one disk in shared segment files (docs/formats/wal.md). [`Replica`] exposes
//! the operations that Raft needs on one partition's log. All file access goes through a
//! [`Disk`](varve_disk::Disk), so that tests can simulate the loss of unsynced data.

mod entry;
mod error;
mod metrics;
mod partition;
mod segment;
mod vote;

pub use entry::{Entry, EntryKind, Position};
pub use error::LogError;
pub use metrics::Metrics;
pub use partition::{LogEvent, PartitionLog};
pub use segment::{Replica, SegmentLog, SegmentLogConfig};
pub use vote::Vote;
