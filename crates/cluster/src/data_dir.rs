//! The cluster state in a node's data directory.
//!
//! `cluster.json` preserves the node's identity across restarts, even if no other node is
//! reachable. `checkpoints.json` is used to detect that the directory was restored from a backup.
//!
//! The ingester's replicas belong to that identity, so each side records the other. The file
//! `owner` in the ingester's directory holds the ID, and `cluster.json` records that the file
//! exists. If one of them is lost, the other reveals it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;
use ulid::Ulid;
use varve_disk::{Disk, read_file, write_file_atomic, write_private_file_atomic};
use varve_runtime::spawn_blocking;

use crate::Table;
use crate::checkpoint::Checkpoints;

/// Size limit for reading these files, which is larger than any possible table.
const MAX_BYTES: u64 = 64 << 20;
/// File name of the checkpoints.
const CHECKPOINTS_FILE: &str = "checkpoints.json";
/// Name of the file in the ingester's directory that holds the data directory's ID.
const OWNER_FILE: &str = "owner";
/// Name of the file that holds the data directory's ID after its node was drained.
const DRAINED_FILE: &str = "drained";
/// Name of the file that exists while the bucket may record a clean shutdown of this node.
const STOPPED_EMPTY_FILE: &str = "stopped-empty";

/// How long a new table waits to be saved before it takes effect anyway. A node with a stalled disk
/// must keep reporting and following the table.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster files in a node's data directory.
#[derive(Clone)]
pub(crate) struct DataDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The data directory's ID, a ULID.
    pub(crate) id: String,
    owner_path: PathBuf,
    /// Whether the ingester's directory may hold replicas that the cluster depends on.
    has_replicas: Arc<AtomicBool>,
    /// Whether the ingester's directory was missing or empty at startup, despite `has_replicas`.
    pub(crate) has_lost_replicas: bool,
    /// Locked while `cluster.json` is being written.
    writing: Arc<Mutex<()>>,
}

#[derive(Default, Serialize, Deserialize)]
struct ClusterFile {
    /// The data directory's ID.
    #[serde(rename = "folder")]
    data_dir_id: String,
    #[serde(default)]
    has_replicas: bool,
    /// The last cluster table that the node adopted; absent until it has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    table: Option<serde_json::Value>,
}

impl DataDir {
    /// Reads `cluster.json` in `dir`, or creates it with the ID `new_id`. Also returns the saved
    /// table. A missing or corrupt file is restored if `ingester_dir` records the ID.
    ///
    /// # Errors
    /// Returns a message with the file path and the cause.
    pub(crate) async fn open(
        disk: Arc<dyn Disk>,
        (dir, ingester_dir): (&Path, &Path),
        new_id: String,
    ) -> Result<(Self, Option<Table>), String> {
        let (path, owner_path) = (dir.join("cluster.json"), ingester_dir.join(OWNER_FILE));
        let failed = |path: &Path, e: &dyn std::fmt::Display| {
            format!("failed to load {}: {e}", path.display())
        };
        let owner = read(&disk, owner_path.clone()).await.map_err(|e| failed(&owner_path, &e))?;
        let owner =
            owner.and_then(|id| String::from_utf8(id).ok()).filter(|id| id.parse::<Ulid>().is_ok());
        let bytes = read(&disk, path.clone()).await.map_err(|e| failed(&path, &e))?;
        let parsed = bytes.map(|bytes| serde_json::from_slice::<ClusterFile>(&bytes));
        let is_saved = matches!(parsed, Some(Ok(_)));
        let saved_id = match &parsed {
            Some(Ok(content)) => Some(content.data_dir_id.as_str()),
            _ => owner.as_deref(),
        };
        check_not_drained(&disk, dir, saved_id).await?;
        let content = match (parsed, &owner) {
            (Some(Ok(content)), _) => content,
            (_, Some(owner)) => {
                tracing::warn!(path = %path.display(), "restoring the node's identity, because its file is missing or corrupt");
                ClusterFile { data_dir_id: owner.clone(), has_replicas: true, table: None }
            }
            (None, None) => ClusterFile { data_dir_id: new_id, ..ClusterFile::default() },
            (Some(Err(error)), None) => {
                let remedy = "restore the file, or delete it to join as a new node";
                return Err(failed(&path, &format_args!("{error}; {remedy}")));
            }
        };
        let ClusterFile { data_dir_id: id, has_replicas, table } = content;
        if let Some(owner) = owner.as_ref().filter(|owner| **owner != id) {
            return Err(format!(
                "{} belongs to data directory {owner}, but {} has the ID {id}; check that the \
                 right volumes are mounted. If cluster.json or the owner file is corrupt, delete it",
                ingester_dir.display(),
                path.display()
            ));
        }
        let table = table.map(|table| Table::decode(table.to_string().as_bytes()));
        let table = table.transpose().map_err(|e| failed(&path, &e))?;
        let data_dir = Self {
            disk,
            path: path.clone(),
            id,
            owner_path,
            has_replicas: Arc::new(has_replicas.into()),
            has_lost_replicas: has_replicas && owner.is_none(),
            writing: Arc::default(),
        };
        if !is_saved {
            let saved = data_dir.save(None).await;
            saved.map_err(|e| format!("failed to create {}: {e}", path.display()))?;
        } else {
            // A killed process may have renamed the file without syncing the directory.
            let (disk, file) = (Arc::clone(&data_dir.disk), path.clone());
            blocking(move || disk.sync_parent(&file)).await.map_err(|e| failed(&path, &e))?;
            // A copy of the data directory may have lost the permissions that protect the secret.
            let (disk, file) = (Arc::clone(&data_dir.disk), path.clone());
            if let Err(error) = blocking(move || disk.deny_others(&file)).await {
                tracing::warn!(%error, path = %path.display(), "failed to restrict permissions; other users may be able to read the cluster secret");
            }
        }
        Ok((data_dir, table))
    }

