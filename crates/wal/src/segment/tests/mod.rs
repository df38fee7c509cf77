//! Tests for the WAL through its public interface: the [`PartitionLog`] contract, crashes at any
//! point, corruption and fuzzing.

mod contract;
mod corruption;
mod fuzz;
mod model;
mod replica;
mod simulation;
mod unsupported;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use varve_disk::Disk;

use crate::{Entry, EntryKind, LogError, LogEvent, PartitionLog, SegmentLog, SegmentLogConfig};

/// Returns a configuration with segments small enough for a few entries to fill one.
fn small() -> SegmentLogConfig {
    SegmentLogConfig {
        segment_bytes: 32 << 10,
        spare_segments: 2,
        tail_bytes: 1 << 10,
        ..SegmentLogConfig::default()
    }
}

fn dir() -> &'static Path {
    Path::new("/data/log")
}

fn segment_count(disk: &impl Disk) -> usize {
    disk.list(dir()).unwrap().iter().filter(|name| name.ends_with(".segment")).count()
}

fn open(disk: &(impl Disk + Clone)) -> Result<Arc<SegmentLog>, LogError> {
    SegmentLog::open(Arc::new(disk.clone()), dir(), small())
}

/// Reads all durable entries starting at index `from`.
async fn read(log: &dyn PartitionLog, from: u64) -> Result<Vec<Entry>, LogError> {
    let mut events = log.subscribe(from);
    let mut entries = Vec::new();
    while let Some(event) = events.recv().await {
        match event {
            LogEvent::Entry(entry) => entries.push(entry),
            LogEvent::CaughtUp => return Ok(entries),
            LogEvent::Failed(error) => return Err(error),
        }
    }
    panic!("the subscription ended without an event")
}

async fn append(log: &dyn PartitionLog, bytes: &[u8]) -> Result<u64, LogError> {
    let position = log.append(EntryKind::Batches, Bytes::copy_from_slice(bytes)).await?;
    assert_eq!(position.term, 1);
    Ok(position.index)
}
