//! Schedules the checks that read the stored samples of each server: gaps and mismatched replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::timeout;
use varve_model::{Deletion, Error, ErrorKind, Labels, METRIC_NAME, Matcher, TenantId, TimeRange};

use crate::gaps::GapList;
use crate::monitor::CHECK_CONCURRENCY;
use crate::stored_series::StoredSeries;
use crate::table::{Replica, SenderId};
use crate::{SenderMonitor, mismatch};

/// Timeout for the checks of one server.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of check intervals between two comparisons of replicas whose sampled series differ, and of
/// other replicas. The sample can miss a difference in few series.
const CHECKS_PER_COMPARISON: (i64, i64) = (2, 20);

/// The owner's state of one server.
#[derive(Default)]
pub(crate) struct ServerState {
    pub(crate) gaps: GapList,
    /// Time of the last search for new gaps.
    pub(crate) scanned_ms: i64,
    /// The tenant's deletions as of the last successful read.
    pub(crate) deletions: Arc<[Deletion]>,
    /// Time of the last read of the deletions for the open gaps.
    pub(crate) deletions_read_ms: i64,
    /// Time of the last comparison of the replicas.
    compared_ms: i64,
    /// The period in which the search for gaps has failed, and the last error.
    pub(crate) failure: Option<(TimeRange, Error)>,
}

impl From<GapList> for ServerState {
    fn from(gaps: GapList) -> Self {
        Self { gaps, ..Self::default() }
    }
}

impl SenderMonitor {
    /// Runs the checks that are due, if this node is the owner.
    pub(crate) async fn check_servers(&self) {
        if !self.is_sole_owner() {
            return;
        }
        let servers = self.table.lock().servers();
        if let Some(owner) = &mut *self.owner.lock() {
            owner.servers.retain(|id, _| servers.contains_key(id));
            for ((tenant, _), alerts) in
                owner.checks.iter_mut().filter(|((_, name), _)| *name == mismatch::ALERT)
            {
                alerts.retain(|labels, _| servers.contains_key(&server_of(tenant, labels)));
            }
        }
        let servers = servers
            .into_iter()
            .filter(|(id, replicas)| !replicas.is_empty() && self.is_monitored(&id.tenant));
        let servers: Vec<_> = servers.collect();
        let check = |(id, replicas): (SenderId, Vec<Replica>)| async move {
            let Some(stored) = self.stored_series(&id) else { return };
            if replicas.iter().any(|replica| replica.is_continuous) {
                self.record_gap_check(
                    &id,
                    with_timeout(self.check_gaps(&id, &replicas, &stored)).await,
                );
            }
            if let Err(error) = with_timeout(self.compare_replicas(&id, &replicas, &stored)).await {
                tracing::debug!(%error, "failed to compare the replicas of a sender");
            }
        };
        stream::iter(servers).for_each_concurrent(CHECK_CONCURRENCY, check).await;
    }

    /// Calls `update` with the state of a server, unless this node has ceased to be the owner.
    pub(crate) fn with_server<T>(
        &self,
        id: &SenderId,
        update: impl FnOnce(&mut ServerState) -> T,
    ) -> Option<T> {
        self.owner.lock().as_mut().map(|owner| update(owner.servers.entry(id.clone()).or_default()))
    }

    fn stored_series(&self, id: &SenderId) -> Option<StoredSeries> {
        let tenant = TenantId::new(&id.tenant).ok()?;
        let pairs = [(METRIC_NAME, "up"), ("cluster", &id.cluster), ("prometheus", &id.prometheus)];
        let sent = Labels::from_pairs(pairs).ok()?;
        let stored =
            self.deps.tenant_settings.relabel(&tenant, &sent).unwrap_or_else(|| sent.clone());
        let server = ["cluster", "prometheus"].map(|name| Matcher::equal(name, stored.get(name)));
        let sent = sent.filter(|name| name != METRIC_NAME);
        Some(StoredSeries { querier: self.local_querier(), tenant, server, sent })
    }

    /// Records the outcome of [`Self::check_gaps`].
    fn record_gap_check(&self, id: &SenderId, has_read: Result<bool, Error>) {
        let now = self.deps.clock.now_ms();
        self.with_server(id, |server| match has_read {
            Ok(false) => {}
            Ok(true) => server.failure = None,
            Err(error) => {
                let since_ms = server.failure.as_ref().map_or(now, |(period, _)| period.start);
                server.failure = Some((TimeRange::new(since_ms, now), error));
            }
        });
    }

    async fn compare_replicas(
        &self,
        id: &SenderId,
        replicas: &[Replica],
        stored: &StoredSeries,
    ) -> Result<(), Error> {
        let (now, key) = (self.deps.clock.now_ms(), (id.tenant.clone(), mismatch::ALERT));
        let samples: Vec<BTreeSet<u64>> = self.table.lock().sampled_series(id);
        let is_own = |labels: &Labels| server_of(&id.tenant, labels) == *id;
        let is_firing = self
            .owner
            .lock()
            .as_ref()
            .and_then(|owner| owner.checks.get(&key))
            .is_some_and(|alerts| alerts.keys().any(is_own));
        let mut alert = None;
        if samples.len() > 1 {
            let differ = samples.iter().any(|sample| *sample != samples[0]);
            let checks =
                if differ || is_firing { CHECKS_PER_COMPARISON.0 } else { CHECKS_PER_COMPARISON.1 };
            let is_due = |server: &mut ServerState| {
                take_turn(&mut server.compared_ms, checks * self.check_interval_ms(), now)
            };
            if self.with_server(id, is_due) != Some(true) {
                return Ok(());
            }
            let running = replicas.iter().filter(|replica| !replica.is_down);
            let end_ms = running.map(|replica| replica.sent_until_ms).max().unwrap_or(now);
            alert = mismatch::find(id, stored, &samples, end_ms).await?;
        }
        if let Some(owner) = self.owner.lock().as_mut().filter(|_| is_firing || alert.is_some()) {
            let alerts = owner.checks.entry(key).or_default();
            alerts.retain(|labels, _| !is_own(labels));
            alerts.extend(alert);
        }
        Ok(())
    }
}

/// Returns whether `interval_ms` has passed since `last_ms`, and then sets `last_ms` to `now`.
pub(crate) fn take_turn(last_ms: &mut i64, interval_ms: i64, now: i64) -> bool {
    let is_due = !(0..interval_ms).contains(&(now - *last_ms));
    *last_ms = if is_due { now } else { *last_ms };
    is_due
}

fn server_of(tenant: &str, alert: &Labels) -> SenderId {
    let [cluster, prometheus] = ["cluster", "prometheus"].map(|name| alert.get(name).to_owned());
    SenderId { tenant: tenant.to_owned(), cluster, prometheus, replica: String::new() }
}

async fn with_timeout<T>(check: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let timed_out =
        |_| Error::new(ErrorKind::Timeout, format!("timed out after {CHECK_TIMEOUT:?}"));
    timeout(CHECK_TIMEOUT, check).await.map_err(timed_out)?
}
