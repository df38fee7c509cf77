//! The tasks that poll the distributors and check the senders, and the routing of requests to the
//! ruler that sends the built-in alerts (the owner).

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::{BoxFuture, join, join3};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use varve_alerting::Notifier;
use varve_alerting::alerts::Alerts;
use varve_cluster::{Address, Pool, RoleMembersFn};
use varve_model::{Deletion, Error, ErrorKind, Labels, Matcher, TenantId, TimeRange};
use varve_ruler_state::{StateStore, Upload};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, ShutdownToken, Watchdog};
use varve_service::{
    Progress, Querier, SenderCapacity, Senders, TenantProgress, TenantRegistry, label_origin,
};
use varve_wire::v1;

use crate::failed_polls::FailedPolls;
use crate::metrics::SenderMetrics;
use crate::owner::Owner;
use crate::saved::{FORMER_OBJECT, OBJECT, OwnerFields, SavedState};
use crate::table::{SenderId, SenderTable, Timing};
use crate::{builtin, gaps, rpc};

/// How long a round of a background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(600);
/// The key that determines which ruler node is the owner. It must be the same in all versions of
/// Varve.
pub(crate) const OWNERSHIP_KEY: &str = "senders";
/// Minimum interval between polls.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum interval between polls.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which the first poll waits for the list of the other rulers, which may have the table.
const STARTUP_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of tenants or senders that are checked concurrently.
pub(crate) const CHECK_CONCURRENCY: usize = 8;
/// Time before a sender's newest sample in which the origin of its `cluster` label is checked.
const ORIGIN_LOOKBACK_MS: i64 = 3_600_000;
/// Timeout for each kind of query in one check. `SenderDown` must fire even if queries hang.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of a [`SenderMonitor`], taken from the `ruler` section.
#[derive(Clone, Debug)]
pub struct Options {
    /// Time without samples after which a sender is down (`ruler.sender_down_after`).
    pub down_after: HumanDuration,
    /// Maximum time for which rules wait for a sender that is behind (`ruler.max_sender_wait`).
    pub max_wait: HumanDuration,
    /// Time by which rule queries are shifted into the past (`ruler.query_offset`).
    pub query_offset: HumanDuration,
    /// Minimum hourly series growth that fires an alert (`ruler.series_growth_threshold`).
    /// 0 disables the alert.
    pub series_growth_threshold: u64,
    /// Minimum time before a firing alert is sent again (`ruler.resend_delay`).
    pub resend_delay: HumanDuration,
}

/// The settings, deletions and losses of each tenant.
#[async_trait]
pub trait TenantSettings: Send + Sync {
    /// Returns the `max_senders` limit.
    fn max_senders(&self, tenant: &TenantId) -> u16;

    /// Returns the `out_of_order_window` limit in milliseconds.
    fn out_of_order_window_ms(&self, tenant: &TenantId) -> i64;

    /// Returns the labels with which a series is stored, or `None` if relabeling drops the series.
    fn relabel(&self, tenant: &TenantId, labels: &Labels) -> Option<Labels>;

    /// Returns the periods in which the cluster may have lost stored samples, including the
    /// acknowledged losses.
    fn lost_periods(&self, tenant: &TenantId) -> Vec<TimeRange>;

    /// Returns the deletions, each limited to the time before its request.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    async fn past_deletions(&self, tenant: &TenantId) -> Result<Vec<Deletion>, Error>;
}

/// The dependencies of a [`SenderMonitor`].
pub struct Deps {
    /// The querier for the label collision and series growth checks.
    pub querier: Arc<dyn Querier>,
    /// The notifier that sends the built-in alerts.
    pub notifier: Arc<Notifier>,
    /// The store for the owner's state. The owner is chosen among its rulers.
    pub store: Arc<StateStore>,
    /// The live nodes with the distributor role.
    pub distributors: RoleMembersFn,
    /// The deleted tenants, whose senders are forgotten.
    pub tenants: Arc<TenantRegistry>,
    /// The limits and deletions of the tenants.
    pub tenant_settings: Box<dyn TenantSettings>,
    /// Connections to other nodes.
    pub pool: Arc<Pool>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
    /// The registry for the per-sender metrics.
    pub registry: Registry,
}