    /// Records whether the ingester's directory may hold replicas, and saves `table`. Both are
    /// durable on return.
    pub(crate) async fn set_has_replicas(
        &self,
        has_replicas: bool,
        table: Option<&Table>,
    ) -> io::Result<()> {
        if self.has_replicas.load(Ordering::Relaxed) == has_replicas && !self.has_lost_replicas {
            return Ok(());
        }
        let writing = Arc::clone(&self.writing).lock_owned().await;
        let (disk, path, id) = (Arc::clone(&self.disk), self.owner_path.clone(), self.id.clone());
        blocking(move || write_file_atomic(&*disk, &path, id.as_bytes())).await?;
        self.has_replicas.store(has_replicas, Ordering::Relaxed);
        self.write(table, writing).await
    }

    /// Like [`Self::save`], but fails if the disk is too slow. The write may still finish later.
    pub(crate) async fn save_promptly(&self, table: Option<&Table>) -> io::Result<()> {
        timeout(SAVE_TIMEOUT, self.save(table)).await.unwrap_or_else(|_| Err(disk_too_slow()))
    }

    /// Saves the table to `cluster.json`. It is durable on return. Only the file's owner can read
    /// it, because the table contains the cluster secret.
    async fn save(&self, table: Option<&Table>) -> io::Result<()> {
        let writing = Arc::clone(&self.writing).try_lock_owned().map_err(|_| disk_too_slow())?;
        self.write(table, writing).await
    }

    async fn write(&self, table: Option<&Table>, writing: OwnedMutexGuard<()>) -> io::Result<()> {
        let bytes = serde_json::to_vec(&ClusterFile {
            data_dir_id: self.id.clone(),
            has_replicas: self.has_replicas.load(Ordering::Relaxed),
            table: table.map(serde_json::to_value).transpose()?,
        })?;
        let (disk, path) = (Arc::clone(&self.disk), self.path.clone());
        blocking(move || {
            let _writing = writing;
            write_private_file_atomic(&*disk, &path, &bytes)
        })
        .await
    }

    /// Loads the saved checkpoints. Returns an empty map if the file does not exist.
    ///
    /// # Errors
    /// Returns a message with the file path and the cause.
    pub(crate) async fn checkpoints(&self) -> Result<Checkpoints, String> {
        let path = self.path.with_file_name(CHECKPOINTS_FILE);
        let with_path =
            |e: &dyn std::fmt::Display| format!("failed to load {}: {e}", path.display());
        match read(&self.disk, path.clone()).await.map_err(|e| with_path(&e))? {
            Some(bytes) => serde_json::from_slice(&bytes).map_err(|e| with_path(&e)),
            None => Ok(Checkpoints::default()),
        }
    }

