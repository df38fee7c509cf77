//! The task that polls the distributors, and the routing of requests to the node that tracks the
//! senders (the owner).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::{BoxFuture, join};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{Notify, watch};
use varve_alerting::alerts::Alerts;
use varve_alerting::{AlertSink, Notifier};
use varve_cluster::{Address, Pool, RoleMembersFn};
use varve_model::{Error, ErrorKind, Labels, Matcher, TenantId, TimeRange};
use varve_ruler_state::StateStore;
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, ShutdownToken, Watchdog};
use varve_service::{
    InactiveClusters, Progress, Querier, SenderCapacity, Senders, TenantRegistry, label_origin,
};
use varve_wire::v1;

use crate::builtin::{self, BuiltinAlert};
use crate::failed_polls::FailedPolls;
use crate::liveness::inactive_clusters;
use crate::metrics::Metrics;
use crate::progress::Servers;
use crate::tracker::{SenderId, Tracker, limit, saved_alerts};
use crate::{collision, growth, rpc};

/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(600);
/// The key that determines which ruler node is the owner. It must be the same in all versions of
/// Varve.
const OWNERSHIP_KEY: &str = "senders";
/// Interval between checks of whether a poll is due.
const TICK: Duration = Duration::from_secs(5);
/// Maximum number of tenants or senders that are checked concurrently.
const CHECK_CONCURRENCY: usize = 8;
/// Number of poll intervals between two checks of series growth.
const POLLS_PER_GROWTH_CHECK: i64 = 4;
/// Time before a sender's newest sample in which the origin of its `cluster` label is checked.
const ORIGIN_LOOKBACK_MS: i64 = 3_600_000;
/// Timeout for each kind of check in one poll. `SenderDown` must fire even if queries hang.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of a [`SenderMonitor`], taken from the `ruler` section.
#[derive(Clone, Debug)]
pub struct Options {
    /// Time without samples after which a sender is down (`ruler.sender_down_after`).
    pub down_after: HumanDuration,
    /// Maximum time for which rules wait for a sender that is behind (`ruler.max_sender_wait`).
    pub max_wait: HumanDuration,
    /// Minimum hourly series growth that fires an alert (`ruler.series_growth_threshold`).
    /// 0 disables the alert.
    pub series_growth_threshold: u64,
    /// Minimum time before a firing alert is sent again (`ruler.resend_delay`).
    pub resend_delay: HumanDuration,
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
    /// A function that returns a tenant's `max_senders` limit.
    pub max_senders: Box<dyn Fn(&TenantId) -> u16 + Send + Sync>,
    /// Connections to other nodes.
    pub pool: Arc<Pool>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
    /// The registry for the per-sender metrics.
    pub registry: Registry,
}

/// The sender monitor. Any node can report the status of senders. Only the owner tracks them and
/// sends their alerts.
pub struct SenderMonitor {
    pub(crate) options: Options,
    pub(crate) deps: Deps,
    metrics: Metrics,
    /// The tracking state and the term in which it was loaded, or `None` if this node is not the
    /// owner. The lock is held for a whole poll.
    tracker: tokio::sync::Mutex<Option<(Tracker, Option<u64>)>>,
    /// The alerts of the last poll by tenant, readable without waiting for the current poll.
    /// `None` until this node has polled as the owner.
    alerts: Mutex<Option<BTreeMap<String, Alerts>>>,
    failed_polls: Mutex<FailedPolls>,
    /// The tenants that had untracked senders in the last poll, each with its limit.
    full_tenants: Mutex<Vec<(String, usize)>>,
    pub(crate) capacity: SenderCapacity,
    inactive_clusters: watch::Sender<Option<InactiveClusters>>,
    /// The progress of all servers, or `None` until the saved progress is loaded.
    pub(crate) servers: Mutex<Option<Servers>>,
    pub(crate) progress: watch::Sender<Option<Arc<Progress>>>,
    pub(crate) progress_wanted: Arc<Notify>,
}

impl SenderMonitor {
    /// Creates a monitor. It polls periodically only while [`Self::run`] is running.
    ///
    /// # Errors
    /// Fails if the metrics are already registered.
    pub fn new(options: Options, deps: Deps) -> Result<Self, prometheus::Error> {
        Ok(Self {
            metrics: Metrics::new(&deps.registry)?,
            options,
            deps,
            tracker: tokio::sync::Mutex::default(),
            alerts: Mutex::default(),
            failed_polls: Mutex::default(),
            full_tenants: Mutex::default(),
            capacity: SenderCapacity::default(),
            inactive_clusters: watch::Sender::new(None),
            servers: Mutex::default(),
            progress: watch::Sender::new(None),
            progress_wanted: Arc::default(),
        })
    }

