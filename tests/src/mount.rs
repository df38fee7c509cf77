//! Mounts file systems, which requires root.

use std::path::{Path, PathBuf};

use varve_testkit::dependency::{self, Program};

/// A mounted file system, unmounted when dropped.
pub(crate) struct Mount {
    pub(crate) dir: PathBuf,
    umount: &'static Program,
}

impl Mount {
    /// Mounts `source` at `dir`. Reports a skipped test and returns `None` if that is not permitted.
    pub(crate) fn new(kind: &str, options: &str, source: &Path, dir: &Path) -> Option<Self> {
        dependency::MOUNT.require().and(dependency::UMOUNT.require())?;
        let mount = Self::optional(kind, options, source, dir);
        if mount.is_none() {
            dependency::skip_not_root(&format!("a mount of type {kind}"));
        }
        mount
    }

    /// Like [`Self::new`], for a test that also runs without the mount.
    pub(crate) fn optional(kind: &str, options: &str, source: &Path, dir: &Path) -> Option<Self> {
        let (mount, umount) = (dependency::MOUNT.optional()?, dependency::UMOUNT.optional()?);
        std::fs::create_dir_all(dir).expect("create the mount point");
        let output = mount.command().args(["-t", kind, "-o", options]).args([source, dir]).output();
        let is_mounted = output.is_ok_and(|output| output.status.success());
        is_mounted.then(|| Self { dir: dir.to_owned(), umount })
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = self.umount.command().arg(&self.dir).status();
    }
}
