//! Emulates a volume of any size with an ext4 file system in a sparse file.

use std::path::{Path, PathBuf};
use std::process::Command;

use varve_testkit::dependency;

/// A mounted volume, unmounted when dropped.
pub struct Volume(PathBuf);

impl Volume {
    /// Mounts a volume of `mib` MiB at `dir`, with its image file next to the mount point. Reports
    /// a skipped test and returns `None` if that is not permitted.
    pub fn mount(dir: &Path, mib: u64) -> Option<Self> {
        std::fs::create_dir_all(dir).expect("create the mount point");
        let image = dir.with_extension("image");
        let file = std::fs::File::create(&image).expect("create the image file");
        file.set_len(mib << 20).expect("set the image size");
        let run = |command: &mut Command| command.output().is_ok_and(|o| o.status.success());
        let formatted = run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&image));
        if formatted && run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(dir)) {
            return Some(Self(dir.to_owned()));
        }
        dependency::skip_not_root("an ext4 loop mount");
        None
    }

    /// Fills the volume with a filler file until `mib` MiB remain free.
    pub fn fill_leaving(&self, mib: u64) {
        let free = Command::new("df").args(["-B1", "--output=avail"]).arg(&self.0).output();
        let free = String::from_utf8(free.expect("run df").stdout).expect("df prints UTF-8");
        let free = free.lines().nth(1).and_then(|l| l.trim().parse::<u64>().ok());
        let length = free.expect("parse the output of df") - (mib << 20);
        let filler = self.0.join("others");
        let mut fill = Command::new("fallocate");
        let filled = fill.args(["-l", &length.to_string()]).arg(filler).status();
        assert!(filled.is_ok_and(|s| s.success()), "failed to fill {}", self.0.display());
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).status();
    }
}
