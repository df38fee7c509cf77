//! The ruler's main loop, which keeps one task running for each rule group that this node owns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use varve_alerting::Notifier;
use varve_bucket::Bucket;
use varve_cluster::{Pool, RoleMembersFn};
use varve_model::{LabelSet, Labels, TenantId};
use varve_runtime::{Clock, RateLimitedLog, ShutdownToken, Watchdog};
use varve_service::{InactiveClusters, Querier, TenantRegistry, Writer};
use varve_wire::v1::ClusterProblem;

use crate::discovery::DiscoveryCache;
use crate::group::{GroupRunner, SearchCache, Shared};
use crate::kubernetes::{self, Selection};
use crate::metrics::Metrics;
use crate::rules::{Group, GroupKey, MetadataFeatures, RuleStore};
use crate::storage::Storage;
use crate::{Backfiller, BuiltinGroup, Config};

/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(600);
/// Interval between checks of rule files, `for_each` label values and group ownership.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between the removal of a rule and the resolution of its alerts. It lets all rulers
/// notice if the rule has only moved.
const MIN_REMOVAL_DELAY_MS: i64 = 10_000;

/// The dependencies of a [`Ruler`].
pub struct Deps {
    /// The querier that evaluates rule expressions.
    pub querier: Arc<dyn Querier>,
    /// The writer for rule results.
    pub writer: Arc<dyn Writer>,
    /// The notifier that sends alerts; see [`Config::notifier`].
    pub notifier: Arc<Notifier>,
    /// The bucket that stores uploaded rules and alert state.
    pub bucket: Bucket,
    /// The live nodes with the ruler role, among which the groups are distributed.
    pub rulers: RoleMembersFn,
    /// Connections to other rulers.
    pub pool: Arc<Pool>,
    /// The source of evaluation times.
    pub clock: Arc<dyn Clock>,
    /// The clusters whose `for_each: cluster` groups are paused or removed. The receiver holds
    /// `None` until they have been determined for the first time.
    pub inactive_clusters: watch::Receiver<Option<InactiveClusters>>,
    /// The usage counters and the deleted tenants.
    pub tenants: Arc<TenantRegistry>,
    /// The group of built-in alerts.
    pub builtin_group: Box<dyn BuiltinGroup>,
    /// The resources for backfills.
    pub backfiller: Backfiller,
    /// The feature flags for recording rules.
    pub metadata_features: MetadataFeatures,
    /// Whether this node has the ruler role. Without it, the ruler only serves the API.
    pub has_role: bool,
    /// The registry for the ruler's metrics.
    pub registry: Registry,
}

/// An error from [`start`].
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The metrics are already registered.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
    /// A setting is invalid.
    #[error("{0}")]
    Config(String),
}

/// Evaluates the rule groups that this node owns, and serves the rules API for all groups.
pub struct Ruler {
    pub(crate) config: Config,
    pub(crate) shared: Arc<Shared>,
    pub(crate) rulers: RoleMembersFn,
    pub(crate) pool: Arc<Pool>,
    pub(crate) builtin_group: Box<dyn BuiltinGroup>,
    pub(crate) backfiller: Backfiller,
    pub(crate) has_role: bool,
    /// Whether this node has discovered all groups at least once.
    pub(crate) knows_all_groups: AtomicBool,
    /// The tasks of the groups that this node evaluates.
    tasks: Mutex<BTreeMap<GroupKey, GroupTask>>,
    /// The deleted groups whose alerts are not resolved yet.
    deleted: Mutex<BTreeMap<GroupKey, Arc<GroupRunner>>>,
    /// The cached rules. This lock also serializes calls of [`Self::sync_groups`].
    pub(crate) discovery: tokio::sync::Mutex<DiscoveryCache>,
    /// The selected `PrometheusRule` objects.
    pub(crate) selections: Vec<Selection>,
    /// The errors of the last attempt to load the rules.
    pub(crate) load_errors: Mutex<Vec<String>>,
}

struct GroupTask {
    runner: Arc<GroupRunner>,
    stop: CancellationToken,
    handle: JoinHandle<()>,
}

