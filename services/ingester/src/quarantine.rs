//! Moves damaged files to the `quarantine` directory, where an operator can inspect them.
//!
//! Each entry of that directory is named after the time of the move, in milliseconds since the
//! epoch, and its origin: `1798283140564-replica-65601` or `1798283140564-wal`. Entries are deleted
//! after a week. If the disk runs out of space earlier, only the empty entries remain, so that the
//! damage is still reported.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use varve_disk::Disk;
use varve_runtime::Clock;

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::scope::blocking;

/// How long quarantined files are kept, in milliseconds.
const RETENTION_MS: i64 = 7 * 24 * 3_600_000;
/// How long a quarantined entry is reported as a problem, in milliseconds.
const REPORT_MS: i64 = 3_600_000;
/// Interval between checks of the quarantine directory while it has entries.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The quarantine directory of an ingester.
pub(crate) struct Quarantine {
    pub dir: PathBuf,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    /// The names of the entries at the last check.
    entries: Mutex<Vec<String>>,
}

impl Quarantine {
    /// Opens the directory `dir`, which need not exist. This call blocks.
    pub(crate) fn open(disk: Arc<dyn Disk>, clock: Arc<dyn Clock>, dir: PathBuf) -> Self {
        let entries = Mutex::new(disk.list(&dir).unwrap_or_default());
        Self { dir, disk, clock, entries }
    }

    /// Moves the files in `from` to a new entry. The move is durable on return. This call blocks.
    pub(crate) fn add(&self, from: &Path, origin: &str) -> Result<()> {
        let name = format!("{}-{origin}", self.clock.now_ms());
        let to = self.dir.join(&name);
        let move_files = || {
            let files = list_if_exists(&*self.disk, from)?;
            self.disk.create_dir_all(&to)?;
            files.iter().try_for_each(|file| self.disk.rename(&from.join(file), &to.join(file)))?;
            self.disk.sync_dir(&to)?;
            if files.is_empty() { Ok(()) } else { self.disk.sync_dir(from) }
        };
        move_files().map_err(IngesterError::io("quarantine", from))?;
        tracing::warn!(from = %from.display(), to = %to.display(), "quarantined damaged files");
        self.entries.lock().push(name);
        Ok(())
    }

    /// Returns the number of entries that were added in the last hour and still exist.
    pub(crate) fn recent_entries(&self) -> usize {
        self.entries.lock().iter().filter(|name| self.age_ms(name) < Some(REPORT_MS)).count()
    }

    /// Deletes the expired entries, and the files of all others if `needs_space` is set. This call
    /// blocks.
    fn expire(&self, needs_space: bool) -> io::Result<()> {
        let mut entries = list_if_exists(&*self.disk, &self.dir)?;
        entries.retain(|name| self.age_ms(name).is_some());
        for name in entries.extract_if(.., |name| self.age_ms(name) > Some(RETENTION_MS)) {
            self.disk.remove_dir_all(&self.dir.join(&name))?;
            tracing::info!(name, "deleted expired quarantined files");
        }
        for entry in entries.iter().filter(|_| needs_space).map(|name| self.dir.join(name)) {
            for path in list_if_exists(&*self.disk, &entry)?.iter().map(|file| entry.join(file)) {
                self.disk.remove(&path).or_else(|_| self.disk.remove_dir_all(&path))?;
                tracing::info!(path = %path.display(), "deleted a quarantined file to free space");
            }
        }
        *self.entries.lock() = entries;
        Ok(())
    }

    fn age_ms(&self, name: &str) -> Option<i64> {
        let added_ms: i64 = name.split('-').next()?.parse().ok()?;
        Some(self.clock.now_ms().saturating_sub(added_ms))
    }
}

/// Lists a directory, treating a missing directory as empty.
pub(crate) fn list_if_exists(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}

impl Ingester {
    /// Quarantines the files of a damaged replica that its group no longer lists, and deletes the
    /// replica's WAL entries.
    pub(crate) async fn quarantine_replica(&self, replica: u64) -> Result<()> {
        let (quarantine, dir) = (Arc::clone(&self.quarantine), self.opener.replica_dir(replica));
        // Purge first. If the process crashes in between, the remaining files are deleted later.
        self.opener.purge(replica).await?;
        blocking("quarantine", move || quarantine.add(&dir, &format!("replica-{replica}"))).await?;
        self.metrics.replicas_quarantined.inc();
        self.opener.remove(replica).await
    }

    /// Deletes quarantined files when they expire or when the disk needs their space. Never returns.
    pub(crate) async fn expire_quarantine(self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.quarantine.entries.lock().is_empty() {
                continue;
            }
            let (quarantine, needs_space) = (Arc::clone(&self.quarantine), self.disk.is_full());
            let expire = move || {
                quarantine.expire(needs_space).map_err(IngesterError::io("clean", &quarantine.dir))
            };
            if let Err(error) = blocking("quarantine", expire).await {
                tracing::debug!(%error, "failed to delete quarantined files");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use varve_disk::SimDisk;
    use varve_runtime::ManualClock;

    use super::*;

    #[test]
    fn damage_is_still_reported_after_its_files_were_deleted_to_free_space() {
        let (disk, replica) = (SimDisk::new(0), Path::new("replica"));
        disk.create_dir_all(replica).unwrap();
        disk.create(&replica.join("chunks")).unwrap().set_len(1 << 20).unwrap();
        let clock = Arc::new(ManualClock::new(0));
        let quarantine =
            Quarantine::open(Arc::new(disk.clone()), clock.clone(), "quarantine".into());
        quarantine.add(replica, "replica-1").unwrap();
        let files = || list_if_exists(&disk, Path::new("quarantine/0-replica-1")).unwrap().len();

        quarantine.expire(false).unwrap();
        assert_eq!((files(), quarantine.recent_entries()), (1, 1));
        quarantine.expire(true).unwrap();
        assert_eq!((files(), quarantine.recent_entries()), (0, 1));
        clock.set(RETENTION_MS + 1);
        quarantine.expire(false).unwrap();
        assert_eq!(disk.list(&quarantine.dir).unwrap(), [""; 0]);
    }
}
