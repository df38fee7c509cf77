//! The statistics and alerts of every sender. The node that tracks the senders (the owner) holds
//! this state and saves it in the state store.
//!
//! All times are in milliseconds since the epoch.

pub(crate) mod limit;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use varve_alerting::alerts::{self, Alert, Alerts, Conditions, Durations};
use varve_model::TenantId;
use varve_ruler_state::{StateStore, Upload};
use varve_service::LabelOrigin;
use varve_wire::v1;

use crate::metrics::Metrics;
use crate::progress::{Properties, Servers};
use crate::rate_history::RateHistory;
use crate::rpc::Poll;
use crate::{collision, growth, liveness};

/// Time without samples after which a sender is no longer tracked.
pub(crate) const FORGET_AFTER_MS: i64 = 7 * 86_400_000;
/// Maximum interval between checks of the origin of a sender's `cluster` label.
const ORIGIN_CHECK_INTERVAL_MS: i64 = 5 * 60_000;
/// Time for which the counters of a distributor are kept after its last report.
const COUNTER_RETENTION_MS: i64 = 3_600_000;
/// Time for which a refusal counts as recent.
const RECENT_REFUSAL_MS: i64 = 5 * 60_000;
/// The name of the saved state.
const OBJECT: &str = "senders.json";

/// The tenant and external labels that identify a sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct SenderId {
    pub(crate) tenant: String,
    pub(crate) cluster: String,
    pub(crate) prometheus: String,
    replica: String,
}

impl SenderId {
    fn new(sender: &v1::Sender) -> Self {
        let v1::Sender { tenant, cluster, prometheus, replica, .. } = sender.clone();
        Self { tenant, cluster, prometheus, replica }
    }

    /// Returns the labels that the replicas of one server share.
    fn server(&self) -> (&str, &str) {
        (&self.cluster, &self.prometheus)
    }

    fn to_proto(&self) -> v1::Sender {
        let Self { tenant, cluster, prometheus, replica } = self.clone();
        v1::Sender { tenant, cluster, prometheus, replica, ..v1::Sender::default() }
    }

    /// Returns the label values of the per-sender metrics.
    fn label_values(&self) -> [&str; 4] {
        [&self.tenant, &self.cluster, &self.prometheus, &self.replica]
    }
}

/// A sender's statistics, accumulated over all distributors and across their restarts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct SenderStats {
    /// Timestamp of the newest sample.
    newest_ms: i64,
    /// Time of the first reported write request, or 0 if release 0.1.0 has saved the sender.
    #[serde(default)]
    first_ms: i64,
    /// Time of the last write request.
    seen_ms: i64,
    /// The time since `seen_ms` in which the sender could not have been observed.
    #[serde(default)]
    unmonitored_ms: i64,
    samples: u64,
    /// Number of refused samples by reason.
    refused: BTreeMap<String, u64>,
    last_refusal: String,
    /// Time of this owner's last poll that reported newly refused samples.
    #[serde(skip)]
    refused_ms: Option<i64>,
    /// Samples per second between the last two polls.
    #[serde(skip)]
    rate: f64,
    #[serde(skip)]
    history: RateHistory,
    /// The origin of the `cluster` label, or `None` if it is not known yet.
    #[serde(default)]
    origin: Option<LabelOrigin>,
    /// The times of this owner's first and last check of `origin`.
    #[serde(skip)]
    origin_checked_ms: Option<(i64, i64)>,
    /// The time at which the sender was first seen again after a pause.
    #[serde(skip)]
    resumed_ms: i64,
    #[serde(default)]
    properties: Properties,
}

impl SenderStats {
    /// Returns whether the entry represents a sender. Distributors also report one entry for each
    /// `cluster` label that an exporter has set, and for targets that were removed on purpose.
    fn is_sender(&self) -> bool {
        let Properties { is_independent, has_ended, .. } = self.properties;
        (self.origin != Some(LabelOrigin::Exporter) || is_independent) && !has_ended
    }

