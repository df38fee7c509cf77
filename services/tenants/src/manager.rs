//! The [`TenantManager`], its dependencies and its background tasks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus::{PullingGauge, Registry};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use varve_bucket::{Catalog, ObjectPath};
use varve_cluster::{Cluster, RoleMembersFn};
use varve_model::{Error, TenantId};
use varve_runtime::{Clock, ShutdownToken, Watchdog};
use varve_service::{DeletionState, TenantDeletion, TenantList, TenantRegistry, Tenants};
use varve_wire::v1;

use crate::Config;
use crate::creation::Refusals;
use crate::metrics::TenantMetrics;
use crate::records::Records;
use crate::usage::UsageByTenant;

/// The key that determines which ingester is the owner. It must be the same in all versions of
/// Varve.
const OWNERSHIP_KEY: &str = "tenants";
/// How long a round of a background task may take before it is reported as stalled.
pub(crate) const LONGEST_ROUND: Duration = Duration::from_secs(3600);
/// Maximum time for which reading the tenants and their deletions may delay the start of a process.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum delay before a failed read of the deletions is retried.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Number of poll intervals between reads of the deletions while all nodes know the same records.
const POLLS_PER_RELOAD: u32 = 15;

/// The size of a tenant's blocks in one catalog version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredSize {
    /// The catalog version.
    pub version: u64,
    /// The total size of the blocks.
    pub bytes: u64,
}

/// Access to the data of tenants that the roles hold. The `varve` binary implements this trait.
#[async_trait]
pub trait Roles: Send + Sync {
    /// Returns the active series in the partitions that this process leads.
    fn active_series(&self) -> BTreeMap<TenantId, u64>;

    /// Returns the tenants that have series in any replica of this process, possibly with duplicates.
    fn tenants_with_series(&self) -> Vec<TenantId>;

    /// Returns the active series of the tenant's groups in the partitions that this process leads.
    /// The result is keyed by the comma-separated labels of each entry of `series_groups`, and then by
    /// the name of the group. It includes at least the `limit` largest groups of each partition.
    fn active_series_by_group(
        &self,
        tenant: &TenantId,
        limit: usize,
    ) -> BTreeMap<String, BTreeMap<String, u64>>;

    /// Returns the sizes that the compactor of this process has last measured.
    fn stored_sizes(&self) -> BTreeMap<TenantId, StoredSize>;

    /// Returns the tenant's limits on series, samples and query cost. 0 means no limit.
    fn quotas(&self, tenant: &TenantId) -> BTreeMap<&'static str, u64>;

    /// Returns all limits of the tenant.
    fn limits(&self, tenant: &TenantId) -> BTreeMap<String, serde_json::Value>;

    /// Makes all ingesters ship the partitions that contain `samples`.
    async fn ship_samples(&self, samples: v1::Samples) -> Result<(), Error>;

    /// Makes all ingesters drop the shipped data of the partitions that contain `samples`.
    async fn release_samples(&self, samples: v1::Samples) -> Result<(), Error>;

    /// Returns the objects that hold the alert state of the tenant's rule groups.
    async fn alert_state_objects(&self, tenant: &TenantId) -> Result<Vec<ObjectPath>, Error>;

    /// Removes the blocks, catalogs and query results of `tenants` from the caches of this process,
    /// in memory and on disk.
    async fn wipe_caches(&self, tenants: &[TenantId]) -> Result<(), Error>;
}

/// The limits that a tenant with a deletion keeps when its entry is removed from the configuration. The
/// `varve` binary implements this trait.
pub trait KeptLimits: Send + Sync {
    /// Returns the limits to keep, or `None` if the configuration has no entry for the tenant.
    fn configured(&self, tenant: &TenantId) -> Option<serde_json::Value>;

    /// Replaces the recorded limits of all tenants. They are in effect on return.
    fn apply(&self, recorded: RecordedLimits);
}

/// The recorded results of [`KeptLimits::configured`], each with the state of the deletion, or `None`
/// after its cancellation.
pub type RecordedLimits = BTreeMap<TenantId, (Option<DeletionState>, serde_json::Value)>;

