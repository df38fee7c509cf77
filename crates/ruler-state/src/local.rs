//! The copy of the objects in the data directory, one file each.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, OnceCell};
use varve_disk::{Disk, read_file, write_private_file_atomic};
use varve_runtime::{Watchdog, spawn_blocking};

use crate::StateStore;
use crate::objects::MAX_OBJECT_BYTES;

/// Maximum time before a change is written.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// How long writes may fail before the task is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct LocalCopy {
    loaded: OnceCell<()>,
    /// The sequence number of the last change that is on disk. The lock serializes writes.
    written: tokio::sync::Mutex<u64>,
    pub(crate) changed: Notify,
}

impl StateStore {
    /// Reads the files, unless they have been read before.
    pub(crate) async fn load_local(&self) {
        let load = || async {
            match self.in_directory(read_all).await {
                Ok(files) => {
                    files.into_iter().for_each(|(name, body)| self.merge_replica(&name, body));
                }
                Err(error) => tracing::error!(error, "failed to read the ruler state"),
            }
        };
        self.local.loaded.get_or_init(load).await;
    }

    pub(crate) async fn write_local_loop(&self) {
        let watchdog = Watchdog::start("ruler_state_disk", WRITE_INTERVAL, LONGEST_ROUND);
        loop {
            let _ = tokio::time::timeout(WRITE_INTERVAL, self.local.changed.notified()).await;
            match self.write_local().await {
                Ok(()) => watchdog.completed(),
                Err(error) => {
                    watchdog.failed(&error);
                    tracing::warn!(error, "failed to save the ruler state, retrying");
                    tokio::time::sleep(WRITE_INTERVAL).await;
                }
            }
        }
    }

    /// Writes the objects that have changed. They are durable on success.
    pub(crate) async fn write_local(&self) -> Result<(), String> {
        let mut written = self.local.written.lock().await;
        let expired = self.objects.lock().expire(self.deps.clock.now_ms());
        let changes = self.objects.lock().changes(*written);
        if changes.is_empty() && expired.is_empty() {
            return Ok(());
        }
        let sequence = changes.last().map_or(*written, |(_, object)| object.sequence);
        let write = move |disk: &dyn Disk, dir: &Path| {
            disk.create_dir_all(dir)?;
            for name in expired {
                // A remaining file expires again after the next start.
                let _ = disk.remove(&dir.join(name));
            }
            changes.iter().try_for_each(|(name, object)| {
                write_private_file_atomic(disk, &dir.join(name), &object.body)
            })
        };
        self.in_directory(write).await?;
        *written = sequence;
        Ok(())
    }

    /// Runs blocking `work` on the directory, or returns the default value if there is none.
    async fn in_directory<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let Some((disk, dir)) = &self.deps.directory else { return Ok(T::default()) };
        let (disk, path) = (Arc::clone(disk), dir.clone());
        let result = spawn_blocking(move || work(&*disk, &path)).await.map_err(io::Error::other);
        result.flatten().map_err(|error| format!("{}: {error}", dir.display()))
    }
}

fn read_all(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<(String, Bytes)>> {
    let names = match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        result => result?,
    };
    let read = |name: String| match read_file(disk, &dir.join(&name), MAX_OBJECT_BYTES) {
        Ok(body) => Some((name, Bytes::from(body))),
        Err(error) => {
            tracing::error!(name, %error, "failed to read a file of the ruler state, ignoring it");
            None
        }
    };
    Ok(names.into_iter().filter_map(read).collect())
}