/// Creates a ruler. Call [`Ruler::run`] to start evaluating rules.
///
/// # Errors
/// Fails if a setting is invalid or the metrics are already registered.
pub fn start(config: Config, deps: Deps) -> Result<Ruler, StartError> {
    let shared = Shared {
        storage: Storage { querier: deps.querier, writer: deps.writer },
        bucket: deps.bucket.clone(),
        notifier: deps.notifier,
        clock: deps.clock,
        metrics: Metrics::new(&deps.registry)?,
        permits: Semaphore::new(config.concurrency),
        failure_log: RateLimitedLog::new(Duration::from_secs(10)),
        inactive_clusters: deps.inactive_clusters,
        tenants: deps.tenants,
        groups: watch::Sender::new(None),
        search_cache: tokio::sync::Mutex::default(),
        external_labels: config.labels().map_err(StartError::Config)?,
        metadata_features: deps.metadata_features,
        resend_delay: config.resend_delay.as_ms(),
        catch_up_window: config.catch_up_window.as_ms(),
    };
    Ok(Ruler {
        selections: kubernetes::selections(&config.kubernetes),
        config,
        shared: Arc::new(shared),
        rulers: deps.rulers,
        pool: deps.pool,
        builtin_group: deps.builtin_group,
        backfiller: deps.backfiller,
        has_role: deps.has_role,
        knows_all_groups: AtomicBool::new(false),
        tasks: Mutex::default(),
        deleted: Mutex::default(),
        discovery: tokio::sync::Mutex::new(DiscoveryCache::new(RuleStore::new(deps.bucket))),
        load_errors: Mutex::default(),
    })
}

impl Ruler {
    /// Returns one problem for each failing Alertmanager and each error in loading the rules.
    pub fn problems(&self) -> Vec<ClusterProblem> {
        let problem = |group: &str, summary, impact: &str, remedy: &str| ClusterProblem {
            summary,
            impact: impact.to_owned(),
            remedy: remedy.to_owned(),
            group: group.to_owned(),
            ..Default::default()
        };
        let send_errors = self.shared.notifier.failing().into_iter().map(|(address, error)| {
            problem(
                "Alertmanagers are failing",
                format!("failed to send alerts to {address}: {error}"),
                "this Alertmanager does not receive alerts",
                "check that the Alertmanager is running and that its entry in ruler.alerting or in the \
                 tenant's alertmanagers limit is correct",
            )
        });
        let load_errors = self.load_errors.lock().clone().into_iter().map(|summary| {
            problem(
                "errors prevent rules from loading",
                summary,
                "these rules are not loaded; their last valid version, if any, stays in effect",
                "fix the error; the rules are reloaded automatically",
            )
        });
        send_errors.chain(load_errors).chain(self.kubernetes_problems()).collect()
    }

    /// Evaluates the groups that this node owns until shutdown. Evaluations in progress then
    /// finish, and the state of each group is saved.
    pub async fn run(&self, shutdown: ShutdownToken) {
        let work = async {
            // Wait until the paused clusters are known, because evaluating a group whose cluster is
            // down would resolve its alerts. If the channel is closed, continue without them.
            let _ = self.shared.inactive_clusters.clone().wait_for(Option::is_some).await;
            let watchdog = Watchdog::start("rule_sync", SYNC_INTERVAL, LONGEST_ROUND);
            loop {
                self.sync_groups().await;
                self.resolve_removed_alerts().await;
                if let Ok(mut cache) = self.shared.search_cache.try_lock() {
                    *cache = SearchCache::default();
                }
                watchdog.completed();
                tokio::time::sleep(SYNC_INTERVAL).await;
            }
        };
        shutdown.token().run_until_cancelled(join(work, Box::pin(self.poll_kubernetes()))).await;
        let tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.values().for_each(|task| task.stop.cancel());
        for task in tasks.into_values() {
            let _ = task.handle.await;
        }
    }

    /// Reads the uploaded rules from the bucket and applies them before returning. Handles the
    /// `Reload` RPC.
    pub async fn reload(&self) {
        self.discovery.lock().await.invalidate_uploaded();
        if self.has_role {
            self.sync_groups().await;
        }
    }

