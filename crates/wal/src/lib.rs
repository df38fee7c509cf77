//! The segment log of ingest partitions: writer thread, recovery, and the disk it stands on.
//!
//! A partition's truth is its log ([`PartitionLog`]); [`SegmentLog`] keeps the
//! logs of all partitions of one disk in shared segment files
//! (docs/formats/log.md), and [`Replica`] is what a consensus engine asks of
//! one of them. Every file access goes through a [`Disk`](varve_disk::Disk), so
//! that a seeded simulation can lose whatever was not synced.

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
