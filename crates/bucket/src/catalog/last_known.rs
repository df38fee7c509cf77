//! The last known catalog version of each tenant, which queries use while the bucket is
//! unavailable. The version is kept in memory and in a local file that survives restarts.
//!
//! With each lookup, the caller passes an *epoch*, a number that this module only compares for
//! equality. A cached version is returned only if it was cached under the same epoch. The caller
//! can therefore invalidate the cached version by changing the epoch.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use varve_disk::{Disk, RealDisk, read_file, write_file_atomic};
use varve_model::TenantId;
use varve_runtime::spawn_blocking;

use super::format::{self, MAX_BYTES, Manifest};
use super::{Catalog, Result, Snapshot};
use crate::paths;

/// How long a query waits for the bucket before it falls back to the last known version.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between attempts to reach an unavailable bucket.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A process's cache of the last known catalog version of each tenant.
pub struct LastKnown {
    catalog: Catalog,
    dir: PathBuf,
    tenants: Mutex<HashMap<TenantId, Arc<Entry>>>,
}

/// The catalog version returned by [`LastKnown::latest`].
pub struct LatestSnapshot {
    /// The catalog version.
    pub snapshot: Arc<Snapshot>,
    /// Whether the bucket confirmed that this is the newest version.
    pub is_confirmed: bool,
}

#[derive(Default)]
struct Entry {
    /// The last known version, and the epoch in which it was seen as the newest version.
    known: Mutex<Option<(u64, Arc<Snapshot>)>>,
    /// The epoch and version that were last persisted. Locked while the file is being written.
    written: tokio::sync::Mutex<Option<(u64, u64)>>,
    /// Set while a background task polls the unavailable bucket, so that queries need not wait.
    is_waiting: AtomicBool,
}

/// The content of a tenant's file.
#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    bucket: String,
    epoch: u64,
    manifest: Manifest,
}

impl LastKnown {
    /// Creates a cache that persists the versions of `catalog` in `dir`. If the directory is not
    /// writable, the versions are kept in memory only.
    pub fn open(catalog: Catalog, dir: PathBuf) -> Arc<Self> {
        if let Err(error) = RealDisk.create_dir_all(&dir) {
            tracing::warn!(%error, dir = %dir.display(), "failed to create directory, last known catalog versions will not be persisted");
        }
        Arc::new(Self { catalog, dir, tenants: Mutex::default() })
    }

    /// Returns the newest catalog version, like `Catalog::newest`. If the bucket fails or does not
    /// respond within three seconds, returns the last known version instead, provided that it was
    /// cached by a call with the same `epoch`.
    ///
    /// # Errors
    /// Returns the bucket's error if no such version is known.
    pub async fn latest(self: &Arc<Self>, tenant: &TenantId, epoch: u64) -> Result<LatestSnapshot> {
        let entry = self.tenants.lock().get(tenant).cloned();
        let is_waiting = entry.is_some_and(|entry| entry.is_waiting.load(Ordering::SeqCst));
        let mut search = pin!(self.catalog.newest(tenant));
        let found =
            timeout(if is_waiting { Duration::ZERO } else { BUCKET_TIMEOUT }, &mut search).await;
        if !found.as_ref().is_ok_and(bucket_responded)
            && let Some(snapshot) = self.cached_version(tenant, epoch).await
        {
            self.wait_for_bucket(tenant);
            self.catalog.0.leaves.files.get().iter().for_each(|files| files.enable(tenant));
            return Ok(LatestSnapshot { snapshot, is_confirmed: false });
        }
        let snapshot = match found {
            Ok(found) => found?,
            Err(_) => search.await?,
        };
        self.remember(epoch, &snapshot);
        Ok(LatestSnapshot { snapshot, is_confirmed: true })
    }

