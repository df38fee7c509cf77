//! The root directory of a local store: path mapping, durability of directory entries, and error
//! conversion.
//!
//! A file that is visible may still be lost in a power failure, because the process that created it
//! may have crashed before syncing its directory. Each directory is therefore synced once, before
//! this process first reads a whole object from it. Likewise, an existing object is made durable
//! before `AlreadyExists` is returned.

use std::collections::HashSet;
use std::io;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use object_store::path::Path;
use object_store::{Error, ObjectMeta, Result};
use parking_lot::Mutex;
use varve_disk::{Disk, DiskFile, Stat};

use super::scratch::{SCRATCH, Scratch};

/// Maximum number of directories tracked as synced. When it is reached, the set is cleared and
/// directories are synced again on their next use.
const MAX_SYNCED_DIRS: usize = 4096;

pub(super) struct RootDir {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// Directories that this process has synced, together with their ancestors.
    synced: Mutex<HashSet<PathBuf>>,
}

impl RootDir {
    pub(super) fn open(disk: Arc<dyn Disk>, root: &FilePath) -> io::Result<Self> {
        disk.create_dir_all(root)?;
        let scratch = root.join(SCRATCH);
        match disk.create_dir(&scratch) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        for name in disk.list(&scratch)? {
            remove_if_abandoned(&*disk, &scratch.join(name))?;
        }
        let root = Self { disk, root: root.to_owned(), synced: Mutex::default() };
        root.protect_existing_secrets();
        Ok(root)
    }

    pub(super) fn root(&self) -> &FilePath {
        &self.root
    }

    pub(super) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub(super) fn scratch(&self) -> Result<Scratch> {
        Scratch::create(self)
    }

    pub(super) fn scratch_of(&self, source: &FilePath) -> Result<Scratch> {
        self.make_existing_durable(source)?;
        Scratch::link(self, source)
    }

    /// Returns the directory for an object prefix.
    pub(super) fn dir(&self, prefix: &Path) -> PathBuf {
        let mut path = self.root.clone();
        path.extend(prefix.parts().map(|part| part.as_ref().to_owned()));
        path
    }

    /// Returns the file path of an object.
    pub(super) fn file(&self, location: &Path) -> Result<PathBuf> {
        let usable = location.parts().next().is_some_and(|first| first.as_ref() != SCRATCH);
        if usable {
            Ok(self.dir(location))
        } else {
            Err(generic(format!("invalid object path {location:?}")))
        }
    }

    /// Makes the directory entries of a file and of all its parent directories durable.
    pub(super) fn make_durable(&self, path: &FilePath) -> io::Result<()> {
        let Some(dir) = path.parent() else { return Ok(()) };
        if self.sync_dir_once(dir)? {
            return Ok(());
        }
        self.disk.sync_dir(dir).inspect_err(|_| self.forget(dir))
    }

    /// Syncs the directory of an existing object, in case the process that wrote the object crashed
    /// before syncing it.
    ///
    /// Fails with `NotFound` if the object does not exist.
    pub(super) fn make_existing_durable(&self, path: &FilePath) -> Result<()> {
        self.disk.stat(path).map_err(|error| store_error(path, error))?;
        let Some(dir) = path.parent() else { return Ok(()) };
        match self.sync_dir_once(dir) {
            Ok(_) => Ok(()),
            // A directory that cannot be opened for syncing belongs to another user, who is
            // responsible for its durability.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            Err(error) => Err(store_error(path, error)),
        }
    }

    /// Syncs a directory and its ancestors unless they were already synced. Returns whether this
    /// call synced the directory.
    fn sync_dir_once(&self, dir: &FilePath) -> io::Result<bool> {
        if self.synced.lock().contains(dir) {
            return Ok(false);
        }
        if dir != self.root
            && let Some(parent) = dir.parent()
            && !self.sync_dir_once(parent)?
        {
            self.disk.sync_dir(parent).inspect_err(|_| self.forget(parent))?;
        }
        self.disk.sync_dir(dir)?;
        self.remember(dir);
        Ok(true)
    }

