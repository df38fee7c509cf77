//! Opens a folder of segments: which files hold what, and whether all that
//! was promised is there.
//!
//! Files are scanned in parallel, put in the order of their generations and
//! checked against each other (docs/formats/log.md, L-4 to L-9). Nothing is
//! written: the next append starts a new segment.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use varve_disk::{Disk, DiskFile};

use super::format::{SEGMENT_HEADER, SegmentHeader};
use super::index::{Index, Segment};
use super::replay::Replay;
use super::scan::{Content, Item, Scan, scan};
use crate::LogError;

/// Ending of segment file names.
const SUFFIX: &str = ".segment";
/// Most threads that scan at once.
const SCANNERS: usize = 4;

/// A segment file that holds nothing needed.
pub(crate) struct Free {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
}

/// A segment file with a good header.
struct Used {
    segment: Arc<Segment>,
    header: SegmentHeader,
    last_batch: u64,
    end: u64,
    items: Vec<Item>,
}

/// What a folder holds.
#[derive(Default)]
pub(crate) struct Recovered {
    /// Those that were written, in the order of their generations.
    pub(crate) live: Vec<Arc<Segment>>,
    pub(crate) free: Vec<Free>,
    /// The newest generation and where its batches end; 0 if there is none.
    pub(crate) newest: (u64, u64),
    pub(crate) partitions: BTreeMap<u32, Index>,
    /// Number for the next new file.
    pub(crate) next_file: u64,
}

/// The name of segment file `number`.
pub(crate) fn file_name(number: u64) -> String {
    format!("{number:08}{SUFFIX}")
}

/// Reads the folder. `segment_bytes` is the length of a reusable file.
///
/// Errors: `Io`, and `Corrupt` naming file and offset where something that
/// was synced is not there.
pub(crate) fn recover(
    disk: &dyn Disk,
    dir: &Path,
    segment_bytes: u64,
) -> Result<Recovered, LogError> {
    let mut recovered = Recovered::default();
    let names = disk.list(dir).map_err(|e| LogError::io("list", dir, e))?;
    let mut paths = Vec::new();
    for name in names {
        if let Some(number) = name.strip_suffix(SUFFIX).and_then(|n| n.parse::<u64>().ok()) {
            recovered.next_file = recovered.next_file.max(number + 1);
            paths.push(dir.join(name));
        }
    }
    let mut used = BTreeMap::new();
    let mut unused: Vec<(Free, Option<u64>)> = Vec::new();
    for mut scan in scan_all(disk, &paths)? {
        match std::mem::replace(&mut scan.content, Content::Unused { stray: None }) {
            Content::Unused { stray } => {
                unused.push((Free { path: scan.path, file: scan.file }, stray));
            }
            Content::Used { header, last_batch, end, items } => {
                let generation = header.generation;
                let segment =
                    Arc::new(Segment { generation, path: scan.path.clone(), file: scan.file });
                let file = Used { segment, header, last_batch, end, items };
                if let Some(other) = used.insert(generation, file) {
                    let other = other.segment.path.display();
                    let detail = format!("generation {generation} is also that of {other}");
                    return Err(LogError::Corrupt { path: scan.path, offset: 16, detail });
                }
            }
        }
    }
    if let Some((generation, newest)) = used.last_key_value() {
        recovered.newest = (*generation, newest.end);
        newest.make_durable()?;
    }
    // A crashed process may have left names that are not durable yet, of free
    // files too, which are about to be used (L-2).
    disk.sync_dir(dir).map_err(|e| LogError::io("sync", dir, e))?;
    check_headers(&unused, recovered.newest.0)?;
    let ends = check_ends(&used)?;
    let mut replay = Replay::default();
    for (generation, file) in used {
        let limit = ends.get(&generation).copied().unwrap_or(file.end);
        replay.segment(&file.segment, file.items, limit)?;
        recovered.live.push(file.segment);
    }
    recovered.partitions = replay.finish().map_err(|detail| {
        // A file without a readable header may be the one that held them.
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
    let results = Mutex::new(Vec::with_capacity(paths.len()));
    std::thread::scope(|scope| {
        for _ in 0..SCANNERS.min(paths.len()) {
            scope.spawn(|| {
                while let Some(path) = paths.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = disk
                        .open(path)
                        .map_err(|e| LogError::io("open", path, e))
                        .and_then(|file| scan(path, file));
                    results.lock().push(result);
                }
            });
        }
    });
    let mut scans: Vec<Scan> = results.into_inner().into_iter().collect::<Result<_, _>>()?;
    // Whichever thread was faster: the same folder is always seen alike.
    scans.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok(scans)
}

/// A header is synced before the first batch: one that is unreadable in front
/// of a batch newer than all others was damaged later (L-6).
fn check_headers(unused: &[(Free, Option<u64>)], newest: u64) -> Result<(), LogError> {
    match unused.iter().find(|(_, stray)| stray.is_some_and(|stray| stray > newest)) {
        Some((free, stray)) => Err(LogError::Corrupt {
            path: free.path.clone(),
            offset: 0,
            detail: format!(
                "segment header is unreadable, but batches of generation {} follow",
                stray.unwrap_or(0)
            ),
        }),
        None => Ok(()),
    }
}

/// Every generation must be good up to where its successor says that it was
/// synced (L-4); what lies above was given up by an earlier recovery (L-5).
fn check_ends(used: &BTreeMap<u64, Used>) -> Result<BTreeMap<u64, u64>, LogError> {
    let mut ends = BTreeMap::new();
    for (generation, file) in used {
        let SegmentHeader { previous, previous_end: synced, .. } = file.header;
        let Some(before) = used.get(&previous) else { continue };
        if before.end < synced {
            return Err(LogError::Corrupt {
                path: before.segment.path.clone(),
                offset: before.end,
                detail: format!(
                    "batch is unreadable, but was synced: generation {generation} says that all below {synced} was"
                ),
            });
        }
        ends.insert(previous, synced);
    }
    Ok(ends)
}

impl Used {
    /// Writes again, and syncs, what nothing says was synced: a process that
    /// crashed, or whose sync failed, may have left it in the system's cache
    /// only, where a sync no longer finds it. It is accepted from here on, so
    /// it must not vanish later (L-7).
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