    /// Saves the checkpoints. They are durable on return.
    pub(crate) async fn save_checkpoints(&self, checkpoints: &Checkpoints) -> io::Result<()> {
        let bytes = serde_json::to_vec(checkpoints)?;
        let (disk, path) = (Arc::clone(&self.disk), self.path.with_file_name(CHECKPOINTS_FILE));
        blocking(move || write_file_atomic(&*disk, &path, &bytes)).await
    }

    /// Returns whether the bucket may record a clean shutdown of this node.
    ///
    /// # Errors
    /// Returns a message with the file path and the cause.
    pub(crate) async fn has_stopped_empty(&self) -> Result<bool, String> {
        let path = self.path.with_file_name(STOPPED_EMPTY_FILE);
        let content = read(&self.disk, path.clone()).await;
        Ok(content.map_err(|e| format!("failed to load {}: {e}", path.display()))?.is_some())
    }

    /// Sets the result of [`Self::has_stopped_empty`]. The value `true` is durable on return.
    pub(crate) async fn set_stopped_empty(&self, stopped_empty: bool) -> io::Result<()> {
        let (disk, path) = (Arc::clone(&self.disk), self.path.with_file_name(STOPPED_EMPTY_FILE));
        blocking(move || match stopped_empty {
            true => write_file_atomic(&*disk, &path, b"\n"),
            false => disk.remove(&path),
        })
        .await
    }

    /// Returns an error message if the data directory has disappeared. `cluster.json` is replaced
    /// atomically, so it is missing only if the directory was deleted or moved.
    pub(crate) async fn missing_error(&self) -> Option<String> {
        let (disk, path) = (Arc::clone(&self.disk), self.path.clone());
        let stat = blocking(move || disk.stat(&path)).await;
        let name = self.path.parent().unwrap_or(&self.path).display();
        stat.is_err_and(|error| error.kind() == io::ErrorKind::NotFound).then(|| {
            format!("the data directory {name} was deleted or moved while the process was running")
        })
    }

    /// Records the drain, and then removes the node's identity. No process starts in this directory
    /// until an operator deletes the record. The next process then joins as a new node.
    pub(crate) async fn leave(&self) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let (disk, id) = (Arc::clone(&self.disk), self.id.clone());
        let path = self.path.with_file_name(DRAINED_FILE);
        blocking(move || write_file_atomic(&*disk, &path, id.as_bytes())).await?;
        let (disk, paths) = (Arc::clone(&self.disk), [self.path.clone(), self.owner_path.clone()]);
        // A leftover owner file restores the old ID, which is harmless after the node has left.
        let remove = move |path: &PathBuf| match disk.remove(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| disk.sync_parent(path)),
        };
        blocking(move || paths.iter().try_for_each(remove)).await
    }
}

/// Fails if the node of the data directory `dir` was drained. `id` is the directory's saved ID.
async fn check_not_drained(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    id: Option<&str>,
) -> Result<(), String> {
    let path = dir.join(DRAINED_FILE);
    let drained = read(disk, path.clone()).await;
    let drained = drained.map_err(|e| format!("failed to load {}: {e}", path.display()))?;
    // Release 0.1.0 ignores the file, so it may have joined under a new ID after a rollback.
    if drained.is_some_and(|drained| id.is_none_or(|id| id.as_bytes() == drained.as_slice())) {
        return Err(format!(
            "the node of this data directory was drained and has left its cluster. To join as a \
             new node, delete {} or start with an empty data directory",
            path.display()
        ));
    }
    Ok(())
}

fn disk_too_slow() -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        format!("the disk did not finish within {SAVE_TIMEOUT:?}"),
    )
}

/// Reads a whole file. Returns `None` if it does not exist.
async fn read(disk: &Arc<dyn Disk>, path: PathBuf) -> io::Result<Option<Vec<u8>>> {
    let disk = Arc::clone(disk);
    blocking(move || match read_file(&*disk, &path, MAX_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    })
    .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await.unwrap_or_else(|e| Err(io::Error::other(e)))
}