    /// Returns whether the origin is not final and new samples may have changed it. The interval
    /// between checks doubles, starting at one poll.
    fn is_origin_check_due(&self, now: i64) -> bool {
        self.origin != Some(LabelOrigin::Scraper)
            && self.origin_checked_ms.is_none_or(|(first, last)| {
                let may_have_changed = self.seen_ms > last || first == last;
                may_have_changed && now - last >= ORIGIN_CHECK_INTERVAL_MS.min(last - first)
            })
    }
}

/// The sample and refusal counters of each sender in one report.
type Counters = HashMap<SenderId, (u64, BTreeMap<String, u64>)>;

/// Alert conditions that currently hold, by tenant.
pub(crate) type ConditionsByTenant = BTreeMap<String, Conditions>;

/// The contents of `senders.json`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SavedState {
    /// The version, which the state store sets.
    #[serde(skip_serializing)]
    saved_ms: i64,
    /// The value of [`Tracker::observed_ms`]. Release 0.1.0 does not save it.
    observed_ms: Option<i64>,
    senders: Vec<(SenderId, SenderStats)>,
    alerts: BTreeMap<String, Vec<Alert>>,
    forgotten: Vec<(SenderId, i64)>,
}

/// The state of all senders. Dropping it removes the per-sender metrics.
pub(crate) struct Tracker {
    /// Time of the last poll to which all distributors responded. Silence is known up to this time.
    observed_ms: i64,
    down_after_ms: i64,
    polled_ms: i64,
    /// Whether a sender was added or forgotten since the last save.
    has_other_senders: bool,
    growth_checked_ms: i64,
    senders: BTreeMap<SenderId, SenderStats>,
    /// Senders that were forgotten on request, with the time of the request. Distributors keep
    /// reporting these senders until they restart.
    forgotten: BTreeMap<SenderId, i64>,
    alerts: BTreeMap<String, Alerts>,
    /// The result of each tenant's last label collision check.
    collisions: ConditionsByTenant,
    /// The result of each tenant's last series growth check.
    spikes: ConditionsByTenant,
    /// The time and the counters of each distributor's last report, by distributor address.
    counters: HashMap<String, (i64, Counters)>,
    metrics: Metrics,
}

/// Returns the tenant's alerts as the owner last saved them.
pub(crate) fn saved_alerts(store: &StateStore, tenant: &TenantId) -> Alerts {
    let mut saved: SavedState = store.get(OBJECT).unwrap_or_default();
    by_labels(saved.alerts.remove(tenant.as_str()).unwrap_or_default())
}

/// Returns the identities and times of the senders as the owner last saved them.
pub(crate) fn saved_status(store: &StateStore) -> v1::SendersResponse {
    let SavedState { senders, forgotten, .. } = store.get(OBJECT).unwrap_or_default();
    let senders = senders.iter().filter(|(_, stats)| stats.is_sender()).map(|(id, stats)| {
        v1::Sender { newest_ms: stats.newest_ms, seen_ms: stats.seen_ms, ..id.to_proto() }
    });
    let forgotten = forgotten.iter().map(|(id, at)| v1::Sender { seen_ms: *at, ..id.to_proto() });
    v1::SendersResponse {
        senders: senders.collect(),
        forgotten: forgotten.collect(),
        polled_since_ms: 0,
    }
}

fn by_labels(alerts: Vec<Alert>) -> Alerts {
    alerts.into_iter().map(|alert| (alert.labels.clone(), alert)).collect()
}

impl Tracker {
    /// Loads the state that the previous owner saved.
    pub(crate) fn load(store: &StateStore, now: i64, down_after_ms: i64, metrics: Metrics) -> Self {
        Self::new(store.get(OBJECT).unwrap_or_default(), now, down_after_ms, metrics)
    }

