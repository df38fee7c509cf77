//! WAL recovery: reads a directory of segments and verifies that all acknowledged data is present.
//!
//! Files are scanned in parallel, ordered by generation and checked against each other
//! (docs/formats/wal.md, L-4 to L-9). Recovery adds no records; the next append starts a new
//! segment.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use varve_disk::{Disk, DiskFile};

use super::format::{SEGMENT_HEADER, SegmentHeader};
use super::index::{Index, Segment};
use super::marker::Marker;
use super::replay::Replay;
use super::scan::{Content, Item, Scan, scan};
use crate::LogError;

/// File name suffix of segments.
pub(super) const SUFFIX: &str = ".segment";
/// Maximum number of threads that scan segments concurrently.
const MAX_SCAN_THREADS: usize = 4;

/// A segment file that can be reused.
pub(crate) struct FreeSegment {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
}

/// A segment file with a valid header.
struct UsedSegment {
    segment: Arc<Segment>,
    header: SegmentHeader,
    last_batch: u64,
    end: u64,
    items: Vec<Item>,
}

/// The state recovered from a WAL directory.
#[derive(Default)]
pub(crate) struct RecoveredState {
    /// Segments with a valid header, ordered by generation.
    pub(crate) live: Vec<Arc<Segment>>,
    pub(crate) free: Vec<FreeSegment>,
    /// The newest generation and the end offset of its batches, or zeros if there is none.
    pub(crate) newest: (u64, u64),
    pub(crate) marker: Marker,
    pub(crate) partitions: BTreeMap<u32, Index>,
    /// Number for the next new file.
    pub(crate) next_file: u64,
}

/// Returns the file name for segment `number`.
pub(crate) fn file_name(number: u64) -> String {
    format!("{number:08}{SUFFIX}")
}

/// Recovers the WAL in `dir`. Unused files are kept for reuse only if their size is
/// `segment_bytes`.
///
/// # Errors
/// Returns `Corrupt`, with the file and offset, if synced data is missing. Returns `Io` if a
/// file operation fails.
pub(crate) fn recover(
    disk: &dyn Disk,
    dir: &Path,
    segment_bytes: u64,
) -> Result<RecoveredState, LogError> {
    let mut recovered = RecoveredState::default();
    let names = disk.list(dir).map_err(|e| LogError::io("list", dir, e))?;
    let mut paths = Vec::new();
    recovered.marker = Marker::find(&names);
    for name in names {
        if let Some(number) = name.strip_suffix(SUFFIX).and_then(|n| n.parse::<u64>().ok()) {
            recovered.next_file = recovered.next_file.max(number + 1);
            paths.push(dir.join(name));
        }
    }
    let mut used = BTreeMap::new();
    let mut unused: Vec<(FreeSegment, Option<u64>)> = Vec::new();
    for mut scan in scan_all(disk, &paths)? {
        match std::mem::replace(&mut scan.content, Content::Unused { stray: None }) {
            Content::Unused { stray } => {
                unused.push((FreeSegment { path: scan.path, file: scan.file }, stray));
            }
            Content::Used { header, last_batch, end, items } => {
                let generation = header.generation;
                let segment =
                    Arc::new(Segment { generation, path: scan.path.clone(), file: scan.file });
                let file = UsedSegment { segment, header, last_batch, end, items };
                if let Some(other) = used.insert(generation, file) {
                    let other = other.segment.path.display();
                    let detail =
                        format!("duplicate generation {generation}, also found in {other}");
                    return Err(LogError::Corrupt { path: scan.path, offset: 16, detail });
                }
            }
        }
    }
    if let Some((generation, newest)) = used.last_key_value() {
        recovered.newest = (*generation, newest.end);
        newest.make_durable()?;
    }
    // A crashed process may have left directory entries that are not durable. This includes free
    // files, which are about to be reused (L-2).
    disk.sync_dir(dir).map_err(|e| LogError::io("sync", dir, e))?;
    check_headers(&unused, recovered.newest.0)?;
    recovered.marker.check(dir, recovered.newest.0)?;
    let ends = check_ends(&used)?;
    let mut replay = Replay::default();
    for (generation, file) in used {
        let limit = ends.get(&generation).copied().unwrap_or(file.end);
        replay.segment(&file.segment, file.items, limit)?;
        recovered.live.push(file.segment);
    }
    recovered.partitions = replay.finish().map_err(|detail| {
        // A file with an unreadable header may have held the missing entries.
        let path = unused.first().map_or(dir, |(free, _)| &free.path).to_owned();
        LogError::Corrupt { path, offset: 0, detail }
    })?;
    for (free, _) in unused {
        let len = free.file.len().map_err(|e| LogError::io("read", &free.path, e))?;
        if len == segment_bytes {
            recovered.free.push(free);
        } else {
            disk.remove(&free.path).map_err(|e| LogError::io("remove", &free.path, e))?;
        }
    }
    Ok(recovered)
}