    /// Returns the runners of the tenant's groups that this node evaluates.
    pub(crate) fn runners(&self, tenant: &TenantId) -> Vec<Arc<GroupRunner>> {
        let tasks = self.tasks.lock();
        let tenant_tasks = tasks.iter().filter(|(key, _)| key.tenant == *tenant);
        tenant_tasks.map(|(_, task)| Arc::clone(&task.runner)).collect()
    }

    /// Starts, updates and stops tasks to match the groups that this node currently owns.
    async fn sync_groups(&self) {
        let mut cache = self.discovery.lock().await;
        let groups = Arc::new(self.discover(&mut cache).await);
        self.shared.groups.send_replace(Some(Arc::clone(&groups)));
        self.knows_all_groups.store(cache.has_succeeded, Ordering::Release);
        let rulers = (self.rulers)();
        let is_owned = |key: &GroupKey| groups.contains_key(key) && rulers.owns(&key.id());
        // Stop tasks first, so that rules that have moved to a new group find their latest state.
        let lost: Vec<_> = self.tasks.lock().extract_if(.., |key, _| !is_owned(key)).collect();
        lost.iter().for_each(|(_, task)| task.stop.cancel());
        for (key, GroupTask { runner, handle, .. }) in lost {
            let _ = handle.await;
            if !groups.contains_key(&key) {
                runner.remove_rules().await;
                self.deleted.lock().insert(key, runner);
            }
        }
        // A group that has reappeared continues from its saved state.
        self.deleted.lock().retain(|key, _| !groups.contains_key(key));
        let finished =
            |_: &GroupKey, runner: &mut Arc<GroupRunner>| !runner.has_removed_alerts(i64::MAX);
        let finished: Vec<_> = self.deleted.lock().extract_if(.., finished).collect();
        for (_, runner) in finished {
            runner.delete_state().await;
        }
        let mut tasks = self.tasks.lock();
        for (key, group) in groups.iter().filter(|(key, _)| is_owned(key)) {
            match tasks.get(key) {
                Some(task) if Arc::ptr_eq(&task.runner.group(), group) => {}
                Some(task) => task.runner.replace(Arc::clone(group)),
                None => {
                    tasks.insert(key.clone(), GroupTask::spawn(&self.shared, Arc::clone(group)));
                }
            }
        }
        self.shared.metrics.groups.set(tasks.len() as i64);
    }

    /// Resolves the alerts of rules that were removed long enough ago, unless another rule of the
    /// tenant continues them.
    async fn resolve_removed_alerts(&self) {
        let delay = self.shared.resend_delay.max(MIN_REMOVAL_DELAY_MS);
        let until_ms = self.shared.clock.now_ms() - delay;
        let mut runners: Vec<_> = self.deleted.lock().values().cloned().collect();
        runners.extend(self.tasks.lock().values().map(|task| Arc::clone(&task.runner)));
        let mut by_tenant: BTreeMap<TenantId, Vec<_>> = BTreeMap::new();
        for runner in runners.into_iter().filter(|runner| runner.has_removed_alerts(until_ms)) {
            by_tenant.entry(runner.group().key.tenant.clone()).or_default().push(runner);
        }
        for (tenant, runners) in by_tenant {
            let groups = match self.all_groups(&tenant).await {
                Ok(groups) => groups,
                Err(error) => {
                    tracing::warn!(%tenant, %error, "failed to resolve the alerts of removed rules, retrying");
                    continue;
                }
            };
            let alerts = groups.iter().flat_map(|group| &group.rules).flat_map(|rule| &rule.alerts);
            let active: LabelSet =
                alerts.filter_map(|alert| Labels::from_pairs(&alert.labels).ok()).collect();
            runners.iter().for_each(|runner| runner.resolve_removed_alerts(until_ms, &active));
        }
    }
}

impl GroupTask {
    fn spawn(shared: &Arc<Shared>, group: Arc<Group>) -> Self {
        let runner = Arc::new(GroupRunner::new(Arc::clone(shared), group));
        let stop = CancellationToken::new();
        let (task_runner, task_stop) = (Arc::clone(&runner), stop.clone());
        let handle = tokio::spawn(async move { task_runner.run_until(task_stop).await });
        Self { runner, stop, handle }
    }
}
