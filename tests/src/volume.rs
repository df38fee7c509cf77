//! Emulates a volume of any size with an ext4 file system in a sparse file.

use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use varve_testkit::dependency;

use crate::mount::Mount;

/// A mounted volume, unmounted when dropped.
pub struct Volume(Mount);

impl Volume {
    /// Mounts a volume of `mib` MiB at `dir`, with its image file next to the mount point. Reports
    /// a skipped test and returns `None` if that is not permitted.
    pub fn mount(dir: &Path, mib: u64) -> Option<Self> {
        let mut mkfs = dependency::MKFS_EXT4.require()?.command();
        std::fs::create_dir_all(dir).expect("create the mount point");
        let image = dir.with_extension("image");
        let file = std::fs::File::create(&image).expect("create the image file");
        file.set_len(mib << 20).expect("set the image size");
        let output =
            mkfs.args(["-q", "-F", "-m", "0"]).arg(&image).output().expect("run mkfs.ext4");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Mount::new("ext4", "loop", &image, dir).map(Self)
    }

    /// Fills the volume with a filler file until `mib` MiB remain free.
    pub fn fill_leaving(&self, mib: u64) {
        let stats = statvfs(&self.0.dir).expect("read the free space");
        let length = stats.f_bavail * stats.f_frsize - (mib << 20);
        let filler = std::fs::File::create(self.0.dir.join("others")).expect("create the filler");
        fallocate(filler, FallocateFlags::empty(), 0, length).expect("fill the volume");
    }
}
