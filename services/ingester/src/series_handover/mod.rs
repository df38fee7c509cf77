//! Hands the state of a tenant's series from the earlier heads to a replica, after a split or a move
//! (`docs/decisions/0072-series-state-is-handed-over.md`).
//!
//! Every replica runs one handover per tenant and process, so the result needs no log entry and
//! survives a leader change or a restart. The handover runs in the background. This module decides
//! how long appends wait for it.

mod listing;
mod receive;
mod send;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use varve_cluster::ReplicaState;
use varve_model::TenantId;

pub(crate) use self::send::HandoverFrames;
use crate::Ingester;
use crate::hosted::HostedReplica;

/// Time after the start of a handover during which appends wait for it.
const INITIAL_WAIT: Duration = Duration::from_secs(1);
/// Time without progress after which no append waits for a handover.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a handover, including its retries. The series are inactive after this time.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Interval at which a replica checks its head for new tenants.
const TENANT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to the handover of one tenant's series to one replica.
#[derive(Clone)]
pub(crate) struct SeriesHandover {
    started: Instant,
    /// The time of the last progress. The channel is closed when the handover ends.
    progress: watch::Receiver<Instant>,
}

impl SeriesHandover {
    /// Returns the handle, unless the handover has ended.
    fn if_running(&self) -> Option<Self> {
        self.progress.has_changed().is_ok().then(|| self.clone())
    }

    /// Waits until the handover has ended, or has run for [`INITIAL_WAIT`].
    pub(crate) async fn wait_briefly(&self) {
        let deadline = self.started + INITIAL_WAIT;
        if Instant::now() < deadline {
            let _ = timeout_at(deadline, self.wait()).await;
        }
    }

    /// Waits until the handover has ended, or has made no progress for [`STALL_TIMEOUT`].
    pub(crate) async fn wait(&self) {
        let mut progress = self.progress.clone();
        loop {
            let deadline = *progress.borrow_and_update() + STALL_TIMEOUT;
            if !matches!(timeout_at(deadline, progress.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }
}

impl Ingester {
    /// Returns the running handover of a tenant's series to `hosted`. The first call starts it.
    pub(crate) fn series_handover(
        &self,
        hosted: &Arc<HostedReplica>,
        tenant: &str,
    ) -> Option<SeriesHandover> {
        if let Some(handover) = hosted.series_handovers.read().get(tenant) {
            return handover.if_running();
        }
        let id = TenantId::new(tenant).ok()?;
        let has_earlier_heads = !self.earlier_groups(hosted, tenant).is_empty();
        let start = || {
            let started = Instant::now();
            let (sender, progress) = watch::channel(started);
            if has_earlier_heads {
                let (ingester, hosted) = (self.clone(), Arc::clone(hosted));
                tokio::spawn(async move {
                    let receive = ingester.receive_series(&hosted, &id, &sender);
                    let _ =
                        timeout(HANDOVER_TIMEOUT, ingester.stop.run_until_cancelled(receive)).await;
                });
            }
            SeriesHandover { started, progress }
        };
        let mut handovers = hosted.series_handovers.write();
        handovers.entry(tenant.to_owned()).or_insert_with(start).if_running()
    }

    /// Starts the handovers of the tenants that appear in the head, until the partition moves. A
    /// follower receives no appends, which start the handovers of a leader.
    pub(crate) async fn start_series_handovers(&self, hosted: &Arc<HostedReplica>) {
        loop {
            tokio::time::sleep(TENANT_POLL_INTERVAL).await;
            if !self.is_current(hosted) {
                return;
            }
            for tenant in hosted.partition.stats().tenants.into_keys() {
                self.series_handover(hosted, tenant.as_str());
            }
        }
    }

    fn is_current(&self, hosted: &HostedReplica) -> bool {
        self.topology.borrow().replica_state(hosted.replica) == ReplicaState::Current
    }
}
