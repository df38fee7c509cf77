//! Denies other users access to the objects that contain the cluster secret.
//!
//! The scratch directory is closed to other users, and a secret object is closed before it leaves
//! that directory. The directories of secret objects are closed too, because release 0.1.0 created
//! readable objects in them. The group keeps its access, so that its users can share a bucket.

use std::io;
use std::path::{Path, PathBuf};

use super::root_dir::RootDir;
use super::scratch::SCRATCH;
use crate::paths;

impl RootDir {
    fn secret_dirs(&self) -> [PathBuf; 2] {
        paths::secret_directories().map(|dir| self.dir(dir.inner()))
    }

    /// Returns whether `path` is a directory of secret objects, or is inside such a directory.
    pub(super) fn is_secret(&self, path: &Path) -> bool {
        self.secret_dirs().iter().any(|dir| path.starts_with(dir))
    }

    /// Closes the scratch directory and the existing secret objects to other users.
    pub(super) fn protect_existing_secrets(&self) {
        self.deny_others(&self.root().join(SCRATCH));
        for dir in self.secret_dirs() {
            self.deny_others(&dir);
            for name in self.disk().list(&dir).unwrap_or_default() {
                self.deny_others(&dir.join(name));
            }
        }
    }

    /// Closes a file or directory to other users. A failure is only logged, because some file systems
    /// have no permissions.
    pub(super) fn deny_others(&self, path: &Path) {
        if let Err(error) = self.disk().deny_others(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %path.display(), "failed to restrict permissions; other users may be able to read the cluster secret");
        }
    }
}