/// The dependencies of a [`TenantManager`].
pub struct Deps {
    /// The usage and the deletions, shared with the roles of this process.
    pub tenants: Arc<TenantRegistry>,
    /// The roles that hold the data of tenants.
    pub roles: Arc<dyn Roles>,
    /// The limits of the tenants that have a deletion.
    pub kept_limits: Arc<dyn KeptLimits>,
    /// The catalogs of all tenants, and their bucket.
    pub catalog: Arc<Catalog>,
    /// The nodes of the cluster.
    pub cluster: Cluster,
    /// The live nodes with the ingester role, among which the owner is chosen.
    pub ingesters: RoleMembersFn,
    /// Maximum duration of a write request (`distributor.request_timeout`).
    pub write_timeout: Duration,
    /// The file in which the names of the tenants are saved.
    pub names_file: PathBuf,
    /// The file in which the deletion records are saved.
    pub deletions_file: PathBuf,
    /// The file with the deletion records for which the caches were last wiped.
    pub wiped_file: PathBuf,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
    /// The registry for the per-tenant metrics.
    pub registry: Registry,
}

/// The service that limits the number of tenants, reports their usage and deletes them.
pub struct TenantManager {
    pub(crate) config: Config,
    pub(crate) deps: Deps,
    /// The number of records in the bucket, including superseded ones, according to `records`.
    pub(crate) deletion_records: AtomicU64,
    /// Notified if another node may know other records than this one.
    pub(crate) records_may_differ: Notify,
    /// The deletion records that this process enforces.
    pub(crate) records: Mutex<Records>,
    /// Held while the records are read from the bucket.
    pub(crate) reloading: tokio::sync::Mutex<()>,
    /// The records in the data directory. Held while the file is read or written.
    pub(crate) saved_records: tokio::sync::Mutex<Records>,
    /// The usage of the whole cluster at the last poll. Empty unless this node is the owner.
    pub(crate) cluster_usage: Arc<Mutex<UsageByTenant>>,
    /// Whether a discovery has reached the bucket and all nodes since this process started.
    pub(crate) knows_all_tenants: AtomicBool,
    pub(crate) refusals: Refusals,
}

impl TenantManager {
    /// Creates a manager, which limits the new tenants of `deps.tenants` from now on. Call
    /// [`Self::run`] to start its periodic work.
    ///
    /// # Errors
    /// Fails if the metrics are already registered.
    pub fn new(config: Config, deps: Deps) -> Result<Arc<Self>, prometheus::Error> {
        let cluster_usage = Arc::default();
        let metrics = TenantMetrics::new(&config, &deps, Arc::clone(&cluster_usage))?;
        deps.registry.register(Box::new(metrics))?;
        let tenants = Arc::clone(&deps.tenants);
        deps.registry.register(Box::new(PullingGauge::new(
            "varve_tenants",
            "Number of tenants that count toward tenants.max_tenants, as known to this process.",
            Box::new(move || tenants.known.count() as f64),
        )?))?;
        let manager = Arc::new(Self {
            refusals: Refusals::new(&deps.registry)?,
            config,
            deps,
            deletion_records: AtomicU64::new(0),
            records_may_differ: Notify::new(),
            records: Mutex::default(),
            reloading: tokio::sync::Mutex::default(),
            saved_records: tokio::sync::Mutex::default(),
            cluster_usage,
            knows_all_tenants: AtomicBool::new(false),
        });
        manager.deps.tenants.known.set_creator(Arc::<Self>::downgrade(&manager));
        Ok(manager)
    }

