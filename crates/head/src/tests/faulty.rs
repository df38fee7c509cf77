//! A disk that fails one step of a seal while the WAL keeps working.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use varve_disk::{Crash, Disk, DiskFile, SimDisk, Space, Stat};

use super::harness::{Fixture, T0, floats, tenant};

/// Selects the seal step that fails next.
#[derive(Clone, Debug, Default)]
pub(super) struct Fault(Arc<AtomicU8>);

/// The number of steps that can fail.
pub(super) const STEPS: u8 = 4;

impl Fault {
    /// Makes one step of the next seal fail. `step` is 1 for creating the chunk file, 2 for
    /// creating the temporary manifest, 3 for renaming the manifest, and 4 for syncing that rename.
    /// 0 disables the fault.
    pub(super) fn set(&self, step: u8) {
        self.0.store(step, Ordering::SeqCst);
    }

    fn trigger(&self, step: u8) -> io::Result<()> {
        match self.0.compare_exchange(step, 0, Ordering::SeqCst, Ordering::SeqCst) {
            Ok(_) => Err(io::Error::other(format!("fault in step {step}"))),
            Err(_) => Ok(()),
        }
    }
}

/// A simulated disk with a [`Fault`].
pub(super) struct FaultyDisk {
    pub(super) disk: SimDisk,
    pub(super) fault: Fault,
}

fn ends(path: &Path, end: &str) -> bool {
    path.to_str().is_some_and(|p| p.ends_with(end))
}

impl Disk for FaultyDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.create(path)?;
        if ends(path, ".chunks") {
            self.fault.trigger(1)?;
        } else if ends(path, ".tmp") {
            self.fault.trigger(2)?;
        }
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if ends(to, "/manifest") {
            self.fault.trigger(3)?;
        }
        self.disk.rename(from, to)?;
        if ends(to, "/manifest") && self.fault.0.load(Ordering::SeqCst) == 4 {
            self.fault.set(5);
        }
        Ok(())
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        self.disk.stat(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        if ends(dir, "/head") {
            self.fault.trigger(5)?;
        }
        self.disk.sync_dir(dir)
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        self.disk.space(dir)
    }
}

/// A process is killed after renaming the manifest but before syncing the directory. The next
/// process purges the log based on that manifest, so it must make the rename durable first.
#[tokio::test]
async fn unsynced_manifest_is_made_durable_before_the_log_is_purged() {
    for seed in 0..16 {
        let mut fixture = Fixture::new(seed).await;
        fixture.append(floats("a", &[(T0, 1.0)])).await;
        fixture.fault.set(STEPS);
        fixture.partition.seal().await.unwrap_err();
        fixture = fixture.crash(Crash::Process).await;
        fixture.partition.seal().await.unwrap();
        fixture = fixture.crash(Crash::Power).await;
        assert_eq!(fixture.all(&tenant("t")).len(), 1, "seed {seed}");
    }
}
