//! Determines the time up to which each cluster has delivered its samples, so that rules can wait
//! for data that has not arrived yet.
//!
//! Every ruler polls the distributors itself. `replica` estimates the progress of one sender from a
//! sample of its series, and `servers` combines the senders of a tenant.
//! `docs/decisions/0056-rules-follow-senders.md` gives the reasons. All times are in milliseconds.

mod limit;
mod replica;
mod servers;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use varve_ruler_state::Upload;
use varve_runtime::Watchdog;

pub(crate) use self::servers::{Properties, Servers};
use crate::{Options, SenderMonitor, rpc};

/// The name under which the owner saves the progress, so that it is known after an outage.
const OBJECT: &str = "progress.json";
/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(600);
/// Timeout for polling a distributor.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between polls.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum interval between polls.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which the first poll waits for the list of the other rulers, which may have the state.
const STARTUP_WAIT: Duration = Duration::from_secs(5);

/// The durations that follow from the settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The delay with which a healthy sender delivers a sample at most: 30 s by default.
    normal_delay: i64,
    /// Maximum wait for a sender or series that delivers nothing.
    max_silence: i64,
    /// Maximum wait for a sender or series that delivers late.
    max_wait: i64,
}

impl Timing {
    /// Returns the maximum lag of a sender that rules wait for after an outage of Varve.
    fn max_active_lag(self) -> i64 {
        3 * self.normal_delay
    }
}

impl From<&Options> for Timing {
    fn from(options: &Options) -> Self {
        let (down_after, max_wait) = (options.down_after.as_ms(), options.max_wait.as_ms());
        Self { normal_delay: down_after / 10, max_silence: down_after.min(max_wait), max_wait }
    }
}

impl SenderMonitor {
    /// Loads the saved progress, and then polls and publishes the progress forever.
    pub(crate) async fn follow_progress(&self) {
        let has_rulers = async {
            while self.deps.store.rulers().is_none() {
                sleep(MIN_POLL_INTERVAL / 10).await;
            }
        };
        let _ = timeout(STARTUP_WAIT, has_rulers).await;
        self.deps.store.refresh().await;
        *self.servers.lock() = Some(self.deps.store.get(OBJECT).unwrap_or_default());
        self.adopt_status(&crate::tracker::saved_status(&self.deps.store));

        let interval = (self.options.down_after.0 / 60).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        let watchdog = Watchdog::start("sender_progress", interval, LONGEST_ROUND);
        let mut saved = (0, None);
        loop {
            let revision = self.poll_progress().await;
            let now = self.deps.clock.now_ms();
            if revision != saved.1
                || (revision.is_some() && now - saved.0 >= self.poll_interval_ms())
            {
                self.save_progress();
                saved = (now, revision);
            }
            watchdog.completed();
            sleep(MIN_POLL_INTERVAL).await;
            let _ = timeout(interval - MIN_POLL_INTERVAL, self.progress_wanted.notified()).await;
        }
    }

    /// Polls the distributors and publishes the progress. Returns its [`Servers::revision`].
    pub(crate) async fn poll_progress(&self) -> Option<u64> {
        let distributors: Vec<_> = (self.deps.distributors)().nodes.into_values().collect();
        let reports = rpc::poll_distributors(&self.deps.pool, &distributors, true, POLL_TIMEOUT);
        let reports = reports.await.reports.into_iter().map(|(_, report)| report.senders);
        let mut reports: Vec<_> = reports.collect();
        let (now, timing) = (self.deps.clock.now_ms(), Timing::from(&self.options));
        let mut servers = self.servers.lock();
        let servers = servers.as_mut()?;
        servers.limit_reports(&mut reports, self.capacity, |tenant| self.max_senders(tenant));
        servers.record(reports, now, timing);
        servers.retain_tenants(|tenant| !self.deps.tenants.deleted.is_purged(tenant));
        self.progress.send_replace(Some(Arc::new(servers.progress(timing))));
        servers.revision(timing)
    }

    /// Saves the progress if this node is the owner.
    pub(crate) fn save_progress(&self) {
        if let Some(servers) =
            self.servers.lock().as_ref().filter(|_| self.remote_owner().is_none())
            && (!servers.tenants.is_empty() || self.deps.store.version(OBJECT) > 0)
        {
            self.deps.store.put(OBJECT, servers, Upload::Periodically);
        }
    }

    /// Applies the owner's list of senders to the progress.
    pub(crate) fn adopt_status(&self, status: &varve_wire::v1::SendersResponse) {
        if let Some(servers) = &mut *self.servers.lock() {
            let timing = Timing::from(&self.options);
            servers.adopt_status(status, timing);
            servers.prefer_listed(&status.senders, timing, self.capacity, |tenant| {
                self.max_senders(tenant)
            });
        }
    }
}