    /// Fetches the senders periodically and updates their progress and the inactive clusters. On the
    /// owner, this also sends alerts. Returns on shutdown, after saving the state.
    pub fn run(&self, shutdown: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let work = async {
                let watchdog = Watchdog::start("sender_monitor", TICK, LONGEST_ROUND);
                let _ = self.progress.subscribe().wait_for(Option::is_some).await;
                let mut next_poll_ms = i64::MIN;
                loop {
                    let now = self.deps.clock.now_ms();
                    if now >= next_poll_ms {
                        next_poll_ms = now.saturating_add(self.poll_interval_ms());
                        self.update_inactive_clusters(now).await;
                    }
                    watchdog.completed();
                    tokio::time::sleep(TICK).await;
                }
            };
            shutdown.token().run_until_cancelled(join(work, self.follow_progress())).await;
            self.save_progress();
            self.deps.store.flush().await;
        })
    }

    /// Subscribes to the progress of the senders, which is `None` until the first poll. Also returns
    /// a signal that requests an early poll.
    pub fn progress(&self) -> (watch::Receiver<Option<Arc<Progress>>>, Arc<Notify>) {
        (self.progress.subscribe(), Arc::clone(&self.progress_wanted))
    }

    /// Subscribes to the clusters that have stopped sending.
    ///
    /// The value is `None` until [`Self::run`] has finished its first attempt to fetch the
    /// senders. A failed attempt keeps the previous set, which is initially empty.
    pub fn inactive_clusters(&self) -> watch::Receiver<Option<InactiveClusters>> {
        self.inactive_clusters.subscribe()
    }

    /// Returns the tenant's built-in alerts as a rule group, or `None` if this node is not the
    /// owner or has not polled yet. The group has no rules if no alert is active.
    pub fn rule_group(&self, tenant: &TenantId) -> Option<v1::RuleGroup> {
        let is_owner = self.remote_owner().is_none();
        let by_tenant = self.alerts.lock();
        let alerts = by_tenant.as_ref().filter(|_| is_owner)?.get(tenant.as_str());
        Some(builtin::rule_group(alerts.unwrap_or(&Alerts::new()), &self.options))
    }

    /// Returns the tenant's built-in alerts as the owner last saved them.
    pub fn saved_rule_group(&self, tenant: &TenantId) -> v1::RuleGroup {
        builtin::rule_group(&saved_alerts(&self.deps.store, tenant), &self.options)
    }

    /// Returns one problem for each active built-in alert, each distributor that cannot be polled, and
    /// each tenant with too many senders. Empty unless this node is the owner.
    pub fn problems(&self) -> Vec<v1::ClusterProblem> {
        let mut problems = self.failed_polls.lock().problems();
        for (tenant, alerts) in self.alerts.lock().iter().flatten() {
            problems.extend(builtin::problems(tenant, alerts));
        }
        for (tenant, reached) in &*self.full_tenants.lock() {
            problems.push(limit::problem(tenant, *reached, self.max_senders(tenant)));
        }
        problems
    }

    /// Returns the senders of all tenants, acting as the owner. Handles the `Watched` RPC.
    ///
    /// Polls the distributors and sends alerts first if a poll is due. Never forwards the
    /// request, even if this node considers another node to be the owner.
    pub fn local_senders(&self) -> BoxFuture<'_, v1::SendersResponse> {
        Box::pin(async move {
            let (store, mut guard) = (&self.deps.store, self.tracker.lock().await);
            // In a new term, another ruler may have been the owner in the meantime.
            let term = store.rulers().map(|rulers| rulers.term);
            if guard.take_if(|(_, loaded_in)| *loaded_in != term).is_some() || guard.is_none() {
                store.refresh().await;
            }
            let (now, down_after) = (self.deps.clock.now_ms(), self.options.down_after.as_ms());
            let load = || (Tracker::load(store, now, down_after, self.metrics.clone()), term);
            let (tracker, _) = guard.get_or_insert_with(load);
            if tracker.is_poll_due(now, self.poll_interval_ms()) {
                self.poll(tracker, now).await;
                if term.is_some_and(|term| store.is_sole_owner(term)) {
                    self.send_alerts(tracker, now);
                }
            }
            tracker.status()
        })
    }

    /// Stops tracking `sender`, acting as the owner, and saves the state. Handles the `Forget`
    /// RPC.
    ///
    /// # Errors
    /// Returns `NotFound` if the sender is unknown.
    pub fn forget_local<'a>(&'a self, sender: &'a v1::Sender) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.local_senders().await;
            let now = self.deps.clock.now_ms();
            let mut tracker = self.tracker.lock().await;
            let not_found = || Error::new(ErrorKind::NotFound, "sender not found");
            let (tracker, _) = tracker.as_mut().ok_or_else(not_found)?;
            if !tracker.forget(sender, now) {
                return Err(not_found());
            }
            tracker.save(&self.deps.store, false);
            self.publish_inactive_clusters(&tracker.status(), now);
            self.deps.store.flush().await;
            Ok(())
        })
    }

    pub(crate) fn poll_interval_ms(&self) -> i64 {
        (self.options.down_after.as_ms() / 10).clamp(1, 30_000)
    }

    pub(crate) fn max_senders(&self, tenant: &str) -> usize {
        TenantId::new(tenant).map_or(0, |tenant| (self.deps.max_senders)(&tenant).into())
    }

    pub(crate) fn remote_owner(&self) -> Option<Address> {
        self.deps.store.rulers()?.members.remote_owner(OWNERSHIP_KEY).cloned()
    }

    async fn update_inactive_clusters(&self, now: i64) {
        match self.all_senders().await {
            Ok(status) => self.publish_inactive_clusters(&status, now),
            Err(error) => {
                tracing::warn!(%error, "failed to fetch the status of senders");
                self.inactive_clusters.send_modify(|known| {
                    known.get_or_insert_default();
                });
            }
        }
    }

    fn publish_inactive_clusters(&self, status: &v1::SendersResponse, now: i64) {
        self.adopt_status(status);
        let since_ms = now - self.options.down_after.as_ms();
        self.inactive_clusters.send_replace(Some(inactive_clusters(status, since_ms)));
    }

    /// Returns the senders of all tenants. Drops the local state if another node is the owner.
    async fn all_senders(&self) -> Result<v1::SendersResponse, Error> {
        let Some(owner) = self.remote_owner() else { return Ok(self.local_senders().await) };
        *self.tracker.lock().await = None;
        *self.alerts.lock() = None;
        *self.failed_polls.lock() = FailedPolls::default();
        self.full_tenants.lock().clear();
        rpc::senders(&self.deps.pool, &owner).await
    }

    /// Polls the distributors and runs the checks that need queries.
    async fn poll(&self, tracker: &mut Tracker, now: i64) {
        let distributors: Vec<Address> = (self.deps.distributors)().nodes.into_values().collect();
        let reports = rpc::poll_distributors(&self.deps.pool, &distributors, false, rpc::TIMEOUT);
        // Rules then wait for the queues of every sender that is listed.
        let (mut poll, _) = join(reports, self.poll_progress()).await;
        self.failed_polls.lock().record(&poll.failures, now);
        *self.full_tenants.lock() =
            tracker.apply_limit(&mut poll, now, self.capacity, |id| self.max_senders(id));
        tracker.record_poll(poll, now);
        self.servers.lock().iter().for_each(|servers| tracker.classify(servers));
        for tenant in tracker.tenants().iter().filter(|id| self.deps.tenants.deleted.is_purged(id))
        {
            tracker.forget_tenant(tenant, now);
        }
        if tokio::time::timeout(QUERY_TIMEOUT, self.check_origins(tracker, now)).await.is_err() {
            tracing::debug!("cluster label checks timed out, continuing in the next poll");
        }
        if tokio::time::timeout(QUERY_TIMEOUT, self.query_tenants(tracker, now)).await.is_err() {
            tracing::debug!("sender checks timed out, skipping the remaining tenants");
        }
    }

    /// Evaluates and sends the alerts, and saves the state.
    fn send_alerts(&self, tracker: &mut Tracker, now: i64) {
        let by_tenant = tracker.update_alerts(now);
        let alerting = by_tenant.iter().filter(|(_, alerts)| !alerts.is_empty());
        if self.deps.store.has_several_tenants(alerting.map(|(tenant, _)| tenant.as_str())) {
            self.deps.notifier.label_tenants();
        }
        let sink: &dyn AlertSink = &*self.deps.notifier;
        let timing = (self.poll_interval_ms(), self.options.resend_delay.as_ms());
        for (tenant, alerts) in &mut *by_tenant {
            for BuiltinAlert { name, .. } in builtin::ALERTS {
                let named =
                    alerts.values_mut().filter(|alert| alert.labels.get("alertname") == name);
                let expr = builtin::display_expr(name, &self.options);
                sink.send_due(tenant, named, now, timing, &expr);
            }
        }
        let previous = self.alerts.lock().replace(by_tenant.clone()).unwrap_or_default();
        let changed = active_alerts(by_tenant) != active_alerts(&previous);
        tracker.save(&self.deps.store, changed);
    }

    /// Returns the querier for local series. Federated clusters monitor their own senders.
    fn local_querier(&self) -> Arc<dyn Querier> {
        self.deps.querier.local_querier().unwrap_or_else(|| Arc::clone(&self.deps.querier))
    }

    /// Determines which of the reported `cluster` labels were set by exporters.
    async fn check_origins(&self, tracker: &mut Tracker, now: i64) {
        let querier = &*self.local_querier();
        let check = |(id, newest_ms): (SenderId, i64)| async move {
            let tenant = TenantId::new(&id.tenant).map_err(|e| Error::invalid(e.to_string()))?;
            let filter = [Matcher::equal("prometheus", &id.prometheus)];
            let start = newest_ms.saturating_sub(ORIGIN_LOOKBACK_MS);
            let range = TimeRange { start, end: newest_ms };
            let origin =
                label_origin(querier, &tenant, ("cluster", &id.cluster), &filter, range).await?;
            Ok::<_, Error>((id, origin))
        };
        let checks = stream::iter(tracker.due_origin_checks(now)).map(check);
        let mut results = checks.buffer_unordered(CHECK_CONCURRENCY);
        while let Some(result) = results.next().await {
            match result {
                Ok((id, origin)) => tracker.set_origin(&id, origin, now),
                Err(error) => tracing::debug!(%error, "failed to check a cluster label"),
            }
        }
    }

    /// Checks each tenant for label collisions and, if it is time, for series growth.
    async fn query_tenants(&self, tracker: &mut Tracker, now: i64) {
        let threshold = self.options.series_growth_threshold;
        let growth_interval = POLLS_PER_GROWTH_CHECK * self.poll_interval_ms();
        let check_growth = threshold > 0 && tracker.start_growth_check(now, growth_interval);
        let querier = &self.local_querier();
        let check = |tenant| async move {
            let collisions = collision::find(&**querier, &tenant, now).await;
            let spikes = match check_growth {
                true => Some(growth::find(&**querier, &tenant, now, threshold).await),
                false => None,
            };
            (collisions, spikes, tenant)
        };
        let checks = stream::iter(tracker.tenants().into_iter().map(check));
        let mut results = checks.buffer_unordered(CHECK_CONCURRENCY);
        while let Some((collisions, spikes, tenant)) = results.next().await {
            match collisions {
                Ok(collisions) => tracker.set_collisions(&tenant, collisions),
                Err(error) => {
                    tracing::debug!(%tenant, %error, "failed to check for label collisions");
                }
            }
            match spikes {
                Some(Ok(spikes)) => tracker.set_spikes(&tenant, spikes),
                Some(Err(error)) => {
                    tracing::debug!(%tenant, %error, "failed to check for series growth");
                }
                None => {}
            }
        }
    }
}

/// Returns the tenant and labels of each active alert.
fn active_alerts(by_tenant: &BTreeMap<String, Alerts>) -> Vec<(&String, &Labels)> {
    let all = by_tenant.iter().flat_map(|(tenant, all)| all.values().map(move |a| (tenant, a)));
    all.filter(|(_, alert)| alert.is_active()).map(|(tenant, a)| (tenant, &a.labels)).collect()
}

#[async_trait]
impl Senders for SenderMonitor {
    async fn senders(&self, tenant: TenantId) -> Result<Vec<v1::Sender>, Error> {
        let mut senders = self.all_senders().await?.senders;
        senders.retain(|sender| sender.tenant == tenant.as_str());
        Ok(senders)
    }

    async fn forget_sender(&self, sender: v1::Sender) -> Result<(), Error> {
        match self.remote_owner() {
            Some(owner) => rpc::forget(&self.deps.pool, &owner, sender).await,
            None => self.forget_local(&sender).await,
        }
    }
}
