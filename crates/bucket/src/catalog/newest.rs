//! Finds the newest catalog version, normally without a LIST request.
//!
//! The *floor* is the highest version that has been garbage collected. Version numbers above the
//! floor have no gaps, so the newest version can be found by probing upward from any of them. The
//! search starts from the cached version or from the *hint*, a small object that holds a recent
//! version number. A version at or below the floor is not a valid starting point even if its
//! manifest exists, because a stalled commit may have created that manifest again after garbage
//! collection (invariant C-4 in `docs/formats/catalog.md`).
//!
//! A version `v` that was the newest less than half of `catalog.deletion_delay` ago cannot have
//! been collected yet. In steady state, the search therefore takes a single request, which checks
//! whether version `v+1` exists.

use std::sync::Arc;

use futures::future::BoxFuture;
use varve_model::TenantId;

use super::error::{CatalogError, Result};
use super::floor::Floor;
use super::format::{self, Hint, MAX_BYTES, Manifest, corrupt};
use super::snapshot::Snapshot;
use super::tenant::{Inner, Tenant};
use crate::paths;

/// Maximum size of the hint.
const MAX_HINT_BYTES: u64 = 4096;
/// Number of catalog versions that are fetched concurrently after a commit conflict.
const CATCH_UP_BATCH: u64 = 4;
/// Maximum number of times that the search for the newest version restarts because garbage
/// collection deleted the version that it found.
const MAX_RESTARTS: u32 = 16;

