//! Corruption tests. Corruption below a synced offset fails recovery and reports its location. A
//! torn tail is dropped. Old contents of a recycled segment never reappear.

use std::path::PathBuf;

use varve_disk::{Disk, SimDisk};

use super::{append, dir, open, read, segment_count};
use crate::segment::format::{BATCH_HEADER, FIRST_BATCH};
use crate::{LogError, Vote};

fn first_file() -> PathBuf {
    dir().join("00000000.segment")
}

const VOTE: Vote = Vote { term: 300, node: 3, committed: true };

/// Writes a WAL with a vote and ten 100-byte entries in one segment. The fourth entry is truncated
/// and rewritten.
async fn ten_entries() -> SimDisk {
    let disk = SimDisk::new(7);
    let log = open(&disk).unwrap().replica(1);
    for i in 0..4 {
        append(&log, &[i + 100; 100]).await.unwrap();
    }
    log.save_vote(VOTE).await.unwrap();
    log.truncate(3).await.unwrap();
    for i in 3..10 {
        append(&log, &[i; 100]).await.unwrap();
    }
    drop(log);
    disk
}

/// Returns the offset of the last non-zero byte in the first segment.
fn used_bytes(disk: &SimDisk) -> usize {
    let bytes = varve_disk::read_file(disk, &first_file(), 1 << 20).unwrap();
    bytes.iter().rposition(|b| *b != 0).unwrap()
}

#[tokio::test]
async fn any_flipped_byte_below_the_synced_offset_fails_recovery() {
    let disk = ten_entries().await;
    let bytes = varve_disk::read_file(&disk, &first_file(), 1 << 20).unwrap();
    let mark = used_bytes(&disk) - 40;
    let (mut refused, mut padding) = (0, 0);
    for offset in (0..56).chain(FIRST_BATCH as usize..mark) {
        let before = bytes[offset];
        assert!(disk.flip(&first_file(), offset));
        match open(&disk) {
            Err(LogError::Corrupt { path, offset: at, .. }) => {
                assert_eq!(path, first_file());
                assert!(at as usize <= offset, "damage at {offset} was reported at {at}");
                refused += 1;
            }
            Err(other) => panic!("offset {offset}: {other}"),
            Ok(log) => {
                // Only padding bytes may change undetected.
                assert_eq!(before, 0, "flip of {before} at {offset} went unnoticed");
                let entries = read(&*log.partition(1), 1).await.unwrap();
                assert_eq!(entries.len(), 10, "flip at {offset} lost entries");
                assert_eq!(entries[3].payload[..], [3; 100], "flip at {offset}");
                assert_eq!(log.replica(1).vote(), Some(VOTE), "flip at {offset}");
                padding += 1;
            }
        }
        assert!(disk.flip(&first_file(), offset));
    }
    assert!(refused > 1500, "{refused}");
    assert!(padding < 800, "{padding}");
}

#[tokio::test]
async fn torn_tail_is_dropped_permanently() {
    let disk = ten_entries().await;
    // Without the end mark, corruption of the last batch looks like a torn tail.
    let mark = used_bytes(&disk) - used_bytes(&disk) % 64;
    for offset in mark..mark + BATCH_HEADER {
        disk.flip(&first_file(), offset);
    }
    disk.flip(&first_file(), mark - 100);
    let log = open(&disk).unwrap();
    assert_eq!(read(&*log.partition(1), 1).await.unwrap().len(), 9);
    assert_eq!(append(&*log.partition(1), b"new").await.unwrap(), 10);
    assert_eq!(segment_count(&disk), 2);
    drop(log);
    let log = open(&disk).unwrap();
    let entries = read(&*log.partition(1), 1).await.unwrap();
    assert_eq!(entries.len(), 10);
    assert_eq!(entries[9].payload, &b"new"[..]);
    drop(log);
    // The tail stays discarded even if the corruption is reverted.
    disk.flip(&first_file(), mark - 100);
    let log = open(&disk).unwrap();
    assert_eq!(read(&*log.partition(1), 10).await.unwrap()[0].payload, &b"new"[..]);
}

#[tokio::test]
async fn torn_truncation_is_discarded() {
    let disk = ten_entries().await;
    let log = open(&disk).unwrap().replica(1);
    log.truncate(2).await.unwrap();
    drop(log);
    let second = dir().join("00000001.segment");
    let bytes = varve_disk::read_file(&disk, &second, 1 << 20).unwrap();
    let mark = bytes.windows(4).rposition(|magic| magic == b"VBAT").unwrap();
    let torn = [mark, FIRST_BATCH as usize + BATCH_HEADER];
    for offset in torn {
        disk.flip(&second, offset);
    }
    assert_eq!(append(&open(&disk).unwrap().replica(1), b"new").await.unwrap(), 11);
    // The truncation stays discarded even if the corruption is reverted.
    for offset in torn {
        disk.flip(&second, offset);
    }
    let log = open(&disk).unwrap().replica(1);
    let entries = read(&log, 3).await.unwrap();
    assert_eq!((entries.len(), &entries[8].payload[..]), (9, &b"new"[..]));
    assert_eq!(log.vote(), Some(VOTE));
}

#[tokio::test]
async fn corruption_in_an_earlier_segment_fails_recovery() {
    let disk = ten_entries().await;
    let mark = used_bytes(&disk) - used_bytes(&disk) % 64;
    append(&*open(&disk).unwrap().partition(1), b"in the next segment").await.unwrap();
    for offset in mark..mark + BATCH_HEADER {
        disk.flip(&first_file(), offset);
    }
    open(&disk).unwrap();
    disk.flip(&first_file(), mark - 100);
    assert!(matches!(open(&disk), Err(LogError::Corrupt { path, .. }) if path == first_file()));
}

#[tokio::test]
async fn missing_segment_fails_recovery() {
    let disk = ten_entries().await;
    append(&*open(&disk).unwrap().partition(1), b"in the next segment").await.unwrap();
    disk.remove(&first_file()).unwrap();
    let Err(error) = open(&disk) else { panic!("recovery succeeded despite a missing segment") };
    assert!(error.to_string().contains("entries 1 to 10 of partition 1"), "{error}");
}

#[tokio::test]
async fn missing_newest_segment_fails_recovery() {
    let disk = ten_entries().await;
    append(&*open(&disk).unwrap().partition(1), b"in the next segment").await.unwrap();
    disk.remove(&dir().join("00000001.segment")).unwrap();
    let Err(error) = open(&disk) else { panic!("recovery succeeded despite a missing segment") };
    assert!(error.to_string().contains("newest segment (generation 2) is missing"), "{error}");
}

#[tokio::test]
async fn recycled_segment_never_returns_old_entries() {
    let disk = SimDisk::new(3);
    let log = open(&disk).unwrap();
    let part = log.partition(1);
    let mut last = 0;
    for round in 0..30_u8 {
        // Use equal batch sizes, so that old batches are at the offsets where new ones would be.
        for _ in 0..6 {
            last = append(&*part, &[round; 4000]).await.unwrap();
        }
        part.purge(last).await.unwrap();
    }
    last = append(&*part, &[99; 4000]).await.unwrap();
    drop((log, part));
    let log = open(&disk).unwrap();
    let entries = read(&*log.partition(1), last).await.unwrap();
    assert_eq!(entries.len(), 1);
    assert_eq!(entries[0].payload[..], [99; 4000]);
    assert!(segment_count(&disk) <= 3);
}
