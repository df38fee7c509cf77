//! The [`Catalog`] handle and its cached per-tenant state.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use ulid::Ulid;
use varve_model::TenantId;
use varve_runtime::{Clock, random_bytes};

use super::error::{CatalogError, Result};
use super::floor::Floor;
use super::leaves::Leaves;
use super::queue::Queue;
use super::snapshot::{Pin, Snapshot};
use super::{CatalogConfig, Change, CommitOutcome};
use crate::{Bucket, paths};

/// Number of older versions that are cached for in-flight queries that pinned them.
const MAX_RECENT_VERSIONS: usize = 16;

/// A function that returns whether a tenant exists.
type TenantFilter = Box<dyn Fn(&TenantId) -> bool + Send + Sync>;

/// A handle to the catalogs of all tenants in a bucket. Clones share their caches.
#[derive(Clone)]
pub struct Catalog(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) bucket: Bucket,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) config: CatalogConfig,
    pub(crate) leaves: Arc<Leaves>,
    tenants: Mutex<HashMap<TenantId, Arc<Tenant>>>,
    tenant_filter: OnceLock<TenantFilter>,
}

/// The cached state of one tenant. Correctness does not depend on the cache: a commit that is based
/// on a stale version detects this and is retried.
#[derive(Default)]
pub(crate) struct Tenant {
    pub(crate) cache: Mutex<VersionCache>,
    /// Held while the newest version is fetched from the bucket.
    pub(crate) refreshing: tokio::sync::Mutex<()>,
    pub(crate) queue: Mutex<Queue>,
    /// Whether the last commit conflicted with another committer.
    pub(crate) contended: AtomicBool,
}

#[derive(Default)]
pub(crate) struct VersionCache {
    /// The newest version seen, and the last time at which it was known to be the newest.
    pub(crate) newest: Option<(Arc<Snapshot>, i64)>,
    pub(crate) floor: Floor,
    /// A time at which no floor object after `floor` existed.
    pub(crate) floor_confirmed_ms: i64,
    /// The last time at which `newest` was compared with the bucket (`rollback.rs`).
    pub(crate) verified_ms: i64,
    recent: VecDeque<Arc<Snapshot>>,
}

impl VersionCache {
    pub(crate) fn remember(&mut self, snapshot: Arc<Snapshot>, confirmed_ms: i64) {
        match &mut self.newest {
            // Concurrent lookups may finish in any order.
            Some((newer, _)) if newer.version() > snapshot.version() => {}
            Some((same, confirmed)) if same.version() == snapshot.version() => {
                *confirmed = confirmed_ms.max(*confirmed);
            }
            newest => {
                if let Some((old, _)) = newest.replace((snapshot, confirmed_ms)) {
                    self.keep(old);
                }
            }
        }
    }

    pub(crate) fn keep(&mut self, snapshot: Arc<Snapshot>) {
        if self.recent.len() >= MAX_RECENT_VERSIONS {
            self.recent.pop_front();
        }
        self.recent.push_back(snapshot);
    }

    /// Discards all cached versions.
    pub(crate) fn invalidate(&mut self) {
        self.newest = None;
        self.recent.clear();
    }

    fn get(&self, version: u64) -> Option<Arc<Snapshot>> {
        let newest = self.newest.iter().map(|(snapshot, _)| snapshot);
        newest.chain(&self.recent).find(|s| s.version() == version).cloned()
    }
}

impl Catalog {
    /// Opens the catalogs in `bucket`. Makes no request.
    pub fn open(bucket: Bucket, clock: Arc<dyn Clock>, config: CatalogConfig) -> Result<Self> {
        config.validate().map_err(CatalogError::Invalid)?;
        let leaves = Arc::new(Leaves::new(bucket.clone(), config.leaf_cache_size.as_usize()));
        let (tenants, tenant_filter) = Default::default();
        let inner = Inner { bucket, clock, config, leaves, tenants, tenant_filter };
        Ok(Self(Arc::new(inner)))
    }

    /// Makes reads leave no state in memory or on disk for a tenant that has no catalog, unless
    /// `exists` returns `true` for the tenant. Only the first call has an effect.
    pub fn set_tenant_filter(&self, exists: impl Fn(&TenantId) -> bool + Send + Sync + 'static) {
        let _ = self.0.tenant_filter.set(Box::new(exists));
    }

    /// Returns the bucket that stores the catalogs.
    pub fn bucket(&self) -> &Bucket {
        &self.0.bucket
    }

    /// Returns the time of the catalog's clock, in milliseconds since the epoch.
    pub fn now_ms(&self) -> i64 {
        self.0.clock.now_ms()
    }

    /// Returns the memory used by the cache of leaves, in bytes.
    pub fn cache_memory(&self) -> usize {
        self.0.leaves.memory()
    }

    /// Returns the catalog settings.
    pub fn config(&self) -> &CatalogConfig {
        &self.0.config
    }

    /// Returns the newest version, or a cached version that was the newest less than
    /// `catalog.max_staleness` ago. An unknown tenant has version 0.
    pub fn newest<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, Result<Arc<Snapshot>>> {
        Box::pin(async move {
            if !self.0.is_tracked(tenant) {
                return self.0.read_untracked(tenant).await;
            }
            let state = self.0.tenant(tenant);
            let stale_ms =
                self.0.clock.now_ms().saturating_sub(self.0.config.max_staleness.as_ms());
            let cached = || {
                let (snapshot, confirmed_ms) = state.cache.lock().newest.clone()?;
                (stale_ms < confirmed_ms && confirmed_ms <= self.0.clock.now_ms())
                    .then_some(snapshot)
            };
            if let Some(snapshot) = cached() {
                return Ok(snapshot);
            }
            // Concurrent callers, such as the panels of a dashboard, share one search.
            let _one_at_a_time = state.refreshing.lock().await;
            match cached() {
                Some(snapshot) => Ok(snapshot),
                None => self.0.search(tenant, &state, false).await,
            }
        })
    }