    fn new(saved: SavedState, now: i64, down_after_ms: i64, metrics: Metrics) -> Self {
        let alerts = saved.alerts.into_iter().map(|(tenant, list)| (tenant, by_labels(list)));
        let alerts: BTreeMap<String, Alerts> = alerts.collect();
        let active = |name: &str| -> ConditionsByTenant {
            let conditions = |of_tenant| alerts::active_conditions(of_tenant, name);
            alerts.iter().map(|(tenant, list)| (tenant.clone(), conditions(list))).collect()
        };
        Self {
            observed_ms: saved.observed_ms.unwrap_or(saved.saved_ms),
            down_after_ms,
            polled_ms: now,
            has_other_senders: false,
            growth_checked_ms: i64::MIN,
            senders: saved.senders.into_iter().collect(),
            forgotten: saved.forgotten.into_iter().collect(),
            collisions: active(collision::ALERT),
            spikes: active(growth::ALERT),
            alerts,
            counters: HashMap::new(),
            metrics,
        }
    }

    /// Returns whether `interval_ms` has passed since the last poll, or no distributor has
    /// reported a sender yet.
    pub(crate) fn is_poll_due(&self, now: i64, interval_ms: i64) -> bool {
        self.counters.values().all(|(_, counters)| counters.is_empty())
            || now >= self.polled_ms + interval_ms
    }

    /// Records the result of a poll. Silence counts only if all distributors have responded, and only
    /// for the time in which at least one of them was running and reachable.
    pub(crate) fn record_poll(&mut self, Poll { reports, failures }: Poll, now: i64) {
        let polled_since = reports.iter().map(|(_, report)| report.polled_since_ms);
        let polled_since = polled_since.min().filter(|_| failures.is_empty());
        self.record_reports(reports, now);
        let Some(since_ms) = polled_since else { return };
        for stats in self.senders.values_mut() {
            stats.unmonitored_ms += (since_ms - self.observed_ms.max(stats.seen_ms)).max(0);
        }
        self.observed_ms = now;
    }

    fn record_reports(&mut self, reports: Vec<(String, v1::SendersResponse)>, now: i64) {
        let elapsed_seconds = (now - self.polled_ms).max(1) as f64 / 1_000.0;
        self.polled_ms = now;
        self.senders.values_mut().for_each(|stats| stats.rate = 0.0);
        // A counter that has decreased was reset by a restart of the distributor.
        let increase = |now: u64, before: u64| if now < before { now } else { now - before };
        let mut recent_samples = HashMap::<SenderId, u64>::new();
        for (distributor, report) in reports {
            let (_, mut before) = self.counters.remove(&distributor).unwrap_or_default();
            let mut counters = Counters::new();
            for sender in report.senders {
                let id = SenderId::new(&sender);
                let refused: BTreeMap<String, u64> = sender.refused.into_iter().collect();
                counters.insert(id.clone(), (sender.samples, refused.clone()));
                let previous = before.remove(&id);
                let is_first_report = previous.is_none();
                let (samples_before, refused_before) = previous.unwrap_or_default();
                if self.is_forgotten(&id, sender.seen_ms) {
                    continue;
                }
                let values = id.label_values();
                self.has_other_senders |= !self.senders.contains_key(&id);
                let first = || SenderStats { first_ms: sender.seen_ms, ..SenderStats::default() };
                let stats = self.senders.entry(id.clone()).or_insert_with(first);
                let new = increase(sender.samples, samples_before);
                stats.samples += new;
                if stats.is_sender() {
                    self.metrics.samples.with_label_values(&values).inc_by(new);
                }
                // A first report counts all samples since the distributor started.
                if !is_first_report {
                    stats.rate += new as f64 / elapsed_seconds;
                    *recent_samples.entry(id.clone()).or_default() += new;
                }
                for (reason, count) in refused {
                    let new = increase(count, refused_before.get(&reason).copied().unwrap_or(0));
                    if new > 0 && stats.is_sender() {
                        stats.last_refusal.clone_from(&sender.last_refusal);
                        let [tenant, cluster, prometheus, replica] = values;
                        let values = [tenant, cluster, prometheus, replica, &reason];
                        self.metrics.refused.with_label_values(&values).inc_by(new);
                    }
                    // After a takeover, the first report can include refusals of any age.
                    if new > 0 && (!is_first_report || stats.seen_ms == 0) {
                        stats.refused_ms = Some(now);
                    }
                    *stats.refused.entry(reason).or_default() += new;
                }
                stats.newest_ms = stats.newest_ms.max(sender.newest_ms);
                if stats.seen_ms > 0 && sender.seen_ms - stats.seen_ms > self.down_after_ms / 2 {
                    stats.resumed_ms = now;
                }
                if sender.seen_ms > stats.seen_ms {
                    (stats.seen_ms, stats.unmonitored_ms) = (sender.seen_ms, 0);
                }
            }
            self.counters.insert(distributor, (now, counters));
        }
        self.counters.retain(|_, (at, _)| now - *at < COUNTER_RETENTION_MS);
        self.forgotten.retain(|_, at| now - *at < FORGET_AFTER_MS);
        self.senders.retain(|id, stats| {
            let is_recent = now - stats.seen_ms < FORGET_AFTER_MS;
            if !is_recent {
                self.metrics.remove(id.label_values(), stats.refused.keys());
            }
            is_recent
        });
        for (id, stats) in self.senders.iter_mut().filter(|(_, stats)| stats.is_sender()) {
            stats.history.record(
                now,
                recent_samples.get(id).copied().unwrap_or(0),
                elapsed_seconds,
            );
            let lag = (now - stats.newest_ms) as f64 / 1_000.0;
            self.metrics.lag.with_label_values(&id.label_values()).set(lag);
        }
    }