impl Inner {
    /// Finds the newest catalog version in the bucket. If `strict` is set, always verifies that the
    /// version has not been garbage collected, even if the cached version was confirmed recently.
    pub(crate) fn refresh<'a>(
        &'a self,
        tenant: &'a TenantId,
        state: &'a Tenant,
        strict: bool,
    ) -> BoxFuture<'a, Result<Arc<Snapshot>>> {
        Box::pin(async move {
            let _one_at_a_time = state.refreshing.lock().await;
            self.search(tenant, state, strict).await
        })
    }

    /// Finds the newest version like [`Self::refresh`]. The caller must hold `state.refreshing`.
    pub(crate) async fn search(
        &self,
        tenant: &TenantId,
        state: &Tenant,
        strict: bool,
    ) -> Result<Arc<Snapshot>> {
        self.leaves.suspects.note_read(tenant, self.find_newest(tenant, state, strict).await)
    }

    fn find_newest<'a>(
        &'a self,
        tenant: &'a TenantId,
        state: &'a Tenant,
        strict: bool,
    ) -> BoxFuture<'a, Result<Arc<Snapshot>>> {
        Box::pin(async move {
            self.verify_cache_if_due(tenant, state).await?;
            let mut is_lost = false;
            for _ in 0..MAX_RESTARTS {
                let began_ms = self.clock.now_ms();
                let base = state.cache.lock().newest.clone();
                let (base, trusted) = match base {
                    Some((base, confirmed)) if !strict && self.is_recent(confirmed, began_ms) => {
                        (Some(base), true)
                    }
                    _ => (self.start(tenant, state).await?, false),
                };
                let from = base.as_ref().map_or(0, |b| b.version());
                let (found, confirmed_ms) = self.probe(tenant, from).await?;
                let snapshot = match (found, base) {
                    (Some(manifest), _) => self.snapshot(tenant, manifest),
                    (None, Some(base)) => base,
                    (None, None) if self.has_catalog_marker(tenant).await? => {
                        if is_lost {
                            return Err(CatalogError::Lost { tenant: tenant.clone() });
                        }
                        // The first version may have been committed in the meantime.
                        is_lost = true;
                        continue;
                    }
                    (None, None) => self.snapshot(tenant, empty(tenant)),
                };
                // A missing manifest may be either not yet written or already garbage collected.
                // Rule out the second case by checking that the found version is still above the
                // floor.
                let is_confirmed = if trusted {
                    self.is_recent(began_ms, self.clock.now_ms())
                } else {
                    let floor = self.read_floor(tenant, state).await?;
                    floor.version < snapshot.version() || floor.version == 0
                };
                if is_confirmed {
                    self.leaves.files.get().iter().for_each(|files| files.prune(&snapshot));
                    let mut cached = state.cache.lock();
                    cached.remember(snapshot.clone(), confirmed_ms);
                    return Ok(snapshot);
                }
                state.cache.lock().invalidate();
            }
            let path = paths::catalog(tenant);
            Err(corrupt(
                &path,
                format!(
                    "failed to find the newest catalog version: in each of {MAX_RESTARTS} \
                     attempts, the version found had already been garbage collected"
                ),
            ))
        })
    }

    /// Returns whether a version that was the newest at `then` is certain not to have been garbage
    /// collected by `now`.
    fn is_recent(&self, then: i64, now: i64) -> bool {
        (0..self.config.deletion_delay.as_ms() / 2).contains(&now.saturating_sub(then))
    }

    /// Returns a version that has not been garbage collected, as the starting point of the search.
    /// Returns `None` if the search must start from version 0.
    async fn start(&self, tenant: &TenantId, state: &Tenant) -> Result<Option<Arc<Snapshot>>> {
        let cached = state.cache.lock().newest.clone();
        let (hint, floor) = match &cached {
            Some((snapshot, _)) => (snapshot.version(), self.read_floor(tenant, state).await?),
            None => self.hint(tenant, state).await?,
        };
        if hint > floor.version {
            if let Some((snapshot, _)) = cached.filter(|(s, _)| s.version() == hint) {
                return Ok(Some(snapshot));
            }
            if let Some(manifest) = self.read_manifest(tenant, hint).await? {
                return Ok(Some(self.snapshot(tenant, manifest)));
            }
        } else if floor.version == 0 {
            return Ok(None);
        }
        self.list_newest(tenant, floor).await
    }

    /// Returns the version number stored in the hint, and the floor.
    pub(crate) async fn hint(&self, tenant: &TenantId, state: &Tenant) -> Result<(u64, Floor)> {
        let Hint { version, floor_sequence, .. } = self.read_hint(tenant).await?;
        Ok((version, self.read_floor_from(tenant, state, floor_sequence).await?))
    }

    /// Reads the hint. A missing or corrupt hint counts as version 0.
    pub(crate) async fn read_hint(&self, tenant: &TenantId) -> Result<Hint> {
        let path = paths::hint(tenant);
        let hint = match self.bucket.get(&path, MAX_HINT_BYTES).await {
            Ok(bytes) => format::decode::<Hint>(&path, &bytes).ok(),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error.into()),
        };
        Ok(hint.unwrap_or(Hint { format: format::write_version(), version: 0, floor_sequence: 0 }))
    }

    /// Finds the newest version with one LIST request. Used if the hint is unusable.
    async fn list_newest(&self, tenant: &TenantId, floor: Floor) -> Result<Option<Arc<Snapshot>>> {
        self.bucket.metrics().catalog_lists.inc();
        let listing = self.bucket.list_dir(&paths::catalog(tenant)).await?;
        let versions = listing.objects.iter().filter_map(|o| {
            paths::manifest_version(o.path.file_name()).filter(|v| *v > floor.version)
        });
        let Some(newest) = versions.max() else {
            // Starting an empty catalog would hide all existing blocks.
            return Err(CatalogError::Lost { tenant: tenant.clone() });
        };
        match self.read_manifest(tenant, newest).await? {
            Some(manifest) => Ok(Some(self.snapshot(tenant, manifest))),
            // The version was garbage collected after the listing, so the search restarts.
            None => Ok(None),
        }
    }

    /// Searches for the newest version above `from`. Returns its manifest, if any, and a timestamp
    /// in milliseconds at which no newer version existed.
    async fn probe(&self, tenant: &TenantId, from: u64) -> Result<(Option<Manifest>, i64)> {
        let (mut low, mut high, mut step) = (from, None, 1);
        let mut best = None;
        let mut missed_ms = self.clock.now_ms();
        loop {
            let next = match high {
                None => low + step,
                Some(high) if high - low > 1 => low + (high - low) / 2,
                Some(_) => return Ok((best, missed_ms)),
            };
            let requested_ms = self.clock.now_ms();
            match self.read_manifest(tenant, next).await? {
                Some(manifest) => {
                    low = next;
                    best = Some(manifest);
                }
                None => {
                    high = Some(next);
                    missed_ms = requested_ms;
                }
            }
            step *= 2;
        }
    }

    /// Returns the newest version after a commit conflict. A newer version is known to exist, so
    /// several versions are fetched concurrently.
    pub(crate) async fn catch_up(
        &self,
        tenant: &TenantId,
        state: &Tenant,
    ) -> Result<Arc<Snapshot>> {
        let cached = state.cache.lock().newest.clone();
        let Some((mut newest, confirmed)) = cached else {
            return self.refresh(tenant, state, false).await;
        };
        loop {
            let requested_ms = self.clock.now_ms();
            let next = newest.version() + 1;
            let found =
                (next..next + CATCH_UP_BATCH).map(|version| self.read_manifest(tenant, version));
            let found = futures::future::try_join_all(found).await?;
            let all = found.iter().all(Option::is_some);
            // Stop at the first missing version. A gap only means that the concurrent requests
            // raced with new commits.
            if let Some(last) = found.into_iter().map_while(|m| m).last() {
                newest = self.snapshot(tenant, last);
            }
            // If the cached version was not confirmed recently, the fetched version numbers may
            // already have been garbage collected, and their manifests may be leftovers of stalled
            // commits. Fall back to a full search.
            if !self.is_recent(confirmed, self.clock.now_ms()) {
                return self.refresh(tenant, state, true).await;
            }
            if !all {
                state.cache.lock().remember(newest.clone(), requested_ms);
                return Ok(newest);
            }
        }
    }

    pub(crate) async fn read_manifest(
        &self,
        tenant: &TenantId,
        version: u64,
    ) -> Result<Option<Manifest>> {
        let path = paths::manifest(tenant, version);
        match self.bucket.get(&path, MAX_BYTES).await {
            Ok(bytes) => Manifest::decode(&path, tenant.as_str(), version, &bytes).map(Some),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn snapshot(&self, tenant: &TenantId, manifest: Manifest) -> Arc<Snapshot> {
        Arc::new(Snapshot::new(tenant.clone(), manifest, self.leaves.clone()))
    }

    /// Reads a specific version that is not cached.
    pub(crate) fn read_at<'a>(
        &'a self,
        tenant: &'a TenantId,
        state: &'a Tenant,
        version: u64,
    ) -> BoxFuture<'a, Result<Arc<Snapshot>>> {
        Box::pin(async move {
            if version == 0 {
                return Ok(self.snapshot(tenant, empty(tenant)));
            }
            // Versions above a recently confirmed one cannot have been garbage collected.
            let above = state.cache.lock().newest.as_ref().is_some_and(|(newest, confirmed)| {
                version > newest.version() && self.is_recent(*confirmed, self.clock.now_ms())
            });
            let manifest = self.read_manifest(tenant, version).await?;
            // Read the floor (the highest garbage collected version) after the manifest. A manifest
            // at or below the floor may be the leftover of a stalled commit, so its existence does
            // not prove that the version is valid.
            let floor = match &manifest {
                Some(_) if above => Floor::default(),
                _ => self.read_floor(tenant, state).await?,
            };
            let tenant_id = tenant.clone();
            match manifest {
                _ if version <= floor.version => {
                    let floor = floor.version;
                    Err(CatalogError::VersionGone { tenant: tenant_id, version, floor })
                }
                None => Err(CatalogError::NoSuchVersion { tenant: tenant_id, version }),
                Some(manifest) => {
                    let snapshot = self.snapshot(tenant, manifest);
                    state.cache.lock().keep(snapshot.clone());
                    Ok(snapshot)
                }
            }
        })
    }

    /// Updates the hint, which points readers to a recent version. Failures are only logged,
    /// because the hint is just an optimization.
    pub(crate) async fn write_hint(&self, tenant: &TenantId, version: u64, floor: Floor) {
        let hint =
            Hint { format: format::write_version(), version, floor_sequence: floor.sequence };
        let Ok(bytes) = format::encode(&hint) else { return };
        if let Err(error) = self.bucket.put(&paths::hint(tenant), bytes).await {
            tracing::debug!(%error, %tenant, "failed to write the latest-version hint of the catalog");
        }
    }
}

/// Returns the empty manifest of version 0.
pub(super) fn empty(tenant: &TenantId) -> Manifest {
    Manifest {
        format: format::write_version(),
        tenant: tenant.to_string(),
        version: 0,
        token: String::new(),
        created_ms: 0,
        causes: Vec::new(),
        leaves: Vec::new(),
        fresh: Vec::new(),
        raw_horizon: None,
        deletions: Vec::new(),
    }
}