/// The sender monitor. Any node can report the status of senders, which it fetches from the owner.
pub struct SenderMonitor {
    pub(crate) options: Options,
    pub(crate) deps: Deps,
    pub(crate) table: Arc<Mutex<SenderTable>>,
    /// The state of the owner, or `None` on other nodes. It is locked after `table`.
    pub(crate) owner: Arc<Mutex<Option<Owner>>>,
    /// The version of the saved table that was last read, or `None` before the first poll. The lock
    /// is held for a whole poll.
    read_version: tokio::sync::Mutex<Option<i64>>,
    /// The result of [`SenderTable::summary`] at the last save.
    saved_summary: Mutex<Vec<(Option<u32>, bool)>>,
    failed_polls: Mutex<FailedPolls>,
    /// The problems that the last poll has found.
    poll_problems: Mutex<Vec<v1::ClusterProblem>>,
    progress: watch::Sender<Option<Arc<Progress>>>,
}

impl SenderMonitor {
    /// Creates a monitor. It polls periodically only while [`Self::run`] is running.
    ///
    /// # Errors
    /// Fails if the metrics are already registered.
    pub fn new(options: Options, deps: Deps) -> Result<Self, prometheus::Error> {
        let table = SenderTable::new(SavedState::default(), Timing::from(&options));
        let (table, owner) = (Arc::new(Mutex::new(table)), Arc::default());
        let metrics = SenderMetrics::new(Arc::clone(&table), Arc::clone(&owner))?;
        deps.registry.register(Box::new(metrics))?;
        Ok(Self {
            options,
            deps,
            table,
            owner,
            read_version: tokio::sync::Mutex::default(),
            saved_summary: Mutex::default(),
            failed_polls: Mutex::default(),
            poll_problems: Mutex::default(),
            progress: watch::Sender::new(None),
        })
    }