    /// Returns whether a sender was forgotten and has not written since.
    fn is_forgotten(&self, id: &SenderId, seen_ms: i64) -> bool {
        self.forgotten.get(id).is_some_and(|at| seen_ms <= *at)
    }

    fn senders_of(&self, tenant: &str) -> impl Iterator<Item = (&SenderId, &SenderStats)> {
        let first = SenderId { tenant: tenant.to_owned(), ..SenderId::default() };
        self.senders.range(first..).take_while(move |(id, _)| id.tenant == tenant)
    }

    /// Removes the conditions of servers that are not tracked, so that `max_senders` bounds them.
    fn retain_tracked(&self, tenant: &TenantId, conditions: &mut Conditions) {
        if !conditions.is_empty() {
            let ids = self.senders_of(tenant.as_str()).map(|(id, _)| id.server());
            let servers: BTreeSet<_> = ids.collect();
            conditions.retain(|at, _| servers.contains(&(at.get("cluster"), at.get("prometheus"))));
        }
    }

    /// Copies the properties of senders that their progress reveals.
    pub(crate) fn classify(&mut self, servers: &Servers) {
        for (id, stats) in &mut self.senders {
            stats.properties = servers.properties(id.label_values());
            if !stats.is_sender() {
                self.metrics.remove(id.label_values(), stats.refused.keys());
            }
        }
    }

    /// Returns the entries whose `cluster` label must be checked, each with the timestamp of its
    /// newest sample. Entries that were never checked come first.
    pub(crate) fn due_origin_checks(&self, now: i64) -> Vec<(SenderId, i64)> {
        let all = self.senders.iter().filter(|(id, _)| !id.cluster.is_empty());
        let mut due: Vec<_> = all.filter(|(_, stats)| stats.is_origin_check_due(now)).collect();
        due.sort_by_key(|(_, stats)| stats.origin_checked_ms.map(|(_, last)| last));
        due.into_iter().map(|(id, stats)| (id.clone(), stats.newest_ms)).collect()
    }

