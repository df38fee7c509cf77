//! Helpers to read and atomically replace small files.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Disk, DiskFile};

/// Reads an entire file of at most `limit` bytes.
///
/// # Errors
/// Returns `InvalidData` if the file exceeds the size limit.
pub fn read_file(disk: &dyn Disk, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = disk.open(path)?;
    let len = file.len()?;
    if len > limit {
        let message =
            format!("{} is {len} bytes, which exceeds the limit of {limit} bytes", path.display());
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    let mut bytes = vec![0; usize::try_from(len).map_err(io::Error::other)?];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Replaces a file atomically: after a crash it holds either the old or the new contents. The new
/// contents are durable on return.
pub fn write_file_atomic(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    prepare_file(disk, path, bytes)?.commit()
}

/// Like [`write_file_atomic`], but only the owner can read or write the new file.
pub fn write_private_file_atomic(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    prepare(disk, path, bytes, &|path| disk.create_private(path))?.commit()
}

/// New contents for a file, synced to a temporary file in the same directory.
pub struct PreparedFile<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
    path: &'a Path,
    temp_path: PathBuf,
}

/// Writes and syncs `bytes` to a temporary file next to `path`. On error, `path` is unchanged and
/// the temporary file uses no space.
pub fn prepare_file<'a>(
    disk: &'a dyn Disk,
    path: &'a Path,
    bytes: &[u8],
) -> io::Result<PreparedFile<'a>> {
    prepare(disk, path, bytes, &|path| disk.create(path))
}

fn prepare<'a>(
    disk: &'a dyn Disk,
    path: &'a Path,
    bytes: &[u8],
    create: &dyn Fn(&Path) -> io::Result<Arc<dyn DiskFile>>,
) -> io::Result<PreparedFile<'a>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "path has no parent or name");
    let dir = path.parent().ok_or_else(invalid)?;
    let name = path.file_name().ok_or_else(invalid)?;
    let mut temp_path = name.to_os_string();
    temp_path.push(".tmp");
    let temp_path = dir.join(temp_path);
    match disk.remove(&temp_path) {
        // Durably remove a temporary file left by an interrupted call before reusing its name.
        // Otherwise a crash could rename the stale contents into place.
        Ok(()) => disk.sync_dir(dir)?,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Err(_) => {}
    }
    let file = create(&temp_path)?;
    let written = file.write_at(0, &[IoSlice::new(bytes)]).and_then(|()| file.sync_data());
    if let Err(error) = written {
        // Only truncate the temporary file here. The next call removes it durably.
        let _ = file.set_len(0);
        return Err(error);
    }
    Ok(PreparedFile { disk, dir, path, temp_path })
}

impl PreparedFile<'_> {
    /// Renames the temporary file into place. The change is durable on return. After an error the
    /// file may have either the old or the new contents.
    pub fn commit(self) -> io::Result<()> {
        self.disk.rename(&self.temp_path, self.path)?;
        self.disk.sync_dir(self.dir)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{Crash, SimDisk};

    /// Crashes repeated calls at every possible step. The file must always hold the complete
    /// contents of one call, no older than the last successful one.
    #[test]
    fn atomic_write_leaves_old_or_new_contents_after_crash() {
        for seed in 0..300 {
            let mut disk = SimDisk::new(seed);
            let path = Path::new("/d/file");
            disk.create_dir_all(Path::new("/d")).unwrap();
            let mut oldest_allowed = None;
            for round in 0..12u8 {
                disk.crash_at(1 + (seed + u64::from(round) * 3) % 7, Crash::Power);
                let done = write_file_atomic(&disk, path, &[round; 40]).is_ok();
                if done {
                    oldest_allowed = Some(round);
                }
                disk.crash(Crash::Power);
                disk = disk.reboot();
                let contents = match read_file(&disk, path, 100) {
                    Ok(bytes) => bytes,
                    Err(_) => {
                        assert_eq!(oldest_allowed, None, "seed {seed}, round {round}: lost");
                        continue;
                    }
                };
                let value = contents.first().copied().unwrap_or(u8::MAX);
                assert_eq!(contents, [value; 40], "seed {seed}, round {round}: torn");
                let good = oldest_allowed.is_none_or(|oldest_allowed| value >= oldest_allowed)
                    && value <= round;
                assert!(
                    good,
                    "seed {seed}, round {round}: got {value}, expected at least {oldest_allowed:?}"
                );
                // The next process continues from the recovered contents.
                disk.sync_dir(Path::new("/d")).unwrap();
                oldest_allowed = Some(value);
            }
        }
    }
}