fn scan_all(disk: &dyn Disk, paths: &[PathBuf]) -> Result<Vec<Scan>, LogError> {
    let next = AtomicUsize::new(0);
    // Order the results by path, so that they do not depend on thread scheduling.
    let results = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..MAX_SCAN_THREADS.min(paths.len()) {
            scope.spawn(|| {
                while let Some(path) = paths.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = disk
                        .open(path)
                        .map_err(|e| LogError::io("open", path, e))
                        .and_then(|file| scan(path, file));
                    results.lock().insert(path, result);
                }
            });
        }
    });
    results.into_inner().into_values().collect()
}

/// Fails if a file has an unreadable header but contains a batch from a generation newer than
/// `newest`.
///
/// A header is synced before the file's first batch, so this combination means that the header was
/// corrupted afterwards (L-6).
fn check_headers(unused: &[(FreeSegment, Option<u64>)], newest: u64) -> Result<(), LogError> {
    match unused.iter().find(|(_, stray)| stray.is_some_and(|stray| stray > newest)) {
        Some((free, stray)) => Err(LogError::Corrupt {
            path: free.path.clone(),
            offset: 0,
            detail: format!(
                "segment header is unreadable, but the file contains batches of segment generation \
                 {}",
                stray.unwrap_or(0)
            ),
        }),
        None => Ok(()),
    }
}

/// Checks that each segment is valid up to the synced offset that the next segment's header records
/// for it (L-4).
///
/// Returns those offsets by generation. Data beyond such an offset was discarded by an earlier
/// recovery (L-5).
fn check_ends(used: &BTreeMap<u64, UsedSegment>) -> Result<BTreeMap<u64, u64>, LogError> {
    let mut ends = BTreeMap::new();
    for (generation, file) in used {
        let SegmentHeader { previous, previous_end: synced, .. } = file.header;
        let Some(before) = used.get(&previous) else { continue };
        if before.end < synced {
            return Err(LogError::Corrupt {
                path: before.segment.path.clone(),
                offset: before.end,
                detail: format!(
                    "synced batch is unreadable: the next segment (generation {generation}) \
                     records that all data below offset {synced} was synced"
                ),
            });
        }
        ends.insert(previous, synced);
    }
    Ok(ends)
}

impl UsedSegment {
    /// Rewrites and syncs the last batch, which is not known to be durable (L-7).
    ///
    /// After a crash or a failed sync, the batch may exist only in the page cache, where a plain
    /// sync may no longer flush it. Recovery accepts the batch, so it must not be lost later.
    fn make_durable(&self) -> Result<(), LogError> {
        let Segment { path, file, .. } = &*self.segment;
        let end = if self.last_batch == 0 { SEGMENT_HEADER as u64 } else { self.end };
        let len = usize::try_from(end - self.last_batch).unwrap_or(usize::MAX);
        let mut bytes = vec![0; len];
        let read =
            file.read_at(self.last_batch, &mut bytes).map_err(|e| LogError::io("read", path, e))?;
        file.write_at(self.last_batch, &[IoSlice::new(&bytes[..read])])
            .and_then(|()| file.sync_data())
            .map_err(|e| LogError::io("sync", path, e))
    }
}