    /// Records the result of an origin check. `None` keeps the previous origin.
    pub(crate) fn set_origin(&mut self, id: &SenderId, origin: Option<LabelOrigin>, now: i64) {
        let Some(stats) = self.senders.get_mut(id) else { return };
        stats.origin_checked_ms = Some((stats.origin_checked_ms.map_or(now, |(at, _)| at), now));
        stats.origin = origin.or(stats.origin);
        if !stats.is_sender() {
            self.metrics.remove(id.label_values(), stats.refused.keys());
        }
    }

    /// Returns the tenants that have at least one sender.
    pub(crate) fn tenants(&self) -> BTreeSet<TenantId> {
        self.senders.keys().filter_map(|sender| TenantId::new(&sender.tenant).ok()).collect()
    }

    /// Replaces the tenant's label collisions and logs the new ones.
    pub(crate) fn set_collisions(&mut self, tenant: &TenantId, mut collisions: Conditions) {
        self.retain_tracked(tenant, &mut collisions);
        let current = self.collisions.entry(tenant.to_string()).or_default();
        for (_, new) in collisions.iter().filter(|(labels, _)| !current.contains_key(*labels)) {
            tracing::warn!(%tenant, "{}", new.annotations.values().next().map_or("", |text| text));
        }
        *current = collisions;
        self.collisions.retain(|_, collisions| !collisions.is_empty());
        let total: usize = self.collisions.values().map(BTreeMap::len).sum();
        self.metrics.collisions.set(total as i64);
    }

    /// Returns whether a series growth check is due. If so, records `now` as the time of the last
    /// check.
    pub(crate) fn start_growth_check(&mut self, now: i64, interval_ms: i64) -> bool {
        let is_due = now >= self.growth_checked_ms.saturating_add(interval_ms);
        if is_due {
            self.growth_checked_ms = now;
        }
        is_due
    }

    /// Replaces the tenant's cardinality spikes.
    pub(crate) fn set_spikes(&mut self, tenant: &TenantId, mut spikes: Conditions) {
        self.retain_tracked(tenant, &mut spikes);
        let gauge = &self.metrics.growth;
        for labels in self.spikes.remove(tenant.as_str()).unwrap_or_default().keys() {
            let values = [tenant.as_str(), labels.get("cluster"), labels.get("prometheus")];
            let _ = gauge.remove_label_values(&values);
        }
        for (labels, spike) in &spikes {
            let values = [tenant.as_str(), labels.get("cluster"), labels.get("prometheus")];
            gauge.with_label_values(&values).set(spike.value.parse().unwrap_or(0.0));
        }
        if !spikes.is_empty() {
            self.spikes.insert(tenant.to_string(), spikes);
        }
    }

    /// Returns whether a sender has sent nothing for too long, counting only monitored time.
    fn is_down(&self, stats: &SenderStats) -> bool {
        self.observed_ms - stats.seen_ms - stats.unmonitored_ms > self.down_after_ms
    }

    /// Stops tracking a sender until it writes again, and returns whether it was tracked.
    /// An empty `replica` matches all replicas of the server.
    pub(crate) fn forget(&mut self, sender: &v1::Sender, now: i64) -> bool {
        let target = SenderId::new(sender);
        let compared = if target.replica.is_empty() { ..3 } else { ..4 };
        self.forget_matching(
            |id| id.label_values()[compared] == target.label_values()[compared],
            now,
        )
    }

    /// Stops tracking all senders of a tenant, so that their alerts resolve.
    pub(crate) fn forget_tenant(&mut self, tenant: &TenantId, now: i64) {
        self.forget_matching(|id| id.tenant == tenant.as_str(), now);
        self.set_collisions(tenant, Conditions::default());
        self.set_spikes(tenant, Conditions::default());
    }

    fn forget_matching(&mut self, matches: impl Fn(&SenderId) -> bool, now: i64) -> bool {
        let mut was_tracked = false;
        for (id, stats) in self.senders.extract_if(.., |id, _| matches(id)) {
            self.metrics.remove(id.label_values(), stats.refused.keys());
            self.forgotten.insert(id, now);
            (self.has_other_senders, was_tracked) = (true, true);
        }
        was_tracked
    }

