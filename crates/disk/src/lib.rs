//! File system abstraction used by the WAL, seals and the local bucket.
//!
//! [`RealDisk`] calls the operating system. The `simulation` feature adds `SimDisk`, a seeded
//! simulation that can lose unsynced data on a crash. All calls are blocking.

mod atomic_file;
mod real;
#[cfg(any(test, feature = "simulation"))]
mod sim;

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;

pub use atomic_file::{
    PreparedFile, prepare_file, read_file, write_file_atomic, write_private_file_atomic,
};
pub use real::RealDisk;
#[cfg(any(test, feature = "simulation"))]
pub use sim::{Crash, SimDisk, SyncCall};

/// Capacity and free space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Total size of the file system.
    pub total: u64,
    /// Space available to this process.
    pub free: u64,
}

/// Metadata of a file or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// Whether the path is a directory.
    pub is_dir: bool,
    /// File size in bytes. Unspecified for directories.
    pub len: u64,
    /// Last modification time, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
}

/// Operations on directories and file names.
///
/// A change to a directory entry (create, link, rename, remove) is durable only after
/// [`Disk::sync_dir`] is called on its directory.
pub trait Disk: Send + Sync + 'static {
    /// Creates a directory inside an existing one. Fails with `AlreadyExists` if the path exists.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Creates a directory and any missing parents. All of them are durable on return.
    ///
    /// Each directory is made durable before its child is created. If an earlier call crashed, only
    /// the deepest existing directory can be non-durable, so its entry is synced first.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut missing = Vec::new();
        let mut existing = dir;
        loop {
            match self.stat(existing) {
                Ok(stat) if stat.is_dir => break,
                Ok(_) => return Err(io::ErrorKind::NotADirectory.into()),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Err(_) => missing.push(existing),
            }
            match existing.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                Some(parent) => existing = parent,
                None => break,
            }
        }
        match self.sync_parent(existing) {
            // If this process cannot read the parent, it did not create the directory, so there is
            // nothing to sync.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            other => other?,
        }
        for dir in missing.into_iter().rev() {
            match self.create_dir(dir) {
                // Another process created the directory first and may not have synced it yet.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                other => other?,
            }
            self.sync_parent(dir)?;
        }
        Ok(())
    }

    /// Creates an empty file. Fails with `AlreadyExists` if the path exists.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Like [`Disk::create`], but only the owner can read or write the file.
    fn create_private(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.create(path)
    }

    /// Removes all permissions on a file or directory from the users who are neither its owner nor in
    /// its group.
    fn deny_others(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens an existing file for reading.
    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path)
    }

    /// Renames a file atomically, replacing any file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Creates a hard link. Fails with `AlreadyExists` if `to` exists. Of any number of concurrent
    /// callers, in any process, exactly one succeeds.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes an empty directory. Fails with `DirectoryNotEmpty` if it has entries.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;

    /// Removes a directory recursively. Succeeds if the directory does not exist.
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Returns the sorted names of the files and subdirectories in `dir`.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Returns the metadata of `path`. Fails with `NotFound` if it does not exist.
    fn stat(&self, path: &Path) -> io::Result<Stat>;

    /// Makes the entries of a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Makes the directory entry of `path` durable by syncing its parent. Does nothing for a root.
    fn sync_parent(&self, path: &Path) -> io::Result<()> {
        match path.parent() {
            Some(parent) if parent.as_os_str().is_empty() => self.sync_dir(Path::new(".")),
            Some(parent) => self.sync_dir(parent),
            None => Ok(()),
        }
    }

    /// Returns the capacity and free space of the file system that contains `dir`.
    fn space(&self, dir: &Path) -> io::Result<Space>;

    /// Returns how much simulated time a sync takes. Calls to a simulated disk return at once, so
    /// a caller that models slow disks waits for this long itself. Zero for a real disk.
    fn simulated_sync_latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// An open file. Writes are durable only after [`DiskFile::sync_data`].
#[allow(clippy::len_without_is_empty)]
pub trait DiskFile: Send + Sync {
    /// Returns the file size in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Reads from `offset` into `buf` and returns the number of bytes read. A short read occurs
    /// only at the end of the file.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `parts` consecutively at `offset`, extending the file if necessary. After an
    /// error, any subset of the bytes may have been written.
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()>;

    /// Makes the file's contents and length durable. Fails if the file has been deleted.
    ///
    /// After an error the contents on disk are unknown. A second call may succeed without writing
    /// the data that the first call failed to write.
    fn sync_data(&self) -> io::Result<()>;

    /// Allocates disk space and extends the file to `len`, so that writes below `len` cannot run
    /// out of space.
    fn preallocate(&self, len: u64) -> io::Result<()>;

    /// Truncates the file to `len`, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Tries to lock the file exclusively. Returns `false` if another handle holds the lock. The
    /// lock is released when this handle is dropped or the process exits for any reason.
    fn try_lock(&self) -> io::Result<bool>;
}

/// Returns whether `error` is caused by a lack of disk space or file descriptors. Such errors clear
/// once the resource is freed.
pub fn is_exhausted(error: &io::Error) -> bool {
    is_full(error) || is_out_of_files(error)
}

/// Returns whether `error` reports that the process or system limit on open files is reached.
pub fn is_out_of_files(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Returns whether `error` reports a full disk or an exceeded quota.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
