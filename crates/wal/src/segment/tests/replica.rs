//! Tests for the [`Replica`] operations that Raft relies on.

use std::sync::Arc;

use bytes::Bytes;
use varve_disk::SimDisk;
use varve_model::ErrorKind;

use super::{append, dir, open, read, segment_count, small};
use crate::{EntryKind, LogError, LogEvent, PartitionLog, Position, Replica, SegmentLog, Vote};

fn at(term: u64, index: u64) -> Position {
    Position { term, index }
}

/// Appends entries whose payloads start with their position.
async fn append_at(log: &Replica, positions: &[(u64, u64)], len: usize) -> Result<(), LogError> {
    let entries = positions.iter().map(|(term, index)| {
        let mut payload = format!("{term}/{index} ").into_bytes();
        payload.resize(payload.len().max(len), 0);
        (at(*term, *index), EntryKind::Batches, Bytes::from(payload))
    });
    log.append_at(entries.collect()).await?.await
}

/// Returns the positions of all unpurged entries, after checking them against the payloads.
async fn positions_of(log: &Replica) -> String {
    let entries = log.read(log.purged().index + 1..u64::MAX, usize::MAX).await.unwrap();
    let mut positions_of = String::new();
    for entry in &entries {
        let text = format!("{}/{} ", entry.term, entry.index);
        assert!(entry.payload.starts_with(text.as_bytes()), "{text} is {:?}", entry.payload);
        positions_of.push_str(&text);
    }
    positions_of
}

#[tokio::test]
async fn new_leader_replaces_entries_of_old_leader() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap().replica(1);
    append_at(&log, &[(1, 1), (1, 2), (1, 3), (2, 4)], 0).await.unwrap();
    log.truncate(2).await.unwrap();
    assert_eq!((log.end(), positions_of(&log).await.as_str()), (at(1, 2), "1/1 1/2 "));
    append_at(&log, &[(4, 3)], 0).await.unwrap();
    assert_eq!(positions_of(&log).await, "1/1 1/2 4/3 ");
    drop(log);
    for _ in 0..2 {
        let log = open(&disk).unwrap().replica(1);
        assert_eq!((log.end(), positions_of(&log).await.as_str()), (at(4, 3), "1/1 1/2 4/3 "));
    }
}

#[tokio::test]
async fn non_consecutive_entries_are_refused() {
    let log = open(&SimDisk::new(1)).unwrap().replica(7);
    append_at(&log, &[(0, 1), (3, 2)], 0).await.unwrap();
    for (wrong, message) in [
        ([(3, 4), (3, 5)], "partition 7: entry 4 of term 3 cannot follow entry 2 of term 3"),
        ([(3, 2), (3, 3)], "partition 7: entry 2 of term 3 cannot follow entry 2 of term 3"),
        ([(2, 3), (3, 4)], "partition 7: entry 3 of term 2 cannot follow entry 2 of term 3"),
    ] {
        let error = append_at(&log, &wrong, 0).await.unwrap_err();
        assert_eq!((error.to_string().as_str(), error.kind()), (message, ErrorKind::Internal));
    }
    log.purge(1).await.unwrap();
    assert!(matches!(log.truncate(0).await, Err(LogError::Purged { first: 2, .. })));
    assert!(matches!(log.skip_to(at(9, 2)).await, Err(LogError::Misplaced { .. })));
    assert_eq!(positions_of(&log).await, "3/2 ");
}

/// Votes, the ends of truncated logs and the terms of purged entries must survive reuse of the
/// segments that recorded them.
#[tokio::test]
async fn partition_state_survives_segment_reuse() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap();
    let (quiet, purged, busy) = (log.replica(1), log.replica(2), log.replica(3));
    let vote = Vote { term: 5, node: 2, committed: true };
    // Fill the first segment with entries that are never purged.
    append_at(&quiet, &[(1, 1), (1, 2), (1, 3), (1, 4)], 7500).await.unwrap();
    append_at(&purged, &[(1, 1), (2, 2), (3, 3)], 1000).await.unwrap();
    quiet.truncate(2).await.unwrap();
    quiet.save_vote(Vote { term: 4, node: 1, committed: false }).await.unwrap();
    quiet.save_vote(vote).await.unwrap();
    purged.purge(2).await.unwrap();
    let mut last = 0;
    for _ in 0..10 {
        for _ in 0..6 {
            last = append(&busy, &[9; 5000]).await.unwrap();
        }
        busy.purge(last).await.unwrap();
    }
    assert!(segment_count(&disk) <= 5);
    drop((log, quiet, purged, busy));
    for _ in 0..2 {
        let log = open(&disk).unwrap();
        let quiet = log.replica(1);
        assert_eq!((quiet.vote(), quiet.end()), (Some(vote), at(1, 2)));
        assert_eq!(positions_of(&quiet).await, "1/1 1/2 ");
        let purged = log.replica(2);
        assert_eq!((purged.purged(), purged.end(), purged.vote()), (at(2, 2), at(3, 3), None));
        assert_eq!(positions_of(&purged).await, "3/3 ");
        assert_eq!(log.replica(3).purged(), at(1, last));
    }
}