    /// Polls the distributors and publishes the progress of the senders. On the owner, this also
    /// sends alerts. Returns on shutdown, after saving the state.
    pub fn run(&self, shutdown: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let polls = async {
                let has_rulers = async {
                    while self.deps.store.rulers().is_none() {
                        sleep(MIN_POLL_INTERVAL / 10).await;
                    }
                };
                let _ = timeout(STARTUP_WAIT, has_rulers).await;
                let interval = self.poll_interval();
                let watchdog = Watchdog::start("sender_progress", interval, LONGEST_ROUND);
                loop {
                    self.poll().await;
                    if self.table.lock().summary() != *self.saved_summary.lock() {
                        self.save(false);
                    }
                    watchdog.completed();
                    sleep(interval).await;
                }
            };
            let checks = async {
                let interval = Duration::from_millis(self.check_interval_ms().unsigned_abs());
                let watchdog = Watchdog::start("sender_monitor", interval, LONGEST_ROUND);
                let _ = self.progress.subscribe().wait_for(Option::is_some).await;
                loop {
                    join(self.check(), sleep(interval)).await;
                    watchdog.completed();
                }
            };
            // These checks read samples, and must not delay the alerts.
            let server_checks = async {
                loop {
                    join(self.check_servers(), sleep(self.poll_interval())).await;
                }
            };
            shutdown.token().run_until_cancelled(join3(polls, checks, server_checks)).await;
            self.save(false);
            self.deps.store.flush().await;
        })
    }

    /// Subscribes to the progress of the senders, which is `None` until the first poll.
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<Progress>>> {
        self.progress.subscribe()
    }

    /// Returns the tenant's built-in alerts as a rule group, or `None` if this node is not the
    /// owner. The group has no rules if no alert is active.
    pub fn rule_group(&self, tenant: &TenantId) -> Option<v1::RuleGroup> {
        let is_owner = self.remote_owner().is_none();
        let owner = self.owner.lock();
        let alerts = owner.as_ref().filter(|_| is_owner)?.alerts.get(tenant.as_str());
        Some(builtin::rule_group(alerts.unwrap_or(&Alerts::new()), &self.options))
    }

    /// Returns the tenant's built-in alerts as the owner last saved them.
    pub fn saved_rule_group(&self, tenant: &TenantId) -> v1::RuleGroup {
        let alerts = OwnerFields::load(&self.deps.store).into_alerts().remove(tenant.as_str());
        builtin::rule_group(&alerts.unwrap_or_default(), &self.options)
    }

    /// Returns one problem for each active built-in alert, each distributor that cannot be polled, each
    /// tenant with too many senders, and each sender with gaps. Empty unless this node is the owner.
    pub fn problems(&self) -> Vec<v1::ClusterProblem> {
        let Some(Owner { alerts, servers, .. }) = &*self.owner.lock() else { return Vec::new() };
        let alerts = alerts.iter().flat_map(|(tenant, all)| builtin::problems(tenant, all));
        let servers = servers.iter().filter(|(id, _)| self.is_monitored(&id.tenant));
        let gaps = servers.flat_map(|(id, server)| gaps::problems(id, server, &self.options));
        self.poll_problems.lock().iter().cloned().chain(alerts).chain(gaps).collect()
    }

    /// Returns the senders of all tenants from this node's table. Handles the `Watched` RPC.
    ///
    /// Never forwards the request, even if this node considers another node to be the owner.
    pub fn local_senders(&self) -> BoxFuture<'_, v1::SendersResponse> {
        Box::pin(async move {
            // A querier polls only on request, and a first sender appears at once.
            let since_ms = self.deps.clock.now_ms() - self.check_interval_ms();
            let is_current = |table: &SenderTable| {
                table.polled_ms > since_ms && table.senders().next().is_some()
            };
            if !is_current(&self.table.lock()) {
                self.poll().await;
            }
            let mut status = self.table.lock().status();
            if let Some(owner) = &*self.owner.lock() {
                for sender in &mut status.senders {
                    let server = owner.servers.get(&SenderId::new(sender).without_replica());
                    sender.gaps = server.iter().flat_map(|server| server.gaps.reported()).collect();
                }
            }
            status
        })
    }

    /// Returns the progress of a tenant's senders from this node's table. Handles the `Progress` RPC.
    pub fn local_progress<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, TenantProgress> {
        Box::pin(async move {
            // A querier polls only on request.
            let since_ms = self.deps.clock.now_ms() - 2 * self.poll_interval().as_millis() as i64;
            if self.progress.borrow().is_none() || self.table.lock().polled_ms < since_ms {
                self.poll().await;
            }
            let progress = self.progress.borrow().clone().unwrap_or_default();
            progress.tenants.get(tenant).cloned().unwrap_or_default()
        })
    }

    /// Stops tracking `sender`, acting as the owner, and saves the state. An empty `replica` matches
    /// all replicas and shards. Handles the `Forget` RPC.
    ///
    /// # Errors
    /// Returns `NotFound` if the sender is unknown.
    pub fn forget_local<'a>(&'a self, sender: &'a v1::Sender) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.poll().await;
            self.take_over().await;
            let matches = |id: &SenderId| {
                (&id.tenant, id.server()) == (&sender.tenant, (&sender.cluster, &sender.prometheus))
                    && (sender.replica.is_empty() || id.replica == sender.replica)
            };
            if !self.table.lock().forget(matches, self.deps.clock.now_ms()) {
                return Err(Error::new(ErrorKind::NotFound, "sender not found"));
            }
            self.save(true);
            join(self.poll(), self.deps.store.flush()).await;
            Ok(())
        })
    }

    /// Returns whether the senders of a tenant can cause alerts and problems. The senders of a tenant
    /// with a deletion are expected to stop.
    pub(crate) fn is_monitored(&self, tenant: &str) -> bool {
        TenantId::new(tenant).is_ok_and(|tenant| !self.deps.tenants.deleted.contains(&tenant))
    }

    fn poll_interval(&self) -> Duration {
        (self.options.down_after.0 / 60).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
    }

    /// Returns the interval between evaluations of the built-in alerts.
    pub(crate) fn check_interval_ms(&self) -> i64 {
        (self.options.down_after.as_ms() / 10).clamp(1_000, 30_000)
    }

    fn remote_owner(&self) -> Option<Address> {
        self.deps.store.rulers()?.members.remote_owner(OWNERSHIP_KEY).cloned()
    }

    /// Returns the querier for local series. Federated clusters monitor their own senders.
    pub(crate) fn local_querier(&self) -> Arc<dyn Querier> {
        self.deps.querier.local_querier().unwrap_or_else(|| Arc::clone(&self.deps.querier))
    }

    /// Polls the distributors and publishes the progress. The first poll loads the saved table.
    async fn poll(&self) {
        let (store, mut read_version) = (&self.deps.store, self.read_version.lock().await);
        if read_version.is_none() {
            store.refresh().await;
            let saved = store.get(OBJECT).unwrap_or_default();
            *self.table.lock() = SenderTable::new(saved, Timing::from(&self.options));
        }
        let version = Some(store.version(OBJECT));
        let is_changed = std::mem::replace(&mut *read_version, version) != version;
        let distributors: Vec<Address> = (self.deps.distributors)().nodes.into_values().collect();
        let mut poll = rpc::poll_distributors(&self.deps.pool, &distributors).await;
        let (now, mut table) = (self.deps.clock.now_ms(), self.table.lock());
        if is_changed && self.owner.lock().is_none() {
            table.adopt_forgotten(OwnerFields::load(store).forgotten);
        }
        for tenant in table.tenants().iter().filter(|id| self.deps.tenants.deleted.is_purged(id)) {
            table.forget(|id| id.tenant == tenant.as_str(), now);
        }
        let mut problems = self.failed_polls.lock().record(&poll.failures, now);
        let limit = |t: &str| {
            TenantId::new(t).map_or(0, |t| self.deps.tenant_settings.max_senders(&t).into())
        };
        problems.extend(table.apply_limit(&mut poll, now, SenderCapacity::default(), limit));
        *self.poll_problems.lock() = problems;
        self.progress.send_replace(Some(Arc::new(table.record_poll(poll, now))));
    }

    /// Runs the checks that need queries. The owner then sends the alerts and saves the state.
    async fn check(&self) {
        let now = self.deps.clock.now_ms();
        if timeout(QUERY_TIMEOUT, self.check_origins(now)).await.is_err() {
            tracing::debug!("cluster label checks timed out, continuing in the next check");
        }
        if self.remote_owner().is_some() {
            *self.owner.lock() = None;
            return;
        }
        self.take_over().await;
        if timeout(QUERY_TIMEOUT, self.query_tenants(now)).await.is_err() {
            tracing::debug!("sender checks timed out, skipping the remaining tenants");
        }
        if self.is_sole_owner() {
            let has_changed = self.send_alerts(now);
            self.save(has_changed);
        }
    }

    /// Loads the state of the previous owner. In a new term, another ruler may have been the owner in
    /// the meantime.
    pub(crate) async fn take_over(&self) {
        let store = &self.deps.store;
        let term = store.rulers().map(|rulers| rulers.term);
        if self.owner.lock().as_ref().is_none_or(|owner| owner.term != term) {
            store.refresh().await;
            self.table.lock().adopt_forgotten(OwnerFields::load(store).forgotten);
            *self.owner.lock() = Some(Owner::load(store, term, self.deps.clock.now_ms()));
        }
    }

    pub(crate) fn is_sole_owner(&self) -> bool {
        let term = self.owner.lock().as_ref().and_then(|owner| owner.term);
        term.is_some_and(|term| self.deps.store.is_sole_owner(term))
            && self.remote_owner().is_none()
    }

    /// Saves the table and the alerts, if this node is the owner or `is_urgent` is set. Urgent changes
    /// and new senders are uploaded at once.
    pub(crate) fn save(&self, is_urgent: bool) {
        if !is_urgent && !self.is_sole_owner() {
            return;
        }
        let (store, table) = (&self.deps.store, self.table.lock());
        let (mut saved, summary) = (table.to_saved(), table.summary());
        drop(table);
        if saved.senders.is_empty() && saved.forgotten.is_empty() && store.version(OBJECT) == 0 {
            return;
        }
        for (tenant, alerts) in self.owner.lock().iter().flat_map(|owner| &owner.alerts) {
            saved.alerts.insert(tenant.clone(), alerts.values().cloned().collect());
        }
        saved.restarted_ms = self.owner.lock().as_ref().and_then(|owner| owner.restarted_ms);
        for (id, server) in self.owner.lock().iter().flat_map(|owner| &owner.servers) {
            saved.gaps.push((id.clone(), server.gaps.clone()));
        }
        let known = std::mem::replace(&mut *self.saved_summary.lock(), summary).len();
        let is_urgent = is_urgent || known != saved.senders.len();
        store.put(OBJECT, &saved, if is_urgent { Upload::Now } else { Upload::Periodically });
        // After a rollback, an outdated progress would delay the rules.
        if store.list().iter().any(|(name, _)| name == FORMER_OBJECT) {
            store.delete(FORMER_OBJECT);
        }
    }

    /// Determines which of the reported `cluster` labels were set by exporters.
    async fn check_origins(&self, now: i64) {
        let querier = &*self.local_querier();
        let check = |(id, newest_ms): (SenderId, i64)| async move {
            let Ok(tenant) = TenantId::new(&id.tenant) else { return };
            let filter = [Matcher::equal("prometheus", &id.prometheus)];
            let range = TimeRange::new(newest_ms.saturating_sub(ORIGIN_LOOKBACK_MS), newest_ms);
            match label_origin(querier, &tenant, ("cluster", &id.cluster), &filter, range).await {
                Ok(origin) => self.table.lock().set_origin(&id, origin, now),
                Err(error) => tracing::debug!(%error, "failed to check a cluster label"),
            }
        };
        let due = self.table.lock().due_origin_checks(now);
        stream::iter(due).for_each_concurrent(CHECK_CONCURRENCY, check).await;
    }
}

