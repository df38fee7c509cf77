//! [`Disk`] implementation that calls the operating system directly.
//!
//! In addition to `std::fs`, it syncs directories by opening them and preallocates space, so that a
//! full disk is detected before any data is written. On macOS, `std::fs` syncs with `F_FULLFSYNC`,
//! which also flushes the drive's cache.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::{Errno, pwritev, retry_on_intr};

use super::{Disk, DiskFile, Space, Stat};

/// The real file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        Ok(Arc::new(RealFile { file }))
    }

    fn create_private(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Arc::new(RealFile { file }))
    }

    fn deny_others(&self, path: &Path) -> io::Result<()> {
        match fs::metadata(path)?.mode() {
            mode if mode & 0o007 == 0 => Ok(()),
            mode => fs::set_permissions(path, Permissions::from_mode(mode & !0o007)),
        }
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Arc::new(RealFile { file }))
    }

    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(RealFile { file: File::open(path)? }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        match fs::remove_dir_all(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        let meta = fs::metadata(path)?;
        let modified = meta.modified()?;
        let since = |d: Duration| i64::try_from(d.as_millis()).unwrap_or(i64::MAX);
        let modified_ms = match modified.duration_since(UNIX_EPOCH) {
            Ok(after) => since(after),
            Err(before) => -since(before.duration()),
        };
        Ok(Stat { is_dir: meta.is_dir(), len: meta.len(), modified_ms })
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        let stat = statvfs(dir)?;
        // Like `df`, exclude blocks reserved for the superuser from both figures.
        let reserved = stat.f_bfree.saturating_sub(stat.f_bavail);
        Ok(Space {
            total: stat.f_blocks.saturating_sub(reserved).saturating_mul(stat.f_frsize),
            free: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }
}

struct RealFile {
    file: File,
}

impl RealFile {
    /// Extends the file to `len` by writing zeros.
    fn extend_with_zeros(&self, len: u64) -> io::Result<()> {
        let zeros = vec![0; 1 << 20];
        (self.len()?..len).step_by(zeros.len()).try_for_each(|offset| {
            let count = (len - offset).min(zeros.len() as u64) as usize;
            self.file.write_all_at(&zeros[..count], offset)
        })
    }
}

impl DiskFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while let Some(rest) = buf.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self.file.read_at(rest, offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&self, mut offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let mut parts: Vec<IoSlice<'_>> = parts.to_vec();
        let mut rest = &mut parts[..];
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let written = retry_on_intr(|| pwritev(&self.file, rest, offset))?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            offset += written as u64;
            IoSlice::advance_slices(&mut rest, written);
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()?;
        // Syncing an unlinked file succeeds, but its data is lost when this process exits.
        if self.file.metadata()?.nlink() == 0 {
            let text = "the file was deleted while this process was writing to it";
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        Ok(())
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        // On macOS, `fallocate` would truncate a longer file.
        if len <= self.len()? {
            return Ok(());
        }
        match retry_on_intr(|| fallocate(&self.file, FallocateFlags::empty(), 0, len)) {
            // Some file systems, such as NFS 3, cannot allocate space without writing it.
            Err(Errno::NOTSUP) => self.extend_with_zeros(len),
            result => Ok(result?),
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn try_lock(&self) -> io::Result<bool> {
        match self.file.try_lock() {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(bytes: &[u8]) -> RealFile {
        let file = RealFile { file: tempfile::tempfile().unwrap() };
        file.write_at(0, &[IoSlice::new(bytes)]).unwrap();
        file
    }

    fn contents(file: &RealFile) -> Vec<u8> {
        let mut bytes = vec![0; file.len().unwrap() as usize];
        assert_eq!(file.read_at(0, &mut bytes).unwrap(), bytes.len());
        bytes
    }

    #[test]
    fn write_accepts_more_buffers_than_one_system_call() {
        let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(9000).collect();
        let file = file_with(&bytes[..10]);
        let parts: Vec<_> = bytes[10..].chunks(3).map(IoSlice::new).collect();
        file.write_at(10, &parts).unwrap();
        assert_eq!(contents(&file), bytes);
    }

    #[test]
    fn preallocation_and_its_fallback_keep_existing_data() {
        let mut expected = b"data".to_vec();
        expected.resize((2 << 20) + 7, 0);
        for extend in [RealFile::preallocate, RealFile::extend_with_zeros] {
            let file = file_with(b"data");
            for len in [expected.len() as u64, 2, 0] {
                extend(&file, len).unwrap();
                assert!(contents(&file) == expected, "after extending to {len} bytes");
            }
        }
    }

    #[test]
    fn files_and_directories_can_be_synced_and_measured() {
        let dir = tempfile::tempdir().unwrap();
        RealDisk.create(&dir.path().join("file")).unwrap().sync_data().unwrap();
        RealDisk.sync_dir(dir.path()).unwrap();
        let Space { total, free } = RealDisk.space(dir.path()).unwrap();
        assert!(0 < free && free <= total, "{free} of {total} bytes are free");
    }
}