    /// Returns the status of the senders of all tenants.
    pub(crate) fn senders(&self) -> Vec<v1::Sender> {
        let status = |(id, stats): (&SenderId, &SenderStats)| v1::Sender {
            newest_ms: stats.newest_ms,
            seen_ms: stats.seen_ms,
            samples: stats.samples,
            refused: stats.refused.clone().into_iter().collect(),
            last_refusal: stats.last_refusal.clone(),
            recently_refused: stats
                .refused_ms
                .is_some_and(|at| self.polled_ms - at < RECENT_REFUSAL_MS),
            rate: stats.rate,
            rate_history: stats.history.rates(),
            down: self.is_down(stats),
            ..id.to_proto()
        };
        self.senders.iter().filter(|(_, stats)| stats.is_sender()).map(status).collect()
    }

    /// Returns the status of the senders of all tenants, and the forgotten senders.
    pub(crate) fn status(&self) -> v1::SendersResponse {
        let forgotten = self.forgotten.iter();
        let forgotten = forgotten.map(|(id, at)| v1::Sender { seen_ms: *at, ..id.to_proto() });
        v1::SendersResponse {
            senders: self.senders(),
            forgotten: forgotten.collect(),
            polled_since_ms: 0,
        }
    }

    /// Updates the alerts from the latest statistics and checks, and returns them by tenant.
    pub(crate) fn update_alerts(&mut self, now: i64) -> &mut BTreeMap<String, Alerts> {
        let mut senders = self.senders();
        // A sender is not behind while it recovers from an outage of Varve, or has only just begun
        // to deliver its backlog.
        for sender in &mut senders {
            let SenderStats { properties, resumed_ms, .. } = self.senders[&SenderId::new(sender)];
            if properties.is_recovering || now - resumed_ms < self.down_after_ms / 5 {
                sender.newest_ms = sender.seen_ms;
            }
        }
        let mut by_tenant = liveness::find(&senders, now, self.down_after_ms);
        // Include tenants without conditions, so that their alerts resolve.
        for tenant in self.alerts.keys() {
            by_tenant.entry(tenant.clone()).or_default();
        }
        for (tenant, conditions) in self.collisions.iter().chain(&self.spikes) {
            by_tenant.entry(tenant.clone()).or_default().extend(conditions.clone());
        }
        for (tenant, conditions) in by_tenant {
            let tenant_alerts = self.alerts.entry(tenant).or_default();
            alerts::update(tenant_alerts, &conditions, now, Durations::default());
        }
        self.alerts.retain(|_, alerts| !alerts.is_empty());
        &mut self.alerts
    }

    /// Saves the state. It is uploaded at once if `alerts_changed` or the set of senders has changed.
    pub(crate) fn save(&mut self, store: &StateStore, alerts_changed: bool) {
        if self.senders.is_empty() && self.forgotten.is_empty() {
            return;
        }
        let is_urgent = std::mem::take(&mut self.has_other_senders) || alerts_changed;
        store.put(
            OBJECT,
            &self.to_saved(),
            if is_urgent { Upload::Now } else { Upload::Periodically },
        );
    }

    fn to_saved(&self) -> SavedState {
        let alerts = self.alerts.iter().filter(|(_, alerts)| !alerts.is_empty());
        let alerts = alerts.map(|(tenant, map)| (tenant.clone(), map.values().cloned().collect()));
        SavedState {
            saved_ms: 0,
            observed_ms: Some(self.observed_ms),
            senders: self.senders.clone().into_iter().collect(),
            forgotten: self.forgotten.clone().into_iter().collect(),
            alerts: alerts.collect(),
        }
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.metrics.reset();
    }
}

#[cfg(test)]
mod tests;
