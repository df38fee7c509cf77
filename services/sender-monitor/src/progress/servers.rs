//! Combines the progress of senders into the progress of clusters and tenants.
//!
//! A *server* is a Prometheus server or an HA pair. It is as far as its fastest replica. A cluster
//! is as far as its slowest server. After an outage of Varve, a tenant is as far as the slowest
//! server that has not recovered yet.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};
use varve_model::TenantId;
use varve_service::{Progress, TenantProgress};
use varve_wire::v1;

use super::Timing;
use super::replica::Replica;
use crate::tracker::FORGET_AFTER_MS;

/// Time without a poll after which this process counts as having been down.
const MAX_POLL_GAP_MS: i64 = 15_000;
/// Time that a write may take to fail. The sender delivers nothing meanwhile.
const MAX_FAILURE_DELAY_MS: i64 = 30_000;
/// Time for which a replica is kept after another replica of its server has overtaken it.
const REPLACED_REPLICA_RETENTION_MS: i64 = 3_600_000;
/// Time for which a cluster keeps its progress after its last sender was forgotten. Its groups are
/// removed in this time, and must not be evaluated without samples until then.
const REMOVED_CLUSTER_RETENTION_MS: i64 = 120_000;
/// Number of polls with new samples in which the series of a new sender and their intervals appear.
const LEARNING_POLLS: u32 = 10;

/// The servers of all tenants. Saved as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Servers {
    /// The time of the last poll, or 0.
    polled_ms: i64,
    /// Whether this process has polled before.
    #[serde(skip)]
    is_running: bool,
    /// The servers by tenant, `cluster` label and `prometheus` label.
    pub(super) tenants: BTreeMap<String, BTreeMap<String, BTreeMap<String, Server>>>,
    /// The time at which each sender was forgotten on request. Distributors still report them.
    #[serde(skip)]
    forgotten: BTreeMap<[String; 4], i64>,
    /// The last progress and the time of removal of each cluster that has lost its last sender.
    #[serde(skip)]
    removed: BTreeMap<(TenantId, String), (i64, i64)>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Server {
    pub(super) replicas: BTreeMap<String, Replica>,
    /// The time for which the server has been behind while another of its cluster was up to date.
    straggling_ms: i64,
    recovery: Option<Recovery>,
}

/// The wait for a server that was up to date before an outage of Varve.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Recovery {
    /// The last time at which the outage was observed.
    outage_ms: i64,
    /// The time for which Varve has been available since.
    waited_ms: i64,
    /// The part of `waited_ms` since the last samples of the server arrived.
    silent_ms: i64,
}

/// The properties of a sender that its progress reveals. Saved as JSON.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Properties {
    /// Whether the series arrive in requests of their own, unlike the series of an exporter.
    pub(crate) is_independent: bool,
    /// Whether all series have ended with stale markers.
    pub(crate) has_ended: bool,
    /// Whether the sender is behind because of an outage of Varve.
    pub(crate) is_recovering: bool,
}

/// The times of the previous and of the current poll.
#[derive(Clone, Copy)]
struct Poll {
    previous: i64,
    now: i64,
    /// Whether this process was down or frozen between the polls.
    follows_gap: bool,
    /// Whether any distributor has responded.
    has_reports: bool,
}

pub(super) fn key(sender: &v1::Sender) -> [String; 4] {
    [&sender.tenant, &sender.cluster, &sender.prometheus, &sender.replica].map(String::clone)
}

impl Server {
    /// Returns the timestamp of the first sample that has not arrived, or `None` if none is awaited.
    fn delivered_ms(&self) -> Option<i64> {
        let newest = self.replicas.values().max_by_key(|replica| replica.delivered_ms)?;
        let is_last = |replica: &Replica| replica.advanced_ms >= newest.advanced_ms;
        let has_ended = self.replicas.values().filter(|r| is_last(r)).all(|r| r.has_ended);
        (!has_ended).then_some(newest.delivered_ms)
    }