#[tokio::test]
async fn truncation_frees_segments() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap().replica(1);
    append_at(&log, &[(1, 1)], 0).await.unwrap();
    for term in 2..40 {
        let entries: Vec<_> = (2..8).map(|index| (term, index)).collect();
        append_at(&log, &entries, 5000).await.unwrap();
        log.truncate(1).await.unwrap();
    }
    assert!(log.held_bytes() < 100, "{}", log.held_bytes());
    assert!(segment_count(&disk) <= 5);
    drop(log);
    assert_eq!(positions_of(&open(&disk).unwrap().replica(1)).await, "1/1 ");
}

#[tokio::test]
async fn truncation_ends_subscriptions_before_new_entries() {
    let log = open(&SimDisk::new(1)).unwrap().replica(1);
    append_at(&log, &[(1, 1), (1, 2), (1, 3)], 0).await.unwrap();
    let mut slow = log.subscribe(1);
    let mut fast = log.subscribe(4);
    assert!(matches!(fast.recv().await, Some(LogEvent::CaughtUp)));
    assert!(matches!(slow.recv().await, Some(LogEvent::Entry(_))));
    log.truncate(1).await.unwrap();
    append_at(&log, &[(2, 2), (2, 3), (2, 4)], 0).await.unwrap();
    for mut events in [slow, fast] {
        let error = loop {
            match events.recv().await.unwrap() {
                LogEvent::Entry(entry) => assert_eq!(entry.term, 1),
                LogEvent::CaughtUp => {}
                LogEvent::Failed(error) => break error,
            }
        };
        assert!(matches!(error, LogError::Truncated { partition: 1 }), "{error}");
        assert_eq!(error.kind(), ErrorKind::Conflict);
        assert!(events.recv().await.is_none());
    }
    assert_eq!(read(&log, 1).await.unwrap().len(), 4);
}

#[tokio::test]
async fn skip_to_continues_the_log_after_a_snapshot() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap().replica(1);
    append_at(&log, &[(1, 1), (1, 2)], 0).await.unwrap();
    log.skip_to(at(3, 100)).await.unwrap();
    drop(log);
    let log = open(&disk).unwrap().replica(1);
    assert_eq!((log.purged(), log.end(), log.held_bytes()), (at(3, 100), at(3, 100), 0));
    append_at(&log, &[(3, 101)], 0).await.unwrap();
    assert!(matches!(log.read(2..5, 9).await, Err(LogError::Purged { first: 101, .. })));
    assert_eq!(positions_of(&log).await, "3/101 ");
}

#[tokio::test]
async fn reads_are_bounded_by_range_and_bytes() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap().replica(1);
    let entries: Vec<_> = (1..=20).map(|index| (1, index)).collect();
    // Append more than one segment's worth in a single call.
    append_at(&log, &entries, 4000).await.unwrap();
    drop(log);
    let log = open(&disk).unwrap().replica(1);
    for (range, bytes, expected) in [
        (1..21, usize::MAX, 1..=20),
        (5..8, usize::MAX, 5..=7),
        (5..21, 13_000, 5..=7),
        (5..21, 1, 5..=5),
    ] {
        let indexes = log.read(range, bytes).await.unwrap().into_iter().map(|e| e.index);
        assert!(indexes.eq(expected.clone()), "{expected:?}");
    }
    assert_eq!(log.read(21..30, 1).await.unwrap(), []);
    assert_eq!(log.read(5..5, 1).await.unwrap(), []);
}

#[tokio::test]
async fn each_entry_that_a_full_disk_refuses_is_counted() {
    let (disk, config) = (SimDisk::new(1), small());
    let refused = config.metrics.refused_full.clone();
    let log = SegmentLog::open(Arc::new(disk.clone()), dir(), config).unwrap().replica(1);
    assert!(matches!(append_at(&log, &[(1, 1)], 32 << 10).await, Err(LogError::TooLarge { .. })));
    assert_eq!(refused.get(), 0);
    disk.set_capacity(2 * (32 << 10) + 100);
    let mut next = 1;
    while append_at(&log, &[(1, next)], 5000).await.is_ok() {
        next += 1;
    }
    assert_eq!(refused.get(), 1);
    let result = append_at(&log, &[(1, next), (1, next + 1), (1, next + 2)], 5000).await;
    assert!(matches!(result, Err(LogError::Full { .. })), "{result:?}");
    // The call returns at its first failure, so wait for a later request.
    log.purge(1).await.unwrap();
    assert_eq!(refused.get(), 4);
}
