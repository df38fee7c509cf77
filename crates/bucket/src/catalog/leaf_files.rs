//! Copies of catalog leaves on local disk, which survive a restart.
//!
//! A tenant has at most one file per window. A file is used only if it has the hash that the manifest
//! records, so a damaged, outdated or foreign file is a cache miss. Files therefore need no sync.
//!
//! A copy could hide that the bucket has lost the leaf. A tenant's files are therefore read only after
//! they were compared with the bucket, or if the bucket is unavailable.
//!
//! Compaction and retention empty old windows. Their files are removed when a newer file is written.

use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use varve_disk::{RealDisk, read_file};
use varve_model::{TenantId, TimeRange};
use varve_runtime::spawn_blocking;

use super::disk_limit::DiskLimit;
use super::format::LeafRef;
use super::{Catalog, Snapshot};

/// The leaf files of all tenants.
pub(crate) struct LeafFiles {
    dir: PathBuf,
    /// The size limit of `dir`, which also holds the last known versions.
    pub(crate) limit: Arc<DiskLimit>,
    /// The tenants whose files may be read.
    enabled: Mutex<HashSet<TenantId>>,
    /// The tenants for which a file was written since their last [`Self::prune`].
    written: Mutex<HashSet<TenantId>>,
}

impl Catalog {
    /// Keeps a copy in `dir` of each leaf that is read or written from now on. Only the first call has
    /// an effect. All files in `dir` count toward `catalog.disk_cache_size` and can be evicted.
    pub fn keep_leaves_in(&self, dir: PathBuf) {
        let (enabled, written) = Default::default();
        let limit = Arc::new(DiskLimit::new(dir.clone(), self.config().disk_cache_size.0));
        let files = LeafFiles { dir, limit: Arc::clone(&limit), enabled, written };
        if self.0.leaves.files.set(files).is_ok() {
            drop(spawn_blocking(move || limit.evict()));
        }
    }
}

impl LeafFiles {
    /// Allows reads of a tenant's files.
    pub(crate) fn enable(&self, tenant: &TenantId) {
        self.enabled.lock().insert(tenant.clone());
    }

    /// Returns the unverified content of the file for the leaf's window.
    pub(crate) async fn read(&self, tenant: &TenantId, leaf: &LeafRef) -> Option<Vec<u8>> {
        if !self.enabled.lock().contains(tenant) {
            return None;
        }
        let (path, size) = (self.tenant_dir(tenant).join(file_name(leaf)), leaf.size);
        spawn_blocking(move || read_file(&RealDisk, &path, size).ok()).await.ok()?
    }

    /// Replaces the file for the leaf's window in the background.
    pub(crate) fn write(&self, tenant: &TenantId, leaf: &LeafRef, bytes: Bytes) {
        let (dir, name) = (self.tenant_dir(tenant), file_name(leaf));
        self.written.lock().insert(tenant.clone());
        let (limit, size) = (Arc::clone(&self.limit), bytes.len());
        drop(spawn_blocking(move || {
            let written = fs::create_dir_all(&dir).and_then(|()| fs::write(dir.join(name), bytes));
            if let Err(error) = written {
                tracing::debug!(%error, "failed to save a catalog leaf on local disk");
            }
            limit.record_write(size);
        }));
    }

    /// Removes the files of the windows that have no blocks in `newest`, in the background. Does
    /// nothing unless a file was written for the tenant since the last call.
    pub(crate) fn prune(&self, newest: &Snapshot) {
        if self.written.lock().remove(newest.tenant()) {
            drop(spawn_blocking(self.removal(newest.tenant(), newest.leaves(TimeRange::ALL))));
        }
    }

    /// Removes a tenant's files, except for the windows of `leaves`.
    pub(crate) async fn retain(&self, tenant: &TenantId, leaves: &[&LeafRef]) {
        let remove = self.removal(tenant, leaves.iter().copied());
        let _ = spawn_blocking(remove).await;
    }

    /// Returns a blocking function that removes a tenant's files, except for the windows of `kept`.
    fn removal<'a>(
        &self,
        tenant: &TenantId,
        kept: impl Iterator<Item = &'a LeafRef>,
    ) -> Box<dyn FnOnce() + Send> {
        let names: HashSet<String> = kept.map(file_name).collect();
        let dir = self.tenant_dir(tenant);
        Box::new(move || {
            for file in fs::read_dir(dir).into_iter().flatten().flatten() {
                if !file.file_name().to_str().is_some_and(|name| names.contains(name)) {
                    let _ = fs::remove_file(file.path());
                }
            }
        })
    }

    fn tenant_dir(&self, tenant: &TenantId) -> PathBuf {
        self.dir.join(format!("{tenant}.leaves"))
    }
}

fn file_name(leaf: &LeafRef) -> String {
    format!("{}.json.zst", leaf.window_end)
}