    fn has_delivered(&self, time_ms: i64) -> bool {
        self.delivered_ms().is_some_and(|delivered_ms| delivered_ms >= time_ms)
    }

    fn latest(&self, time: impl Fn(&Replica) -> i64) -> i64 {
        self.replicas.values().map(time).max().unwrap_or(0)
    }

    /// Returns whether the server has written repeatedly, unlike a test or a batch job.
    fn is_regular(&self) -> bool {
        self.replicas.values().any(|replica| replica.advances > 2)
    }

    /// Returns whether the server writes regularly, and in requests of its own. The series with an
    /// exporter's `cluster` label do not.
    fn is_independent(&self) -> bool {
        self.is_regular() && !self.replicas.values().any(|replica| replica.shares_requests)
    }
}

/// Returns the timestamp of the first sample that has not arrived from the servers of one cluster.
fn cluster_delivered_ms(servers: &BTreeMap<String, Server>, timing: Timing) -> Option<i64> {
    let has_regular = servers.values().any(Server::is_regular);
    let is_awaited = |server: &&Server| {
        server.straggling_ms <= timing.max_wait
            && (server.is_regular() || server.recovery.is_some() || !has_regular)
    };
    servers.values().filter(is_awaited).filter_map(Server::delivered_ms).min()
}

impl Servers {
    /// Returns a hash that changes when a sender is added, falls behind, catches up, ends or is
    /// removed, and while the series of a new sender appear. Returns `None` if there are no senders.
    pub(crate) fn revision(&self, timing: Timing) -> Option<u64> {
        let servers = self.tenants.values().flat_map(BTreeMap::values).flat_map(BTreeMap::values);
        let mut hasher = DefaultHasher::new();
        for (name, replica) in servers.flat_map(|server| &server.replicas) {
            let is_active = replica.reached_ms() >= self.polled_ms - timing.max_active_lag();
            let learned = replica.advances.min(LEARNING_POLLS);
            (name, learned, replica.has_ended, is_active).hash(&mut hasher);
        }
        (!self.tenants.is_empty()).then(|| hasher.finish())
    }

    /// Returns the properties of the sender with the given tenant and labels.
    pub(crate) fn properties(
        &self,
        [tenant, cluster, prometheus, replica]: [&str; 4],
    ) -> Properties {
        let server = || self.tenants.get(tenant)?.get(cluster)?.get(prometheus);
        server().map_or_else(Properties::default, |server| Properties {
            is_independent: server.is_independent(),
            has_ended: server.replicas.get(replica).is_some_and(|replica| replica.has_ended),
            is_recovering: server.recovery.is_some(),
        })
    }

    pub(crate) fn retain_tenants(&mut self, keep: impl Fn(&TenantId) -> bool) {
        self.tenants.retain(|tenant, _| TenantId::new(tenant).is_ok_and(|tenant| keep(&tenant)));
        self.removed.retain(|(tenant, _), _| keep(tenant));
    }

    /// Adds the senders that only the sender list has, and removes the forgotten senders.
    pub(crate) fn adopt_status(&mut self, status: &v1::SendersResponse, timing: Timing) {
        self.forgotten = status.forgotten.iter().map(|s| (key(s), s.seen_ms)).collect();
        for sender in &status.senders {
            let replicas = &mut self.server(key(sender)).replicas;
            if replicas.is_empty() {
                replicas.insert(sender.replica.clone(), Replica::from_status(sender, timing));
            }
        }
        if self.polled_ms == 0 {
            self.polled_ms = status.senders.iter().map(|sender| sender.seen_ms).max().unwrap_or(0);
        }
    }

    pub(super) fn server(&mut self, [tenant, cluster, prometheus, _]: [String; 4]) -> &mut Server {
        self.tenants
            .entry(tenant)
            .or_default()
            .entry(cluster)
            .or_default()
            .entry(prometheus)
            .or_default()
    }

