//! Emulates a small disk with a size-limited tmpfs.

use std::path::{Path, PathBuf};
use std::process::Command;

use varve_testkit::dependency;

/// A mounted tmpfs, unmounted when dropped.
pub struct Tmpfs(PathBuf);

impl Tmpfs {
    /// Mounts a tmpfs of `mib` MiB at `dir`. Reports a skipped test and returns `None` if that is
    /// not permitted.
    pub fn mount(dir: &Path, mib: u32) -> Option<Self> {
        std::fs::create_dir_all(dir).expect("create the mount point");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(dir)
            .output();
        if mounted.is_ok_and(|m| m.status.success()) {
            return Some(Self(dir.to_owned()));
        }
        dependency::skip_not_root("a tmpfs mount");
        None
    }

    /// Fills all free space with a filler file.
    pub fn fill(&self) {
        let filler = std::fs::File::options().create(true).append(true).open(self.0.join("others"));
        let filled =
            std::io::copy(&mut std::io::repeat(0), &mut filler.expect("create the filler file"));
        assert!(filled.is_err_and(|error| error.kind() == std::io::ErrorKind::StorageFull));
    }

    /// Frees the space that [`Self::fill`] used.
    pub fn unfill(&self) {
        let _ = std::fs::remove_file(self.0.join("others"));
    }

    /// Deletes all files, which simulates the loss of the disk.
    pub fn wipe(&self) {
        let wiped = Command::new("find").arg(&self.0).args(["-mindepth", "1", "-delete"]).status();
        assert!(wiped.is_ok_and(|status| status.success()), "failed to wipe {}", self.0.display());
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).status();
    }
}
