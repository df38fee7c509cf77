//! The ruler's dependencies and its main loop, which applies changes of the rules and of ownership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture, join, join5};
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use varve_alerting::Notifier;
use varve_bucket::Bucket;
use varve_cluster::{Pool, RoleMembersFn};
use varve_model::{TenantId, TimeRanges};
use varve_ruler_state::StateStore;
use varve_runtime::memory::{MemoryPool, MemoryUse};
use varve_runtime::{Clock, FairSemaphore, RateLimitedLog, ShutdownToken, Watchdog};
use varve_service::{Caller, MemberLabel, Progress, Querier, TenantRegistry, Writer};

use crate::checkpoint::Checkpoints;
use crate::discovery::{DiscoveryCache, ForEachValues, Groups};
use crate::group::{AlertQuota, Shared};
use crate::kubernetes::Selection;
use crate::late::FederatedProgress;
use crate::metrics::Metrics;
use crate::reload::Changes;
use crate::removed::DeletedGroups;
use crate::rules::{MetadataFeatures, RuleGraph};
use crate::source_access::SourceAccess;
use crate::storage::Storage;
use crate::supervisor::Supervisor;
use crate::uploaded::Uploaded;
use crate::{Backfiller, BuiltinGroup, Config, RuleLimitsFn, SourceGrantsFn};

/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(600);
/// Interval between checks of rule files and `for_each` label values.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which the first synchronization waits for the uploaded rules.
const UPLOADED_WAIT: Duration = Duration::from_secs(3);

/// The dependencies of a [`Ruler`].
pub struct Deps {
    /// The querier that evaluates rule expressions.
    pub querier: Arc<dyn Querier>,
    /// The writer for rule results.
    pub writer: Arc<dyn Writer>,
    /// The notifier that sends alerts; see [`Config::notifier`].
    pub notifier: Arc<Notifier>,
    /// The bucket that stores uploaded rules.
    pub bucket: Bucket,
    /// The store for alert state. The groups are distributed among its rulers.
    pub store: Arc<StateStore>,
    /// The live nodes with the ruler role, to which API requests are sent.
    pub rulers: RoleMembersFn,
    /// A function that returns whether any node has the ruler role, even if that node is down.
    pub has_rulers: Box<dyn Fn() -> bool + Send + Sync>,
    /// Connections to other rulers.
    pub pool: Arc<Pool>,
    /// The source of evaluation times.
    pub clock: Arc<dyn Clock>,
    /// The progress of the senders, which is `None` until it is known.
    pub progress: watch::Receiver<Option<Arc<Progress>>>,
    /// The usage counters and the deleted tenants.
    pub tenants: Arc<TenantRegistry>,
    /// The limits on the rules and alerts of each tenant.
    pub limits: RuleLimitsFn,
    /// The other tenants that the rules of each tenant may read.
    pub source_grants: SourceGrantsFn,
    /// The group of built-in alerts.
    pub builtin_group: Box<dyn BuiltinGroup>,
    /// The resources for backfills.
    pub backfiller: Backfiller,
    /// The federation, if queries read other clusters.
    pub federation: Option<Federation>,
    /// The feature flags for recording rules.
    pub metadata_features: MetadataFeatures,
    /// Whether this node has the ruler role. Without it, the ruler only serves the API.
    pub has_role: bool,
    /// The registry for the ruler's metrics.
    pub registry: Registry,
}

/// The effects of the `federation` settings on the local series.
pub struct Federation {
    /// The label that queries add to the local series.
    pub label: MemberLabel,
    /// Returns the times at which the queries of a tenant ignore the local samples.
    pub hidden_times: Box<HiddenTimes>,
}

type HiddenTimes = dyn Fn(&TenantId) -> TimeRanges + Send + Sync;

/// Evaluates the rule groups that this node owns, and serves the rules API for all groups.
pub struct Ruler {
    pub(crate) shared: Arc<Shared>,
    pub(crate) deps: Deps,
    /// Whether this node has discovered all groups at least once.
    pub(crate) knows_all_groups: AtomicBool,
    pub(crate) supervisor: Supervisor,
    pub(crate) uploaded: Uploaded,
    pub(crate) changes: watch::Sender<Changes>,
    /// The locks of the tenants that have uploads or deletions in flight.
    pub(crate) upload_locks: Mutex<BTreeMap<TenantId, Arc<tokio::sync::Mutex<()>>>>,
    /// The progress of the senders of all clusters, if queries read other clusters.
    pub(crate) federated_progress: Option<FederatedProgress>,
    /// The groups that have been deleted but not ended yet.
    deleted: tokio::sync::Mutex<DeletedGroups>,
    /// The cached rules. This lock also serializes calls of [`Self::sync_groups`].
    pub(crate) discovery: tokio::sync::Mutex<DiscoveryCache>,
    /// The selected `PrometheusRule` objects.
    pub(crate) selections: Vec<Selection>,
    /// The errors of the last attempt to load the rules.
    pub(crate) load_errors: Mutex<Vec<String>>,
}

