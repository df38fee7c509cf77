//! Emulates a small or an empty disk with a size-limited tmpfs.

use std::path::Path;

use tempfile::TempDir;

use crate::mount::Mount;

/// A temporary directory for tests that need a disk that is far from full. If mounts are permitted,
/// the directory has its own file system, so other data on the machine has no effect.
pub struct EmptyDisk {
    _mount: Option<Mount>,
    dir: TempDir,
}

impl EmptyDisk {
    /// Creates the directory, which is deleted when the value is dropped.
    pub fn create() -> Self {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        Self { _mount: Mount::optional("tmpfs", "size=4g", Path::new("tmpfs"), dir.path()), dir }
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// A mounted tmpfs, unmounted when dropped.
pub struct Tmpfs(Mount);

impl Tmpfs {
    /// Mounts a tmpfs of `mib` MiB at `dir`. Reports a skipped test and returns `None` if that is
    /// not permitted.
    pub fn mount(dir: &Path, mib: u32) -> Option<Self> {
        Mount::new("tmpfs", &format!("size={mib}m"), Path::new("tmpfs"), dir).map(Self)
    }

    /// Fills all free space with a filler file.
    pub fn fill(&self) {
        let filler =
            std::fs::File::options().create(true).append(true).open(self.0.dir.join("others"));
        let filled =
            std::io::copy(&mut std::io::repeat(0), &mut filler.expect("create the filler file"));
        assert!(filled.is_err_and(|error| error.kind() == std::io::ErrorKind::StorageFull));
    }

    /// Frees the space that [`Self::fill`] used.
    pub fn unfill(&self) {
        let _ = std::fs::remove_file(self.0.dir.join("others"));
    }

    /// Deletes all files, which simulates the loss of the disk.
    pub fn wipe(&self) {
        for entry in std::fs::read_dir(&self.0.dir).expect("list the disk") {
            let path = entry.expect("read a directory entry").path();
            let remove = if path.is_dir() { std::fs::remove_dir_all } else { std::fs::remove_file };
            remove(path).expect("wipe the disk");
        }
    }
}