    /// Reads the tenants and their deletions, and returns whether the deletions were read from
    /// the bucket. Call this before the process accepts requests. If the bucket is unavailable, the
    /// deletions come from the data directory and the other nodes.
    pub fn load(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            self.load_saved_deletions().await;
            let (deletions, ..) = tokio::join!(
                timeout(STARTUP_TIMEOUT, self.reload_deletions()),
                timeout(STARTUP_TIMEOUT, self.discover_in_bucket()),
                timeout(STARTUP_TIMEOUT, self.load_names()),
            );
            let is_loaded = matches!(deletions, Ok(Ok(())));
            if !is_loaded {
                Box::pin(self.copy_deletions_from_nodes()).await;
            }
            is_loaded
        })
    }

    /// Runs the periodic work until shutdown. Call this after the roles have started. `is_loaded` is
    /// the result of [`Self::load`].
    pub fn run(&self, is_loaded: bool, shutdown: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = Box::pin(self.discover_periodically()) => {}
                () = Box::pin(self.save_names_periodically()) => {}
                () = Box::pin(self.track_usage()) => {}
                () = Box::pin(self.track_deletions(is_loaded)) => {}
                () = Box::pin(self.purge_periodically()) => {}
                () = Box::pin(self.wipe_periodically()) => {}
            }
        })
    }

    pub(crate) fn is_owner(&self) -> bool {
        let ingesters = (self.deps.ingesters)();
        !ingesters.nodes.is_empty() && ingesters.owns(OWNERSHIP_KEY)
    }

    async fn track_usage(&self) {
        let Deps { tenants, clock, .. } = &self.deps;
        let mut previous = clock.monotonic();
        loop {
            sleep(self.config.poll_interval.0).await;
            let now = clock.monotonic();
            tenants.usage.tick((previous, now), self.config.idle_timeout.0);
            previous = now;
            let usage = if self.is_owner() { self.gather("").await.0 } else { BTreeMap::new() };
            *self.cluster_usage.lock() = usage;
        }
    }

    /// Reads the deletions whenever a discovery shows that a notification may have been lost, and
    /// periodically in case all nodes have missed a change.
    async fn track_deletions(&self, mut is_current: bool) {
        let interval = self.config.poll_interval.0;
        let watchdog = Watchdog::start("tenant_deletion", interval, LONGEST_ROUND);
        let mut read_at = Instant::now();
        loop {
            let delay = if is_current { interval } else { interval.min(MAX_RETRY_DELAY) };
            let may_differ = timeout(delay, self.records_may_differ.notified()).await.is_ok();
            let is_due = read_at.elapsed() >= interval.saturating_mul(POLLS_PER_RELOAD);
            if is_current && !may_differ && !is_due {
                watchdog.completed();
                continue;
            }
            read_at = Instant::now();
            let result = self.reload_deletions().await;
            is_current = result.is_ok();
            match result {
                Ok(()) => watchdog.completed(),
                Err(error) => {
                    watchdog.failed(&error);
                    // The bucket's own health check reports an outage to the operator.
                    tracing::debug!(%error, "failed to read the deletions of tenants, retrying");
                    self.copy_deletions_from_nodes().await;
                }
            }
        }
    }

    async fn purge_periodically(&self) {
        let interval = self.config.poll_interval.0;
        let watchdog = Watchdog::start("tenant_deletion", interval, LONGEST_ROUND);
        loop {
            sleep(interval).await;
            match if self.is_owner() { self.purge_due_tenants().await } else { Ok(()) } {
                Ok(()) => watchdog.completed(),
                Err(error) => {
                    watchdog.failed(&error);
                    tracing::warn!(%error, "failed to purge deleted tenants, retrying");
                }
            }
        }
    }
}

#[async_trait]
impl Tenants for TenantManager {
    async fn list(&self) -> Result<TenantList, Error> {
        self.list_all().await
    }

    async fn describe(&self, tenant: TenantId) -> Result<TenantList, Error> {
        self.list_one(&tenant).await
    }

    async fn delete(
        &self,
        tenant: TenantId,
        grace_period: Option<Duration>,
    ) -> Result<TenantDeletion, Error> {
        self.schedule(&tenant, grace_period.unwrap_or(self.config.deletion_grace_period.0)).await
    }

    async fn restore(&self, tenant: TenantId) -> Result<(), Error> {
        self.remove_deletion(&tenant).await
    }
}
