//! The cluster state in a node's data directory.
//!
//! `cluster.json` preserves the node's identity across restarts, even if no other node is
//! reachable. `checkpoints.json` is used to detect that the directory was restored from a backup.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::timeout;
use varve_disk::{Disk, read_file, write_file_atomic, write_private_file_atomic};
use varve_runtime::spawn_blocking;

use crate::Table;
use crate::checkpoint::Checkpoints;

/// Size limit for reading these files, which is larger than any possible table.
const MAX_BYTES: u64 = 64 << 20;
/// File name of the checkpoints.
const CHECKPOINTS_FILE: &str = "checkpoints.json";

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
    /// Locked while `cluster.json` is being written.
    writing: Arc<Mutex<()>>,
}

#[derive(Serialize, Deserialize)]
struct ClusterFile {
    /// The data directory's ID.
    #[serde(rename = "folder")]
    data_dir_id: String,
    /// The last cluster table that the node adopted; absent until it has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    table: Option<serde_json::Value>,
}

impl DataDir {
    /// Reads `cluster.json` in `dir`, or creates it with the ID `new_id`. Also returns the saved
    /// table.
    ///
    /// # Errors
    /// Returns a message with the file path and the cause.
    pub(crate) async fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        new_id: String,
    ) -> Result<(Self, Option<Table>), String> {
        let path = dir.join("cluster.json");
        let with_path =
            |e: &dyn std::fmt::Display| format!("failed to load {}: {e}", path.display());
        let Some(bytes) = read(&disk, path.clone()).await.map_err(|e| with_path(&e))? else {
            let data_dir = Self { disk, path: path.clone(), id: new_id, writing: Arc::default() };
            let saved = data_dir.save(None).await;
            saved.map_err(|e| format!("failed to create {}: {e}", path.display()))?;
            return Ok((data_dir, None));
        };
        let content: ClusterFile = serde_json::from_slice(&bytes).map_err(|e| with_path(&e))?;
        let table = content.table.map(|table| Table::decode(table.to_string().as_bytes()));
        let table = table.transpose().map_err(|e| with_path(&e))?;
        let id = content.data_dir_id;
        let data_dir = Self { disk, path: path.clone(), id, writing: Arc::default() };
        // Earlier builds created the file readable by all users.
        if let Err(error) = data_dir.save_promptly(table.as_ref()).await {
            tracing::warn!(%error, path = %path.display(), "failed to restrict the file's permissions");
        }
        Ok((data_dir, table))
    }

    /// Like [`Self::save`], but fails if the disk is too slow. The write may still finish later.
    pub(crate) async fn save_promptly(&self, table: Option<&Table>) -> io::Result<()> {
        timeout(SAVE_TIMEOUT, self.save(table)).await.unwrap_or_else(|_| Err(disk_too_slow()))
    }

    /// Saves the table to `cluster.json`. It is durable on return. Only the file's owner can read
    /// it, because the table contains the cluster secret.
    async fn save(&self, table: Option<&Table>) -> io::Result<()> {
        let table = table.map(serde_json::to_value).transpose()?;
        let bytes = serde_json::to_vec(&ClusterFile { data_dir_id: self.id.clone(), table })?;
        let (disk, path) = (Arc::clone(&self.disk), self.path.clone());
        let writing = Arc::clone(&self.writing).try_lock_owned().map_err(|_| disk_too_slow())?;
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

    /// Removes the node's identity, so that the next process in this directory joins as a new node.
    pub(crate) async fn leave(&self) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let (disk, path) = (Arc::clone(&self.disk), self.path.clone());
        blocking(move || disk.remove(&path).and_then(|()| disk.sync_parent(&path))).await
    }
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
