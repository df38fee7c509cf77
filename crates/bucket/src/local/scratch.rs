//! Scratch files: temporary files that hold an object's data until the object is *published* under
//! its final name.
//!
//! All scratch files are in one directory, whose name is not a valid object path. The writing
//! process holds a lock on each file. An unlocked file is considered abandoned and is removed the
//! next time a process opens the store.

use std::io::{self, IoSlice};
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;

use object_store::{Error, Result};
use varve_disk::{Disk, DiskFile};
use varve_runtime::random_bytes;

use super::root_dir::{RootDir, generic, store_error};

/// Name of the scratch directory. Object paths percent-encode `~`, so no object has this prefix.
pub(super) const SCRATCH: &str = "~scratch";
/// Maximum number of attempts to publish one object. Another process may remove the object's empty
/// directory between attempts.
const MAX_ATTEMPTS: u32 = 16;

/// A scratch file, which is removed on drop.
pub(super) struct Scratch {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The open file, which holds the lock until the file is removed or published.
    file: Option<Arc<dyn DiskFile>>,
}

impl Scratch {
    fn path(root: &RootDir) -> PathBuf {
        let name = u128::from_le_bytes(random_bytes());
        root.root().join(SCRATCH).join(format!("{name:032x}"))
    }

    /// Creates an empty scratch file and locks it.
    pub(super) fn create(root: &RootDir) -> Result<Self> {
        let path = Self::path(root);
        let disk = Arc::clone(root.disk());
        let file = disk.create(&path).map_err(|error| write_error(&path, error))?;
        let scratch = Self { disk, path, file: Some(Arc::clone(&file)) };
        if !file.try_lock().map_err(generic)? {
            return Err(generic(
                "failed to lock new scratch file: another process is deleting it during cleanup",
            ));
        }
        Ok(scratch)
    }

    /// Creates a scratch file that is a hard link to an existing object.
    pub(super) fn link(root: &RootDir, source: &FilePath) -> Result<Self> {
        let path = Self::path(root);
        let disk = Arc::clone(root.disk());
        disk.link(source, &path).map_err(|error| store_error(source, error))?;
        Ok(Self { disk, path, file: None })
    }

    /// Writes the concatenation of `parts` at `offset`.
    pub(super) fn write(&self, offset: u64, parts: &[&[u8]]) -> Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let parts: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        file.write_at(offset, &parts).map_err(generic)
    }

    /// Publishes the file as the object at `target`. The data and the directory entry are durable
    /// on return.
    ///
    /// Fails with `AlreadyExists` if the object exists and `replace` is false. The existing object
    /// is durable in that case. After any other error, the outcome is unknown.
    pub(super) fn publish(self, root: &RootDir, target: &FilePath, replace: bool) -> Result<()> {
        if root.is_secret(target) {
            root.deny_others(&self.path);
        }
        if let Some(file) = &self.file {
            file.sync_data().map_err(generic)?;
        }
        let mut tries = 0;
        let named = loop {
            tries += 1;
            let named = if replace {
                self.disk.rename(&self.path, target)
            } else {
                self.disk.link(&self.path, target)
            };
            match named {
                Err(error) if error.kind() == io::ErrorKind::NotFound && tries < MAX_ATTEMPTS => {
                    // Either the target directory is missing, or another process removed the
                    // scratch file as abandoned.
                    self.disk.stat(&self.path).map_err(|error| write_error(&self.path, error))?;
                    root.make_dir_for(target).map_err(|error| write_error(target, error))?;
                }
                named => break named,
            }
        };
        match &named {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(_) => return named.map_err(|error| write_error(target, error)),
        }
        root.make_durable(target).map_err(|error| write_error(target, error))?;
        named.map_err(|error| store_error(target, error))
    }
}

/// Converts a write error. `NotFound` becomes a generic error, so that it is not mistaken for a
/// missing object.
fn write_error(path: &FilePath, error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::NotFound => generic(format!("{}: {error}", path.display())),
        _ => store_error(path, error),
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The file no longer exists if it was renamed.
        match self.disk.remove(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::debug!(%error, path = %self.path.display(), "failed to remove scratch file");
            }
            _ => {}
        }
    }
}
