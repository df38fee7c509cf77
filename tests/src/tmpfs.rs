//! Emulates a small disk with a size-limited tmpfs.

use std::path::Path;

use crate::mount::Mount;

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