    /// Creates the parent directories of a file. Their entries are durable on return.
    pub(super) fn make_dir_for(&self, path: &FilePath) -> io::Result<()> {
        path.parent().map_or(Ok(()), |dir| self.make_dir(dir))
    }

    /// Creates a directory and its ancestors, making each one durable before creating the next. A
    /// newly created directory has no entries from other processes, so it counts as synced.
    fn make_dir(&self, dir: &FilePath) -> io::Result<()> {
        self.forget(dir);
        let Some(parent) = dir.parent().filter(|_| dir != self.root) else {
            return self.disk.create_dir_all(dir);
        };
        let mut created = self.disk.create_dir(dir);
        if created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            self.make_dir(parent)?;
            created = self.disk.create_dir(dir);
        }
        let is_new = match created {
            // Another process created the directory first, and may not have synced it yet.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
            created => created.map(|()| true)?,
        };
        if self.is_secret(dir) {
            self.deny_others(dir);
        }
        if !self.sync_dir_once(parent)? {
            self.disk.sync_dir(parent).inspect_err(|_| self.forget(parent))?;
        }
        if is_new {
            self.remember(dir);
        }
        Ok(())
    }

    fn remember(&self, dir: &FilePath) {
        let mut synced = self.synced.lock();
        if synced.len() >= MAX_SYNCED_DIRS {
            synced.clear();
        }
        synced.insert(dir.to_owned());
    }

    fn forget(&self, dir: &FilePath) {
        self.synced.lock().remove(dir);
    }

    /// Removes an object and any parent directories that become empty.
    pub(super) fn remove(&self, location: &Path) -> Result<()> {
        let path = self.file(location)?;
        self.disk.remove(&path).map_err(|error| store_error(&path, error))?;
        let mut dir = path.parent();
        while let Some(empty) = dir.filter(|dir| *dir != self.root) {
            if self.disk.remove_dir(empty).is_err() {
                break;
            }
            self.forget(empty);
            dir = empty.parent();
        }
        Ok(())
    }

    pub(super) fn open_object(
        &self,
        path: &FilePath,
        location: Path,
    ) -> Result<(Arc<dyn DiskFile>, ObjectMeta)> {
        let stat = self.disk.stat(path).map_err(|error| store_error(path, error))?;
        if stat.is_dir {
            return Err(store_error(path, io::ErrorKind::NotFound.into()));
        }
        let file = self.disk.open_read(path).map_err(|error| store_error(path, error))?;
        // The file may have been replaced since the stat, so take the length from the open file.
        let size = file.len().map_err(|error| store_error(path, error))?;
        Ok((file, meta(location, Stat { len: size, ..stat })))
    }
}

/// Removes a scratch file unless a running process has it locked.
fn remove_if_abandoned(disk: &dyn Disk, path: &FilePath) -> io::Result<()> {
    let gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    match disk.open(path).and_then(|file| Ok((file.try_lock()?, file))) {
        Ok((false, _)) => return Ok(()),
        Ok((true, _)) => {}
        Err(error) if gone(&error) => return Ok(()),
        Err(error) => return Err(error),
    }
    match disk.remove(path) {
        Err(error) if !gone(&error) => Err(error),
        _ => Ok(()),
    }
}

pub(super) fn meta(location: Path, stat: Stat) -> ObjectMeta {
    let modified = Duration::from_millis(u64::try_from(stat.modified_ms).unwrap_or(0));
    ObjectMeta {
        location,
        last_modified: (UNIX_EPOCH + modified).into(),
        size: stat.len,
        e_tag: None,
        version: None,
    }
}

/// Converts an I/O error to an object store error.
pub(super) fn store_error(path: &FilePath, error: io::Error) -> Error {
    let kind = error.kind();
    let (path, source) = (path.display().to_string(), Box::new(error));
    match kind {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Error::NotFound { path, source },
        io::ErrorKind::AlreadyExists => Error::AlreadyExists { path, source },
        io::ErrorKind::PermissionDenied => Error::PermissionDenied { path, source },
        _ => Error::Generic { store: "filesystem", source },
    }
}

pub(super) fn generic(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "filesystem", source: error.into() }
}
