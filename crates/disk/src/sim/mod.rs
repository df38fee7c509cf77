//! A seeded disk simulation for crash tests.
//!
//! The simulation models these faults:
//!
//! - Unsynced writes may be lost, torn at any byte, or persisted out of order.
//! - Changes to directory entries (including subdirectories) may be lost until `sync_dir`.
//! - A failed file sync permanently drops data that it should have written, as on Linux.
//! - The disk can fill up.
//!
//! The same seed and the same calls always produce the same results.

mod history;
mod state;
mod tree;

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::{Disk, DiskFile, Space, Stat};
use state::{Change, State};

/// The kind of a simulated crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process crashes. The disk keeps all writes, synced or not.
    Process,
    /// The machine loses power. Unsynced data and directory entries may be dropped, torn or
    /// reordered.
    Power,
}

/// A sync call, as passed to the predicate of [`SimDisk::ignore_syncs`].
#[derive(Clone, Copy, Debug)]
pub struct SyncCall<'a> {
    /// The directory, or the path under which the file was opened.
    pub path: &'a Path,
    /// Whether the path is a directory.
    pub is_dir: bool,
    /// For a file, the start offset of the last unsynced write.
    pub last_offset: Option<u64>,
    /// For a directory, the name of the entry with the last unsynced change.
    pub last_name: Option<&'a OsStr>,
}

