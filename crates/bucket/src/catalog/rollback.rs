//! Handles a catalog that has gone back in time, because the bucket was restored from a backup or
//! because the store let one manifest overwrite another.
//!
//! All other code assumes that a version never changes and that the newest version only increases.
//! A process therefore compares its cached version with the bucket before each commit, and once a
//! minute while it reads. [`Catalog::advance_to`] makes the second assumption true again, so that a
//! version number from before the rollback is never given to newer data.

use std::sync::Arc;

use varve_model::{TenantId, TimeRange, WINDOW_MS};

use super::error::{CatalogError, Result};
use super::tenant::{Inner, Tenant};
use super::{Catalog, CutKey, Snapshot};
use crate::paths;

/// Interval at which a reader compares its cached version with the bucket, in milliseconds.
const VERIFY_INTERVAL_MS: i64 = 60_000;
/// Time after a commit within which ingesters and readers notice that it was overwritten, in
/// milliseconds.
const SETTLE_TIME_MS: i64 = 2 * VERIFY_INTERVAL_MS;

impl Inner {
    /// Discards the tenant's cached versions if the bucket no longer has the newest of them, although
    /// it has not been garbage collected. Usually costs one request.
    pub(crate) async fn verify_cache(&self, tenant: &TenantId, state: &Tenant) -> Result<()> {
        let cached = state.cache.lock().newest.clone();
        if let Some((cached, _)) = cached.filter(|(cached, _)| cached.version() > 0) {
            let is_stored = match self.read_manifest(tenant, cached.version()).await {
                Ok(stored) => stored.is_some_and(|stored| stored.token == cached.manifest().token),
                // The next commit replaces a corrupt manifest with an intact one.
                Err(CatalogError::Corrupt { .. }) => true,
                Err(error) => return Err(error),
            };
            // The cached floor may have been rolled back too.
            if !is_stored
                && self.hint(tenant, &Tenant::default()).await?.1.version < cached.version()
            {
                tracing::warn!(%tenant, version = cached.version(), "the catalog in the bucket has been rolled back or overwritten");
                *state.cache.lock() = Default::default();
                self.bucket.suspect_lost_write();
            }
        }
        state.cache.lock().verified_ms = self.clock.now_ms();
        Ok(())
    }

    /// Runs [`Self::verify_cache`] unless it has run recently.
    pub(crate) async fn verify_cache_if_due(
        &self,
        tenant: &TenantId,
        state: &Tenant,
    ) -> Result<()> {
        let age_ms = self.clock.now_ms().saturating_sub(state.cache.lock().verified_ms);
        match (0..VERIFY_INTERVAL_MS).contains(&age_ms) {
            true => Ok(()),
            false => self.verify_cache(tenant, state).await,
        }
    }
}

impl Catalog {
    /// Returns the version whose samples the heads may skip for a reader of `snapshot`, or 0 if they
    /// must return all samples. Makes no request.
    ///
    /// If the store lets concurrent commits overwrite each other, a head's commit can have the version
    /// number of `snapshot` and still be missing from it. The head needs some time to notice this.
    pub fn settled_version(&self, snapshot: &Snapshot) -> u64 {
        let age_ms = self.0.clock.now_ms().saturating_sub(snapshot.created_ms());
        let is_settled = !self.bucket().has_concurrent_remote_writers()
            || (age_ms >= SETTLE_TIME_MS && self.bucket().suspension().is_none());
        if is_settled { snapshot.version() } else { 0 }
    }

    /// Returns the newest version like [`Catalog::refresh`], but also detects a rollback that has
    /// just happened. Usually costs two requests.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable or the catalog is lost.
    pub async fn reload(&self, tenant: &TenantId) -> Result<Arc<Snapshot>> {
        let state = self.0.tenant(tenant);
        self.0.verify_cache(tenant, &state).await?;
        self.0.refresh(tenant, &state, false).await
    }

    /// Durably records that the loss of a cut has been reported to the operator.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn mark_loss_reported(&self, tenant: &TenantId, cut: CutKey) -> Result<()> {
        Ok(self.bucket().put(&paths::lost_cut(tenant, cut), Default::default()).await?)
    }

    /// Returns whether [`Catalog::mark_loss_reported`] was called for a cut.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn is_loss_reported(&self, tenant: &TenantId, cut: CutKey) -> Result<bool> {
        match self.bucket().head(&paths::lost_cut(tenant, cut)).await {
            Err(error) if error.is_not_found() => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    /// Creates versions without changes until the newest version is at least `version`.
    ///
    /// Each version takes three requests. Skipping numbers would be faster, but would lose the commits
    /// that other processes make in the meantime.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable. The versions that were already created remain.
    pub async fn advance_to(&self, tenant: &TenantId, version: u64) -> Result<()> {
        let state = self.0.tenant(tenant);
        let mut newest = self.0.refresh(tenant, &state, true).await?;
        while newest.version() < version {
            newest = match self.0.fence(&state, &newest).await? {
                Some(fence) => fence,
                None => self.0.refresh(tenant, &state, true).await?,
            };
        }
        self.refresh(tenant).await.map(drop)
    }
}

impl Snapshot {
    /// Estimates the time from which shipped samples may be missing if all later versions were lost,
    /// in milliseconds since the epoch. Returns `i64::MIN` if this version has no blocks.
    ///
    /// Ingesters ship a window after it has ended, so the last two windows may be incomplete.
    /// Samples that arrived out of order may be older still.
    pub fn complete_until_ms(&self) -> i64 {
        let leaves = self.leaves(TimeRange::ALL).map(|leaf| leaf.window_end);
        let ends = leaves.chain(self.fresh(TimeRange::ALL).map(|block| block.range.end));
        ends.max().map_or(i64::MIN, |end| end.saturating_sub(2 * WINDOW_MS))
    }
}