    /// Records a poll. `reports` has the senders of each distributor that has responded.
    pub(crate) fn record(&mut self, reports: Vec<Vec<v1::Sender>>, now: i64, timing: Timing) {
        let previous = std::mem::replace(&mut self.polled_ms, now);
        let follows_gap =
            !std::mem::replace(&mut self.is_running, true) || now - previous > MAX_POLL_GAP_MS;
        let poll = Poll { previous, now, follows_gap, has_reports: !reports.is_empty() };
        let before = self.current_progress(timing);
        let mut by_sender: BTreeMap<[String; 4], Vec<&v1::Sender>> = BTreeMap::new();
        for sender in reports.iter().flatten() {
            by_sender.entry(key(sender)).or_default().push(sender);
        }
        for key in by_sender.keys() {
            self.server(key.clone()).replicas.entry(key[3].clone()).or_default();
        }
        for (tenant, clusters) in &mut self.tenants {
            // A server counts as active if any of its queues was up to date. A sender without
            // external labels may be a one-off test, so it must also have written repeatedly.
            let mut was_active = Vec::new();
            for (cluster, servers) in &mut *clusters {
                for (prometheus, server) in servers {
                    let is_regular =
                        !cluster.is_empty() || !prometheus.is_empty() || server.is_regular();
                    let reached_ms = server.latest(Replica::reached_ms);
                    let reached_ms =
                        server.delivered_ms().filter(|_| is_regular).map(|_| reached_ms);
                    let seen_ms = server.latest(|replica| replica.seen_ms);
                    server.replicas.retain(|name, replica| {
                        let key = [tenant, cluster, prometheus, name].map(String::clone);
                        replica.record(by_sender.get(&key).map_or(&[], Vec::as_slice), now, timing);
                        self.forgotten.get(&key).is_none_or(|at| replica.seen_ms > *at)
                            && seen_ms - replica.seen_ms < REPLACED_REPLICA_RETENTION_MS
                            && now - replica.seen_ms < FORGET_AFTER_MS
                    });
                    let has_failed = server.latest(|replica| replica.failed_ms) > previous;
                    let failing_ms = if has_failed { MAX_FAILURE_DELAY_MS } else { 0 };
                    let since = (previous - timing.max_active_lag() - failing_ms).max(1);
                    was_active.push(reached_ms.is_some_and(|ms| ms >= since));
                }
            }
            let servers = clusters.values_mut().flat_map(BTreeMap::values_mut);
            update_recoveries(servers.zip(was_active).collect(), poll, timing);
            clusters.retain(|_, servers| {
                servers.retain(|_, server| !server.replicas.is_empty());
                update_stragglers(servers, poll, timing);
                !servers.is_empty()
            });
        }
        self.tenants.retain(|_, clusters| !clusters.is_empty());
        self.update_removed(before, now);
    }

    /// Remembers the clusters that had a progress `before` this poll and have no sender now.
    fn update_removed(&mut self, before: Progress, now: i64) {
        for (tenant, progress) in before {
            let clusters = progress.clusters.into_iter();
            self.removed
                .extend(clusters.map(|(cluster, ms)| ((tenant.clone(), cluster), (ms, now))));
        }
        self.removed.retain(|(tenant, cluster), (_, removed_ms)| {
            now - *removed_ms < REMOVED_CLUSTER_RETENTION_MS
                && self.tenants.get(tenant.as_str()).is_none_or(|all| !all.contains_key(cluster))
        });
    }

    /// Returns the progress as of the last poll.
    pub(crate) fn progress(&self, timing: Timing) -> Progress {
        let mut all = self.current_progress(timing);
        for ((tenant, cluster), (delivered_ms, _)) in &self.removed {
            all.entry(tenant.clone()).or_default().clusters.insert(cluster.clone(), *delivered_ms);
        }
        for progress in all.values_mut() {
            progress.valid_until_ms = self.polled_ms + MAX_POLL_GAP_MS;
        }
        all
    }