    /// Returns the newest version, which contains every commit acknowledged before this call. If
    /// nothing has changed, this costs one small request.
    pub async fn refresh(&self, tenant: &TenantId) -> Result<Arc<Snapshot>> {
        if !self.0.is_tracked(tenant) {
            return self.0.read_untracked(tenant).await;
        }
        let state = self.0.tenant(tenant);
        self.0.refresh(tenant, &state, false).await
    }

    /// Returns `version` or a later one: the cached version if it is new enough, and otherwise the
    /// newest. Fails with `NoSuchVersion` if the newest version is older than `version`.
    pub async fn at_least(&self, tenant: &TenantId, version: u64) -> Result<Arc<Snapshot>> {
        let snapshot = self.newest(tenant).await?;
        if snapshot.version() >= version {
            return Ok(snapshot);
        }
        let snapshot = self.refresh(tenant).await?;
        if snapshot.version() >= version {
            return Ok(snapshot);
        }
        Err(CatalogError::NoSuchVersion { tenant: tenant.clone(), version })
    }

    /// Returns exactly `version`. Fails with `VersionGone` if it was garbage collected, or with
    /// `NoSuchVersion` if it was never committed.
    pub async fn at(&self, tenant: &TenantId, version: u64) -> Result<Arc<Snapshot>> {
        let state = self.0.tenant(tenant);
        let cached = state.cache.lock().get(version);
        if let Some(snapshot) = cached {
            return Ok(snapshot);
        }
        self.0.read_at(tenant, &state, version).await
    }

    /// Returns the newest version as a `Pin`, which guarantees that the version's files exist until
    /// the pin expires. The pin expires at most `catalog.max_pin_duration` after the version was
    /// confirmed as the newest.
    pub async fn pin(&self, tenant: &TenantId) -> Result<Pin> {
        // The returned version was the newest at some time after `earliest_ms`, however long the
        // lookup takes.
        let earliest_ms = self.0.clock.now_ms().saturating_sub(self.0.config.max_staleness.as_ms());
        let snapshot = self.newest(tenant).await?;
        let until_ms = earliest_ms.saturating_add(self.0.config.max_pin_duration.as_ms());
        Ok(Pin::new(snapshot, self.0.clock.clone(), until_ms))
    }

    /// Commits a change, batched with other pending changes of the same tenant.
    ///
    /// When this returns `Ok`, the change is durable and cannot be lost to garbage collection,
    /// another committer or a restart. After an `Unavailable` or `Timeout` error, the outcome is
    /// unknown and the caller should retry; a cut or a set of blocks is never committed twice.
    /// Dropping the future does not cancel the commit.
    pub async fn commit(&self, tenant: &TenantId, change: Change) -> Result<CommitOutcome> {
        let state = self.0.tenant(tenant);
        let result = self.0.clone().submit(tenant, state, change).await;
        let outcome = match &result {
            Ok(CommitOutcome::Applied { .. }) => "committed",
            Ok(CommitOutcome::AlreadyApplied { .. }) => "duplicate",
            Err(e) if e.kind().is_retryable() => "failed",
            Err(_) => "refused",
        };
        self.0.bucket.metrics().commits.with_label_values(&[outcome]).inc();
        result
    }

    /// Reads the current floor (the highest garbage collected version) from the bucket.
    pub async fn floor(&self, tenant: &TenantId) -> Result<Floor> {
        let state = self.0.tenant(tenant);
        self.0.read_floor(tenant, &state).await
    }

    /// Returns every tenant that has a directory in the bucket. This lists the bucket's root, so it
    /// is meant for startup and compactors, not for queries.
    pub async fn tenants(&self) -> Result<Vec<TenantId>> {
        let root = self.0.bucket.list_dir(&paths::root()).await?;
        let mut tenants: Vec<_> =
            root.dirs.iter().filter_map(|part| paths::tenant_of(part)).collect();
        tenants.sort();
        Ok(tenants)
    }
}

impl Inner {
    pub(crate) fn tenant(&self, tenant: &TenantId) -> Arc<Tenant> {
        let mut tenants = self.tenants.lock();
        if let Some(state) = tenants.get(tenant) {
            return state.clone();
        }
        tenants.entry(tenant.clone()).or_default().clone()
    }

    /// Returns whether state may be kept for a tenant. Clients can query any tenant name.
    pub(crate) fn is_tracked(&self, tenant: &TenantId) -> bool {
        let is_cached = self.tenants.lock().contains_key(tenant);
        is_cached || self.tenant_filter.get().is_none_or(|exists| exists(tenant))
    }

    /// Reads the newest version of an untracked tenant. Caches it only if the tenant has a catalog.
    fn read_untracked<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, Result<Arc<Snapshot>>> {
        Box::pin(async move {
            let state = Arc::new(Tenant::default());
            let snapshot = self.search(tenant, &state, false).await?;
            if snapshot.version() > 0 {
                self.tenants.lock().entry(tenant.clone()).or_insert(state);
            }
            Ok(snapshot)
        })
    }

    /// Returns a new ID that is unique across all processes, such as the ID of a commit attempt.
    pub(crate) fn token(&self) -> Ulid {
        let now = u64::try_from(self.clock.now_ms()).unwrap_or(0);
        Ulid::from_parts(now, u128::from_le_bytes(random_bytes()))
    }
}

impl std::fmt::Debug for Catalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Catalog").field(&self.0.bucket).finish()
    }
}
