//! Temporary working directories on the local disk.
//!
//! Each directory has a lock file next to it, which the owning process keeps locked. An unlocked
//! file means that the process has exited. The next process that creates a scratch directory
//! removes such abandoned directories.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use ulid::Ulid;
use varve_runtime::random_bytes;

use crate::MigrateError;
use crate::error::Result;

const LOCK: &str = "lock";

/// A temporary directory that belongs to this process and is removed on drop.
pub struct Scratch {
    path: PathBuf,
    lock: PathBuf,
    _locked: File,
}

impl Scratch {
    /// Creates a scratch directory in `parent`, and removes those left by dead processes. Creates
    /// `parent` if necessary. Blocks the calling thread.
    ///
    /// # Errors
    /// Fails if a file system operation fails.
    pub fn create(parent: &Path) -> Result<Self> {
        fs::create_dir_all(parent).map_err(MigrateError::io("create", parent))?;
        remove_abandoned(parent)?;
        let path = parent.join(Ulid::from_bytes(random_bytes()).to_string());
        let lock = path.with_extension(LOCK);
        let locked = File::create_new(&lock).map_err(MigrateError::io("create", &lock))?;
        locked.lock().map_err(MigrateError::io("lock", &lock))?;
        fs::create_dir(&path).map_err(MigrateError::io("create", &path))?;
        Ok(Self { path, lock, _locked: locked })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the free space of the file system, if it is known.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        rustix::fs::statvfs(&self.path).ok().map(|fs| fs.f_bavail.saturating_mul(fs.f_frsize))
    }

    /// Creates an empty subdirectory.
    pub(crate) fn create_dir(&self) -> Result<TempDir> {
        TempDir::create(self.path.join(Ulid::from_bytes(random_bytes()).to_string()))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove(&self.path);
        if let Err(error) = fs::remove_file(&self.lock) {
            tracing::warn!(%error, path = %self.lock.display(), "failed to remove scratch lock file");
        }
    }
}

/// A directory that is removed on drop.
pub(crate) struct TempDir(PathBuf);

impl TempDir {
    /// Creates the directory, which must not exist.
    pub(crate) fn create(path: PathBuf) -> Result<Self> {
        fs::create_dir(&path).map_err(MigrateError::io("create", &path))?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

fn remove(dir: &Path) {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, path = %dir.display(), "failed to remove scratch directory");
        }
        _ => {}
    }
}

fn remove_abandoned(parent: &Path) -> Result<()> {
    for entry in fs::read_dir(parent).map_err(MigrateError::io("list", parent))? {
        let path = entry.map_err(MigrateError::io("list", parent))?.path();
        if path.extension().is_none_or(|extension| extension != LOCK) {
            continue;
        }
        // Another process may have removed the file already.
        let Ok(file) = File::open(&path) else { continue };
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(MigrateError::io("lock", &path)(error)),
            Ok(()) => {
                remove(&path.with_extension(""));
                let _ = fs::remove_file(&path);
            }
        }
    }
    Ok(())
}