    /// Returns the progress of the clusters that have senders.
    fn current_progress(&self, timing: Timing) -> Progress {
        let mut all = Progress::new();
        for (tenant, clusters) in &self.tenants {
            let Ok(tenant) = TenantId::new(tenant) else { continue };
            let progress: &mut TenantProgress = all.entry(tenant).or_default();
            for (cluster, servers) in clusters {
                let slowest = cluster_delivered_ms(servers, timing);
                progress.clusters.extend(slowest.map(|ms| (cluster.clone(), ms)));
                if servers.values().any(Server::is_independent) {
                    progress.independent.insert(cluster.clone());
                }
                for (prometheus, server) in servers.iter().filter(|(_, s)| s.recovery.is_some()) {
                    let Some(delivered_ms) = server.delivered_ms() else { continue };
                    if progress.recovering.as_ref().is_none_or(|(_, ms)| delivered_ms < *ms) {
                        let name = crate::liveness::describe(cluster, prometheus);
                        progress.recovering = Some((name, delivered_ms));
                    }
                }
            }
        }
        all
    }
}

impl Poll {
    /// Returns the time since the previous poll, unless this process was down in that time.
    fn elapsed_ms(self) -> i64 {
        if self.follows_gap { 0 } else { (self.now - self.previous).max(0) }
    }
}

/// Starts, advances and ends the recoveries of one tenant. Each server comes with whether it was
/// active at the previous poll.
fn update_recoveries(servers: Vec<(&mut Server, bool)>, poll: Poll, timing: Timing) {
    let recently = poll.now - 2 * timing.normal_delay;
    let latest = |time: fn(&Replica) -> i64| servers.iter().map(|(s, _)| s.latest(time)).max();
    let (advanced_ms, failed_ms) = (latest(|r| r.advanced_ms), latest(|r| r.failed_ms));
    let is_unavailable =
        !poll.has_reports || (failed_ms >= Some(recently) && advanced_ms < Some(recently));
    // If several servers stop at the same time, the path to Varve has probably failed.
    let involved = servers.iter().filter(|(server, was_active)| {
        server.is_independent() && (*was_active || server.recovery.is_some())
    });
    let have_all_stopped = involved.count() > 1
        && !servers.iter().any(|(server, _)| {
            let since = poll.now - timing.normal_delay;
            server.has_delivered(since) || server.latest(|r| r.advanced_ms) >= since
        });
    for (server, was_active) in servers {
        let is_affected = poll.follows_gap
            || !poll.has_reports
            || have_all_stopped
            || server.latest(|replica| replica.failed_ms) > poll.previous;
        if is_affected && was_active {
            server.recovery.get_or_insert_default();
        }
        let Some(mut recovery) = server.recovery.take() else { continue };
        if is_affected {
            recovery.outage_ms = poll.now;
        }
        if poll.follows_gap {
            (recovery.waited_ms, recovery.silent_ms) = (0, 0);
        } else if !is_unavailable {
            recovery.waited_ms += poll.elapsed_ms();
            // Silence is the sender's fault only if writes are known to succeed.
            let may_be_unavailable = have_all_stopped || failed_ms > advanced_ms;
            recovery.silent_ms += if may_be_unavailable { 0 } else { poll.elapsed_ms() };
        }
        if server.latest(|replica| replica.advanced_ms) == poll.now {
            recovery.silent_ms = 0;
        }
        let has_recovered = server.latest(|replica| replica.advanced_ms) > recovery.outage_ms
            && server.has_delivered(recovery.outage_ms.max(poll.now - timing.normal_delay));
        let has_expired =
            recovery.waited_ms >= timing.max_wait || recovery.silent_ms >= timing.max_silence;
        server.recovery = (!has_recovered && !has_expired).then_some(recovery);
    }
}

/// Measures how long the servers of one cluster have held back another server of that cluster.
fn update_stragglers(servers: &mut BTreeMap<String, Server>, poll: Poll, timing: Timing) {
    let is_current = |server: &Server| server.has_delivered(poll.now - 3 * timing.normal_delay);
    let is_any_current = servers.values().any(is_current);
    for server in servers.values_mut() {
        if is_current(server) {
            server.straggling_ms = 0;
        } else if is_any_current {
            server.straggling_ms += poll.elapsed_ms();
        }
    }
}
