//! Limits the size of the directory that holds the local copies of catalogs.
//!
//! A missing copy is only a cache miss, so any file can be evicted at any time. Leaves are evicted
//! first, because queries need a tenant's last known version during every bucket outage.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

/// The unit in which a file is assumed to occupy disk space, in bytes.
const BLOCK_BYTES: u64 = 4096;
/// The directory is scanned whenever this fraction of its limit has been written.
const SCAN_FRACTION: u64 = 8;

/// The size limit of a directory. All methods perform blocking I/O.
pub(crate) struct DiskLimit {
    dir: PathBuf,
    max_bytes: u64,
    /// The space that has been written since the last scan, in bytes.
    written: AtomicU64,
}

/// A file in the directory. Files are evicted in ascending order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CachedFile {
    is_version: bool,
    modified: Option<SystemTime>,
    path: PathBuf,
    bytes: u64,
}

impl DiskLimit {
    pub(crate) fn new(dir: PathBuf, max_bytes: u64) -> Self {
        Self { dir, max_bytes, written: AtomicU64::new(0) }
    }

    /// Records that a file of `bytes` bytes was written, and evicts files if a scan is due.
    pub(crate) fn record_write(&self, bytes: usize) {
        let bytes = disk_space(bytes as u64);
        if self.written.fetch_add(bytes, Ordering::Relaxed) + bytes > self.headroom() {
            self.evict();
        }
    }

    /// Evicts the oldest files until the writes before the next scan fit within the limit.
    pub(crate) fn evict(&self) {
        self.written.store(0, Ordering::Relaxed);
        let mut files = Vec::new();
        self.list(&self.dir, &mut files);
        files.sort_unstable();
        let mut used: u64 = files.iter().map(|file| file.bytes).sum();
        for file in files {
            if used <= self.max_bytes - self.headroom() {
                break;
            }
            used -= file.bytes;
            let _ = fs::remove_file(&file.path);
            if let Some(tenant_dir) = file.path.parent().filter(|_| !file.is_version) {
                // This fails unless the tenant's last leaf is gone.
                let _ = fs::remove_dir(tenant_dir);
            }
        }
    }

    fn headroom(&self) -> u64 {
        self.max_bytes / SCAN_FRACTION
    }

    fn list(&self, dir: &Path, files: &mut Vec<CachedFile>) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                self.list(&entry.path(), files);
            } else {
                files.push(CachedFile {
                    is_version: dir == self.dir,
                    modified: metadata.modified().ok(),
                    path: entry.path(),
                    bytes: disk_space(metadata.len()),
                });
            }
        }
    }
}

fn disk_space(bytes: u64) -> u64 {
    bytes.max(1).next_multiple_of(BLOCK_BYTES)
}
