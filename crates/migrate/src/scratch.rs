//! Folders for work under way, on the local disk.
//!
//! Each has a file beside it that its process locks: one that is not locked
//! belongs to nobody, and goes when the next process opens the place.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use ulid::Ulid;
use varve_runtime::random_bytes;

use crate::ExchangeError;
use crate::error::Result;

const LOCK: &str = "lock";

/// A folder of this process' own; removed when it is dropped.
pub struct Scratch {
    path: PathBuf,
    lock: PathBuf,
    _locked: File,
}

impl Scratch {
    /// Makes a folder in `place`, which is created if it is not there, and
    /// removes those of processes that are gone. Blocks.
    ///
    /// # Errors
    /// When the disk refuses.
    pub fn create(place: &Path) -> Result<Self> {
        fs::create_dir_all(place).map_err(ExchangeError::io("create", place))?;
        remove_left(place)?;
        let path = place.join(Ulid::from_bytes(random_bytes()).to_string());
        let lock = path.with_extension(LOCK);
        let locked = File::create_new(&lock).map_err(ExchangeError::io("create", &lock))?;
        locked.lock().map_err(ExchangeError::io("lock", &lock))?;
        fs::create_dir(&path).map_err(ExchangeError::io("create", &path))?;
        Ok(Self { path, lock, _locked: locked })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A new, empty folder in it.
    pub(crate) fn folder(&self) -> Result<Folder> {
        Folder::create(self.path.join(Ulid::from_bytes(random_bytes()).to_string()))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove(&self.path);
        if let Err(error) = fs::remove_file(&self.lock) {
            tracing::warn!(%error, path = %self.lock.display(), "remove scratch lock");
        }
    }
}

/// A folder that is removed when it is dropped.
pub(crate) struct Folder(PathBuf);

impl Folder {
    /// Makes it; there must be none.
    pub(crate) fn create(path: PathBuf) -> Result<Self> {
        fs::create_dir(&path).map_err(ExchangeError::io("create", &path))?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

fn remove(folder: &Path) {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, path = %folder.display(), "remove scratch folder");
        }
        _ => {}
    }
}

fn remove_left(place: &Path) -> Result<()> {
    for entry in fs::read_dir(place).map_err(ExchangeError::io("list", place))? {
        let path = entry.map_err(ExchangeError::io("list", place))?.path();
        if path.extension().is_none_or(|extension| extension != LOCK) {
            continue;
        }
        // Another process may be quicker.
        let Ok(file) = File::open(&path) else { continue };
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(ExchangeError::io("lock", &path)(error)),
            Ok(()) => {
                remove(&path.with_extension(""));
                let _ = fs::remove_file(&path);
            }
        }
    }
    Ok(())
}