#[async_trait]
impl Senders for SenderMonitor {
    async fn senders(&self, tenant: TenantId) -> Result<Vec<v1::Sender>, Error> {
        let mut senders = match self.remote_owner() {
            Some(owner) => rpc::senders(&self.deps.pool, &owner).await?.senders,
            None => self.local_senders().await.senders,
        };
        senders.retain(|sender| sender.tenant == tenant.as_str());
        Ok(senders)
    }

    async fn progress(&self, tenant: TenantId) -> TenantProgress {
        if let Some(owner) = self.remote_owner()
            && let Ok(progress) = rpc::progress(&self.deps.pool, &owner, &tenant).await
        {
            return progress;
        }
        self.local_progress(&tenant).await
    }

    async fn dismiss_gaps(&self, sender: v1::Sender) -> Result<(), Error> {
        match self.remote_owner() {
            Some(owner) => rpc::dismiss_gaps(&self.deps.pool, &owner, sender).await,
            None => self.dismiss_local_gaps(&sender).await,
        }
    }

    async fn forget_sender(&self, sender: v1::Sender) -> Result<(), Error> {
        match self.remote_owner() {
            Some(owner) => rpc::forget(&self.deps.pool, &owner, sender).await,
            None => self.forget_local(&sender).await,
        }
    }
}