    /// Removes the last known version of `tenant` from memory and from the disk.
    ///
    /// # Errors
    /// Fails if the tenant's file cannot be removed.
    pub async fn wipe(&self, tenant: &TenantId) -> io::Result<()> {
        let entry = self.tenants.lock().remove(tenant).unwrap_or_default();
        // Wait for a write of the file that is in flight, and cancel the queued writes.
        let _written = entry.written.lock().await;
        *entry.known.lock() = None;
        let path = self.path(tenant);
        match spawn_blocking(move || std::fs::remove_file(path)).await? {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    fn entry(&self, tenant: &TenantId) -> Arc<Entry> {
        Arc::clone(self.tenants.lock().entry(tenant.clone()).or_default())
    }

    fn remember(self: &Arc<Self>, epoch: u64, snapshot: &Arc<Snapshot>) {
        if !self.catalog.0.is_tracked(snapshot.tenant()) {
            return;
        }
        let entry = self.entry(snapshot.tenant());
        let before = entry.known.lock().replace((epoch, Arc::clone(snapshot)));
        if before.is_none_or(|(e, before)| (e, before.version()) != (epoch, snapshot.version())) {
            varve_runtime::spawn(Arc::clone(self).persist(entry));
        }
    }

    async fn cached_version(
        self: &Arc<Self>,
        tenant: &TenantId,
        epoch: u64,
    ) -> Option<Arc<Snapshot>> {
        let known = self.tenants.lock().get(tenant).and_then(|entry| entry.known.lock().clone());
        let known = match known {
            Some(known) => Some(known),
            None => {
                let (all, tenant) = (Arc::clone(self), tenant.clone());
                spawn_blocking(move || all.read(&tenant)).await.ok()?
            }
        };
        let (_, known) = known.filter(|(of, _)| *of == epoch)?;
        // A commit in this process may have seen a later version.
        let later = self.catalog.0.tenant(tenant).cache.lock().newest.clone();
        let later = later.map(|(later, _)| later).filter(|later| later.version() > known.version());
        Some(later.unwrap_or(known)).inspect(|snapshot| self.remember(epoch, snapshot))
    }

    fn wait_for_bucket(&self, tenant: &TenantId) {
        let (entry, catalog, tenant) = (self.entry(tenant), self.catalog.clone(), tenant.clone());
        if entry.is_waiting.swap(true, Ordering::SeqCst) {
            return;
        }
        varve_runtime::spawn(async move {
            while !bucket_responded(&catalog.newest(&tenant).await) {
                sleep(RETRY_INTERVAL).await;
            }
            entry.is_waiting.store(false, Ordering::SeqCst);
        });
    }

    /// Writes a tenant's last known version to its file, unless the file is up to date.
    async fn persist(self: Arc<Self>, entry: Arc<Entry>) {
        let mut written = entry.written.lock().await;
        let Some((epoch, snapshot)) = entry.known.lock().clone() else { return };
        let now = (epoch, snapshot.version());
        if written.replace(now) != Some(now)
            && let Ok(Err(error)) = spawn_blocking(move || self.write(epoch, &snapshot)).await
        {
            tracing::debug!(%error, "failed to persist the last known catalog version");
        }
    }

    fn write(&self, epoch: u64, snapshot: &Snapshot) -> io::Result<()> {
        let bucket = self.catalog.bucket().url().to_owned();
        let record = Record {
            format: format::write_version(),
            bucket,
            epoch,
            manifest: snapshot.manifest().clone(),
        };
        let bytes = format::pack(&record).map_err(io::Error::other)?;
        write_file_atomic(&RealDisk, &self.path(snapshot.tenant()), &bytes)?;
        if let Some(files) = self.catalog.0.leaves.files.get() {
            files.limit.record_write(bytes.len());
        }
        Ok(())
    }

    fn read(&self, tenant: &TenantId) -> Option<(u64, Arc<Snapshot>)> {
        let bytes = read_file(&RealDisk, &self.path(tenant), MAX_BYTES).ok()?;
        let Record { bucket, epoch, manifest, .. } =
            format::decode(&paths::catalog(tenant), &bytes).ok()?;
        let is_own = bucket == self.catalog.bucket().url() && manifest.tenant == tenant.as_str();
        is_own.then(|| (epoch, self.catalog.0.snapshot(tenant, manifest)))
    }

    fn path(&self, tenant: &TenantId) -> PathBuf {
        self.dir.join(format!("{tenant}.json.zst"))
    }
}

/// Returns whether the bucket responded, with either a result or a permanent error.
fn bucket_responded<T>(result: &Result<T>) -> bool {
    !result.as_ref().is_err_and(|error| error.kind().is_retryable())
}