/// Creates a ruler. Call [`Ruler::run`] to start evaluating rules.
///
/// # Errors
/// Fails if a setting is invalid or the metrics are already registered.
pub fn start(config: Config, deps: Deps) -> Result<Ruler, String> {
    let querier = deps.querier.for_caller(Caller { is_rule: true, ..Caller::default() });
    let querier = querier.unwrap_or_else(|| Arc::clone(&deps.querier));
    let (grants, tenants) = (Arc::clone(&deps.source_grants), Arc::clone(&deps.tenants));
    let access = SourceAccess { grants, tenants };
    let alert_memory = MemoryPool::of_process(MemoryUse::Alerts, config.max_alert_memory.0);
    let federation_label = deps.federation.as_ref().and_then(|federation| federation.label.clone());
    let federated_progress = (deps.federation.is_some() && deps.has_role)
        .then(|| FederatedProgress::new(deps.progress.clone(), federation_label.clone()));
    let progress = federated_progress.as_ref().map(FederatedProgress::subscribe);
    let shared = Arc::new(Shared {
        storage: Storage { querier, writer: Arc::clone(&deps.writer), access },
        bucket: deps.bucket.clone(),
        store: Arc::clone(&deps.store),
        checkpoints: Checkpoints::new(),
        alerts: Arc::clone(&deps.notifier) as _,
        clock: Arc::clone(&deps.clock),
        metrics: Metrics::new(&deps.registry).map_err(|e| e.to_string())?,
        permits: FairSemaphore::new(config.concurrency, usize::MAX),
        repeat_permits: FairSemaphore::new(config.concurrency.div_ceil(2), usize::MAX),
        failure_log: RateLimitedLog::new(Duration::from_secs(10)),
        progress: progress.unwrap_or_else(|| deps.progress.clone()),
        tenants: Arc::clone(&deps.tenants),
        limits: Arc::clone(&deps.limits),
        alert_quota: AlertQuota::new(alert_memory),
        output_memory: MemoryPool::of_process(MemoryUse::RuleOutput, config.max_output_memory.0),
        graph: Mutex::default(),
        is_ready: watch::Sender::new(false),
        state_cache: Mutex::default(),
        federation_label,
        external_labels: config.labels()?,
        external_url: deps.notifier.external_url().to_owned(),
        metadata_features: deps.metadata_features,
        catch_up_window: config.catch_up_window.as_ms(),
        max_wait: config.max_sender_wait.as_ms(),
        down_after: config.sender_down_after.as_ms(),
        config,
    });
    let selectors = &shared.config.kubernetes.prometheus_rules;
    Ok(Ruler {
        selections: selectors.iter().flat_map(Selection::split).collect(),
        supervisor: Supervisor::new(Arc::clone(&shared)),
        shared,
        uploaded: Uploaded::new(deps.bucket.clone(), Arc::clone(&deps.store)),
        changes: watch::Sender::default(),
        upload_locks: Mutex::default(),
        federated_progress,
        deps,
        knows_all_groups: AtomicBool::new(false),
        deleted: tokio::sync::Mutex::default(),
        discovery: tokio::sync::Mutex::default(),
        load_errors: Mutex::default(),
    })
}

impl Ruler {
    /// Evaluates the groups that this node owns until shutdown. Evaluations in progress then
    /// finish, and the state of each group is saved.
    pub fn run(&self, shutdown: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let sync = async {
                self.resume_groups().await;
                // Evaluating a group whose cluster is behind would resolve its alerts. If the channel
                // is closed, continue without its value.
                let _ = self.shared.progress.clone().wait_for(Option::is_some).await;
                let watchdog = Watchdog::start("rule_sync", SYNC_INTERVAL, LONGEST_ROUND);
                loop {
                    self.sync_groups(&mut *self.discovery.lock().await).await;
                    watchdog.completed();
                    sleep(SYNC_INTERVAL).await;
                }
            };
            let remote = self.federated_progress.as_ref().map(|all| all.run(&self.shared));
            let work = join5(
                join(sync, OptionFuture::from(remote)),
                self.supervisor.run(),
                self.uploaded.poll(),
                self.poll_kubernetes(),
                self.check_duplicates(),
            );
            shutdown.token().run_until_cancelled(Box::pin(work)).await;
            // Cancel the scheduled synchronizations.
            self.changes.send_modify(|changes| changes.set_applied(u64::MAX));
            self.uploaded.save_changes();
            self.supervisor.shut_down().await;
        })
    }

    /// Starts the groups that existed before this process started, without running a query. The
    /// other rulers have stopped resending the alerts of this node's groups.
    async fn resume_groups(&self) {
        let uploaded = timeout(UPLOADED_WAIT, self.uploaded.first_read());
        let _ = join(self.shared.refresh_state(), uploaded).await;
        let mut cache = self.discovery.lock().await;
        self.apply(self.discover(&mut cache, ForEachValues::Previous).await).await;
    }

    /// Discovers the groups, and starts, updates and ends them accordingly.
    pub(crate) async fn sync_groups(&self, cache: &mut DiscoveryCache) {
        let (previous, newest) = (self.shared.groups(), self.changes.borrow().newest);
        self.uploaded.save_changes();
        let groups = self.discover(cache, ForEachValues::Current).await;
        self.apply(Arc::clone(&groups)).await;
        self.changes.send_modify(|changes| changes.set_applied(newest));
        self.shared.is_ready.send_replace(true);
        self.knows_all_groups.store(cache.has_succeeded, Ordering::Release);
        let mut deleted = self.deleted.lock().await;
        self.end_removed(&mut deleted, (&groups, cache.is_complete), &previous).await;
    }

    /// Puts `groups` into effect.
    async fn apply(&self, groups: Arc<Groups>) {
        let alerting =
            groups.values().filter(|group| group.rules.iter().any(|rule| !rule.is_recording()));
        if self.shared.store.has_several_tenants(alerting.map(|group| group.key.tenant.as_str())) {
            self.deps.notifier.label_tenants();
        }
        if !Arc::ptr_eq(&self.shared.groups(), &groups) {
            *self.shared.graph.lock() = Arc::new(RuleGraph::new(groups));
        }
        self.supervisor.assign().await;
    }
}
