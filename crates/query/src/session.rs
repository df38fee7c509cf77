//! Sessions, which hold the state of one request of one tenant: the pinned catalog version, the
//! memory budget and the coverage.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use varve_bucket::catalog::{LastKnown, LatestSnapshot, RefreshAhead};
use varve_bucket::{Catalog, Snapshot};
use varve_cluster::{Loss, Pool, RoleMembers, RoleMembersFn, Topology};
use varve_model::{Error, ErrorKind, HashRange, TenantId, TimeRange};
use varve_store_rpc::in_process::InProcessSource;

use crate::budget::{Budgets, QueryBudget};
use crate::leaders::Leaders;
use crate::series_cache::SeriesCache;
use crate::{Coverage, Meter, Metrics, QueryConfig, Tolerance, error};

/// A function that returns how old a tenant's samples can be when they arrive, in milliseconds.
type LateWindowFn = Arc<dyn Fn(&TenantId) -> i64 + Send + Sync>;

/// The entry point for reading the cluster's series. Each process has one.
#[derive(Clone)]
pub struct Reader {
    pub(crate) config: QueryConfig,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) in_process: Option<Arc<dyn InProcessSource>>,
    /// The addresses of failed store-gateways, which have the lowest priority.
    pub(crate) deprioritized: Arc<Mutex<BTreeSet<String>>>,
    /// Returns the live queriers, which evaluate shards.
    pub(crate) queriers: RoleMembersFn,
    pub(crate) late_window_ms: LateWindowFn,
    pub(crate) meter: Meter,
    pub(crate) series_cache: SeriesCache,
    last_known: Option<Arc<LastKnown>>,
    ahead: Arc<RefreshAhead>,
    budgets: Arc<Budgets>,
    is_for_rules: bool,
}

impl Reader {
    /// Creates a reader for the cluster that `topology` describes. Each session keeps the topology
    /// version with which it started.
    pub fn new(
        config: QueryConfig,
        topology: watch::Receiver<Arc<Topology>>,
        pool: Arc<Pool>,
        catalog: Arc<Catalog>,
        metrics: Metrics,
    ) -> Self {
        let budgets = Arc::new(Budgets::new(&config, metrics.memory.clone()));
        let ahead = RefreshAhead::new(Catalog::clone(&catalog), config.refresh_ahead.0);
        let (in_process, deprioritized, last_known) = Default::default();
        Self {
            series_cache: SeriesCache::new(
                config.series_cache_size.0,
                metrics.series_cache_bytes.clone(),
            ),
            config,
            topology,
            pool,
            catalog,
            metrics: Arc::new(metrics),
            in_process,
            deprioritized,
            queriers: Arc::new(RoleMembers::default),
            late_window_ms: Arc::new(|_| i64::MAX),
            meter: Meter::default(),
            last_known,
            ahead,
            budgets,
            is_for_rules: false,
        }
    }

    /// Makes the reader access this process's own ingester and store-gateway directly through
    /// `in_process`.
    #[must_use]
    pub fn with_in_process(self, in_process: Arc<dyn InProcessSource>) -> Self {
        Self { in_process: Some(in_process), ..self }
    }

    /// Makes the reader send shards to `queriers`. Otherwise all shards run in this process.
    #[must_use]
    pub fn with_queriers(self, queriers: RoleMembersFn) -> Self {
        Self { queriers, ..self }
    }

    /// Sets the function that returns a tenant's `out_of_order_window` in milliseconds. Without it, a
    /// loss of unknown start affects all earlier times.
    #[must_use]
    pub fn with_late_window(
        self,
        window_ms: impl Fn(&TenantId) -> i64 + Send + Sync + 'static,
    ) -> Self {
        Self { late_window_ms: Arc::new(window_ms), ..self }
    }

    /// Makes the reader save the last known catalog versions in `dir`, and use them while the
    /// bucket is unavailable.
    #[must_use]
    pub fn with_last_known(self, dir: PathBuf) -> Self {
        Self { last_known: Some(LastKnown::open(Catalog::clone(&self.catalog), dir)), ..self }
    }

    /// Makes all sessions of this reader report their costs to `meter`.
    #[must_use]
    pub fn with_meter(self, meter: Meter) -> Self {
        Self { meter, ..self }
    }

    /// Makes the sessions of this reader use the memory share of each tenant's rules.
    #[must_use]
    pub fn for_rules(self) -> Self {
        Self { is_for_rules: true, ..self }
    }

    /// Makes the sessions of this reader cause no background refreshes of the catalog. These cost
    /// bucket requests, and are useless if the latency of the queries does not matter.
    #[must_use]
    pub fn without_refresh_ahead(self) -> Self {
        let ahead = RefreshAhead::new(Catalog::clone(&self.catalog), Duration::ZERO);
        Self { ahead, ..self }
    }

    /// Returns the meter to which this reader's sessions report their costs.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Starts a session for one request of a tenant.
    pub fn session(&self, tenant: TenantId) -> Arc<Session> {
        self.tolerant_session(tenant, Tolerance::Nothing)
    }