type SyncFilter = dyn Fn(&SyncCall<'_>) -> bool + Send + Sync;
type Hook = dyn Fn() + Send + Sync;

/// An in-memory disk that loses unsynced data like a real one.
///
/// Clones share their state and crash together. [`SimDisk::reboot`] returns the disk as the next
/// process sees it.
#[derive(Clone)]
pub struct SimDisk {
    shared: Arc<Shared>,
    epoch: u64,
}

struct Shared {
    state: Mutex<State>,
    ignored: Mutex<Option<Arc<SyncFilter>>>,
    hook: Mutex<Option<Arc<Hook>>>,
    sync_latency: Mutex<Duration>,
}

impl Shared {
    fn before_change(&self) {
        let hook = self.hook.lock().clone();
        if let Some(hook) = hook {
            hook();
        }
    }

    fn ignores(&self, sync: &SyncCall<'_>) -> bool {
        let ignored = self.ignored.lock().clone();
        ignored.is_some_and(|ignored| ignored(sync))
    }
}

impl SimDisk {
    /// Creates an empty disk with unlimited capacity.
    pub fn new(seed: u64) -> Self {
        let state = Mutex::new(State::new(seed));
        let shared = Shared {
            state,
            ignored: Mutex::default(),
            hook: Mutex::default(),
            sync_latency: Mutex::default(),
        };
        Self { shared: Arc::new(shared), epoch: 0 }
    }

    /// Simulates a crash. All later calls through existing handles fail, and a power failure may
    /// lose unsynced data.
    pub fn crash(&self, crash: Crash) {
        self.shared.state.lock().crash(crash);
    }

    /// Schedules a crash during the `n`th disk change from now, where 1 is the next change. An
    /// interrupted write or directory change is applied but not synced. An interrupted sync has no
    /// effect.
    pub fn crash_at(&self, n: u64, crash: Crash) {
        self.shared.state.lock().crash_after(n, crash);
    }

    /// Returns whether a crash has invalidated this handle.
    pub fn has_crashed(&self) -> bool {
        self.shared.state.lock().epoch != self.epoch
    }

    /// Returns a new handle to the disk in its state after the last crash.
    pub fn reboot(&self) -> Self {
        let mut state = self.shared.state.lock();
        state.crash_at = None;
        Self { shared: Arc::clone(&self.shared), epoch: state.epoch }
    }

    /// Sets the size of the disk in bytes.
    pub fn set_capacity(&self, bytes: u64) {
        self.shared.state.lock().capacity = bytes;
    }

    /// Sets the value of [`Disk::simulated_sync_latency`], to simulate a slow or stalled disk.
    pub fn set_sync_latency(&self, latency: Duration) {
        *self.shared.sync_latency.lock() = latency;
    }

    /// Returns the number of bytes in use.
    pub fn used(&self) -> u64 {
        self.shared.state.lock().used()
    }

    /// Makes the `n`th sync from now fail (1 is the next). A failed file sync may permanently drop
    /// the pending writes. A failed directory sync can be retried.
    pub fn fail_sync(&self, n: u64) {
        let mut state = self.shared.state.lock();
        state.fail_sync_at = Some(state.syncs + n);
    }

    /// Returns the number of file and directory syncs so far.
    pub fn syncs(&self) -> u64 {
        self.shared.state.lock().syncs
    }

    /// Returns the number of read calls so far.
    pub fn reads(&self) -> u64 {
        self.shared.state.lock().reads
    }

    /// Returns the number of changes so far: writes, directory changes and syncs.
    pub fn changes(&self) -> u64 {
        self.shared.state.lock().changes
    }

    /// Returns a digest of all changes and crashes so far and of the resulting file contents.
    /// Identical runs have equal digests. Directory names are not included.
    pub fn history(&self) -> u64 {
        self.shared.state.lock().history()
    }

    /// Makes syncs that match `ignored` report success without doing anything. Tests use this to
    /// verify that they detect a missing sync.
    pub fn ignore_syncs(&self, ignored: impl Fn(&SyncCall<'_>) -> bool + Send + Sync + 'static) {
        *self.shared.ignored.lock() = Some(Arc::new(ignored));
    }

    /// Calls `hook` before every change, on the thread that makes it.
    pub fn before_change(&self, hook: Option<Arc<dyn Fn() + Send + Sync>>) {
        *self.shared.hook.lock() = hook;
    }

    /// Corrupts one byte of a file to simulate bad media. Returns `false` if the byte does not
    /// exist.
    pub fn flip(&self, path: &Path, offset: usize) -> bool {
        self.shared.state.lock().flip(path, offset)
    }

    fn handle(&self, state: &mut State, inode: u64, path: &Path) -> Arc<dyn DiskFile> {
        let handle_id = state.opened(inode);
        let (shared, path) = (Arc::clone(&self.shared), path.into());
        Arc::new(SimFile { shared, inode, handle_id, path, epoch: self.epoch })
    }

    fn lock(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.shared.state.lock();
        state.check(self.epoch)?;
        Ok(state)
    }

    fn change(&self) -> io::Result<MutexGuard<'_, State>> {
        self.shared.before_change();
        self.lock()
    }
}

impl Disk for SimDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        state.create_dir(dir)?;
        state.count_change()
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.change()?;
        let inode = state.create(path)?;
        state.count_change()?;
        Ok(self.handle(&mut state, inode, path))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.lock()?;
        let inode = state.file_at(path)?;
        Ok(self.handle(&mut state, inode, path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        state.rename(from, to)?;
        state.count_change()
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        state.link(from, to)?;
        state.count_change()
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        state.remove(path)?;
        state.count_change()
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        state.remove_dir(dir)?;
        state.count_change()
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        let names = match self.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        for name in names {
            let path = dir.join(name);
            if self.stat(&path)?.is_dir {
                self.remove_dir_all(&path)?;
            } else {
                self.remove(&path)?;
            }
        }
        self.remove_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.lock()?.list(dir)
    }

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        self.lock()?.stat(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        let inode = state.dir_at(dir)?;
        state.count_change()?;
        if state.sync_fails(inode) {
            return Err(io::Error::other("simulated sync failure"));
        }
        let last_name = state.last_name(inode);
        let last_name = last_name.as_deref();
        if !self.shared.ignores(&SyncCall { path: dir, is_dir: true, last_offset: None, last_name })
        {
            state.sync_dir(inode);
        }
        Ok(())
    }

    fn space(&self, _dir: &Path) -> io::Result<Space> {
        let state = self.lock()?;
        let total = state.capacity;
        // Skip counting usage if the capacity is unlimited.
        let used = if total == u64::MAX { 0 } else { state.used() };
        Ok(Space { total, free: total.saturating_sub(used) })
    }

    fn simulated_sync_latency(&self) -> Duration {
        *self.shared.sync_latency.lock()
    }
}

struct SimFile {
    shared: Arc<Shared>,
    inode: u64,
    handle_id: u64,
    path: Box<Path>,
    epoch: u64,
}

impl SimFile {
    fn lock(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.shared.state.lock();
        state.check(self.epoch)?;
        Ok(state)
    }

    fn grow(&self, len: usize, change: Change) -> io::Result<()> {
        self.shared.before_change();
        let mut state = self.lock()?;
        state.write(self.inode, len, change)?;
        state.count_change()
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed(self.inode, self.handle_id);
    }
}

impl DiskFile for SimFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.lock()?.live(self.inode).len() as u64)
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let mut state = self.lock()?;
        state.reads += 1;
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let rest = state.live(self.inode).get(offset..).unwrap_or_default();
        let n = rest.len().min(buf.len());
        buf[..n].copy_from_slice(&rest[..n]);
        Ok(n)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(parts.iter().map(|part| part.len()).sum());
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        self.grow(offset + bytes.len(), Change::Write { offset, bytes })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.shared.before_change();
        let mut state = self.lock()?;
        state.count_change()?;
        let fails = state.sync_fails(self.inode);
        let last_offset = state.last_unsynced(self.inode);
        let sync = SyncCall { path: &self.path, is_dir: false, last_offset, last_name: None };
        if fails {
            state.persist_partially(self.inode);
            return Err(io::Error::other("simulated sync failure"));
        }
        if !self.shared.ignores(&sync) {
            state.sync_file(self.inode);
        }
        Ok(())
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        if self.len()? >= len as u64 {
            return Ok(());
        }
        self.grow(len, Change::Len(len))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        self.grow(len, Change::Len(len))
    }

    fn try_lock(&self) -> io::Result<bool> {
        Ok(self.lock()?.try_lock(self.inode, self.handle_id))
    }
}