    /// Starts a session that continues after the failures that `tolerance` covers.
    pub fn tolerant_session(&self, tenant: TenantId, tolerance: Tolerance) -> Arc<Session> {
        self.new_session(tenant, false, tolerance)
    }

    /// Starts a session whose lists and usage cover only the series that the heads have in memory.
    /// They read no blocks and do not depend on the bucket.
    pub fn head_session(&self, tenant: TenantId) -> Arc<Session> {
        self.new_session(tenant, true, Tolerance::Nothing)
    }

    /// Returns the ingesters that have all acknowledged, unshipped samples of `tenant`, each with
    /// the IDs of the replicas to read. An empty list of IDs selects all replicas on that ingester.
    ///
    /// # Errors
    /// Fails if a partition has no reachable leader.
    pub fn leaders(&self, tenant: &TenantId) -> BoxFuture<'static, Result<Leaders, Error>> {
        let session = self.head_session(tenant.clone());
        Box::pin(async move { Ok(Arc::unwrap_or_clone(session.leaders().await?)) })
    }

    fn new_session(
        &self,
        tenant: TenantId,
        is_heads_only: bool,
        tolerance: Tolerance,
    ) -> Arc<Session> {
        let budget = self.budgets.query(&tenant, self.is_for_rules);
        Arc::new(Session {
            topology: self.topology(),
            reader: self.clone(),
            tenant,
            budget,
            shard: None,
            is_heads_only,
            tolerance,
            started: Instant::now(),
            pinned: tokio::sync::Mutex::default(),
            leaders: tokio::sync::Mutex::default(),
            coverage: Mutex::default(),
        })
    }

    /// Removes the cached label sets of `tenant`, and its last known catalog version from memory and
    /// from the disk.
    ///
    /// # Errors
    /// Fails if the tenant's file cannot be removed.
    pub async fn wipe_caches(&self, tenant: &TenantId) -> Result<(), Error> {
        self.series_cache.wipe(tenant).await;
        let Some(last_known) = &self.last_known else { return Ok(()) };
        last_known.wipe(tenant).await.map_err(|error| {
            let text = format!("failed to remove the saved catalog of tenant {tenant}: {error}");
            Error::new(ErrorKind::Internal, text)
        })
    }

    /// Returns the newest topology.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }

    /// Returns the number of bytes that all sessions currently hold.
    pub fn memory_used(&self) -> usize {
        self.budgets.used()
    }
}

/// One request of one tenant. All its reads share a topology, a memory budget and a pinned catalog
/// version, which advances only if the [`seam`](crate::seam) requires it.
pub struct Session {
    pub(crate) topology: Arc<Topology>,
    pub(crate) reader: Reader,
    pub(crate) tenant: TenantId,
    pub(crate) budget: Arc<QueryBudget>,
    /// The series that selects and estimates are restricted to, if the session reads a shard.
    pub(crate) shard: Option<HashRange>,
    /// Whether [`Session::gather`] skips the blocks.
    pub(crate) is_heads_only: bool,
    pub(crate) tolerance: Tolerance,
    started: Instant,
    pinned: tokio::sync::Mutex<Option<Arc<Snapshot>>>,
    pub(crate) leaders: tokio::sync::Mutex<Option<Arc<Leaders>>>,
    coverage: Mutex<Coverage>,
}

impl Session {
    /// Returns the request's memory budget.
    pub fn budget(&self) -> Arc<QueryBudget> {
        Arc::clone(&self.budget)
    }

    /// Returns the tenant whose data the session reads.
    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    /// Returns the coverage of the reads so far.
    pub fn coverage(&self) -> Coverage {
        let mut coverage = self.coverage.lock().clone();
        coverage.add_bucket_state(self.reader.catalog.bucket().suspension().is_some());
        coverage
    }

    /// Returns a session for the series in `hash_range`. It starts with this session's catalog
    /// version and leaders, and shares its memory budget, but has its own coverage.
    pub(crate) async fn restricted(&self, hash_range: HashRange) -> Arc<Self> {
        let pinned = self.pinned.lock().await.clone();
        let leaders = self.leaders.lock().await.clone();
        let coverage = Coverage {
            catalog_version: pinned.as_ref().map_or(0, |snapshot| snapshot.version()),
            without_bucket: self.coverage.lock().without_bucket,
            ..Coverage::default()
        };
        Arc::new(Self {
            topology: Arc::clone(&self.topology),
            reader: self.reader.clone(),
            tenant: self.tenant.clone(),
            budget: self.budget(),
            shard: Some(hash_range),
            is_heads_only: self.is_heads_only,
            tolerance: self.tolerance,
            started: self.started,
            pinned: pinned.into(),
            leaders: leaders.into(),
            coverage: coverage.into(),
        })
    }

    /// Returns the hash range of the series that the session reads.
    pub(crate) fn hash_range(&self) -> HashRange {
        self.shard.unwrap_or_default()
    }

    pub(crate) fn update_coverage(&self, update: impl FnOnce(&mut Coverage)) {
        update(&mut self.coverage.lock());
    }

    /// Returns the pinned catalog snapshot. The first call pins it.
    pub(crate) fn pin(&self) -> BoxFuture<'_, Result<Arc<Snapshot>, Error>> {
        Box::pin(async move {
            let mut pinned = self.pinned.lock().await;
            if let Some(snapshot) = &*pinned {
                return Ok(Arc::clone(snapshot));
            }
            self.reader.ahead.note(&self.tenant);
            let newest = match self.reader.last_known.as_ref().zip(self.topology.epoch()) {
                Some((known, epoch)) => {
                    let latest = known.latest(&self.tenant, epoch).await;
                    let LatestSnapshot { snapshot, is_confirmed } =
                        latest.map_err(error::catalog)?;
                    self.update_coverage(|c| c.without_bucket = !is_confirmed);
                    snapshot
                }
                None => self.reader.catalog.newest(&self.tenant).await.map_err(error::catalog)?,
            };
            Ok(self.remember(&mut pinned, newest))
        })
    }

    /// Checks that no partition has moved if the session uses a cached catalog version (invariant
    /// Only then can the queried heads report all samples that have shipped since that
    /// version.
    ///
    /// # Errors
    /// Fails if the pinned version may be outdated and partitions have moved.
    pub(crate) fn check_epoch(&self) -> Result<(), Error> {
        let is_old = self.coverage.lock().without_bucket;
        if is_old && self.reader.topology().epoch() != self.topology.epoch() {
            let text = "failed to read catalog: the bucket cannot be reached, and partitions have \
                        moved since the cached catalog version was read";
            return self.omit("recently shipped samples", Error::new(ErrorKind::Unavailable, text));
        }
        Ok(())
    }

    /// Returns a catalog version that contains all samples shipped by former replica groups that no
    /// longer exist. A former group keeps reporting its `released_at` for
    /// `catalog.max_pin_duration` (invariant C-7). A session younger than that needs no such
    /// version, so the method returns 0.
    pub(crate) async fn released_by_expired_groups(&self) -> Result<u64, Error> {
        let catalog = &self.reader.catalog;
        if self.started.elapsed() < catalog.config().max_pin_duration.0 {
            return Ok(0);
        }
        Ok(catalog.newest(&self.tenant).await.map_err(error::catalog)?.version())
    }

    /// Pins the newest version, which must not be older than `version`.
    pub(crate) async fn pin_at_least(&self, version: u64) -> Result<(), Error> {
        self.pin().await?;
        self.repin(version).await.map(drop)
    }

    /// Pins `version` or a later one.
    pub(crate) fn repin(&self, version: u64) -> BoxFuture<'_, Result<Arc<Snapshot>, Error>> {
        Box::pin(async move {
            let mut pinned = self.pinned.lock().await;
            if let Some(snapshot) = pinned.as_ref().filter(|s| s.version() >= version) {
                return Ok(Arc::clone(snapshot));
            }
            self.reader.metrics.repins.inc();
            self.update_coverage(|c| c.repins += 1);
            let newest = self
                .reader
                .catalog
                .at_least(&self.tenant, version)
                .await
                .map_err(error::catalog)?;
            Ok(self.remember(&mut pinned, newest))
        })
    }

    /// Pins a version that contains the samples that the heads have released. If the catalog lacks
    /// that version, it was rolled back. The newest version is then pinned, and a read of
    /// `range` is incomplete if the lost blocks can have samples in it.
    pub(crate) async fn repin_after_release(
        &self,
        version: u64,
        range: TimeRange,
    ) -> Result<Arc<Snapshot>, Error> {
        let error = match self.repin(version).await {
            Ok(snapshot) => return Ok(snapshot),
            Err(error) if error.kind == ErrorKind::NotFound => error,
            Err(error) => return Err(error),
        };
        // Boxed, because this rare step would otherwise enlarge the future of every query.
        let reload = Box::pin(self.reader.catalog.reload(&self.tenant));
        let Ok(newest) = reload.await else { return Err(error) };
        let from_ms = newest.complete_until_ms();
        let from_ms = from_ms.saturating_sub((self.reader.late_window_ms)(&self.tenant));
        if newest.version() < version && range.end >= from_ms {
            self.update_coverage(|c| c.add_rollback(&Loss::of_bucket(None, from_ms, i64::MAX)));
        }
        Ok(self.remember(&mut *self.pinned.lock().await, newest))
    }

    fn remember(
        &self,
        pinned: &mut Option<Arc<Snapshot>>,
        snapshot: Arc<Snapshot>,
    ) -> Arc<Snapshot> {
        self.update_coverage(|c| c.catalog_version = snapshot.version());
        Arc::clone(pinned.insert(snapshot))
    }
}
