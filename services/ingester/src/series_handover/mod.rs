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

use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use varve_cluster::ReplicaState;
use varve_head::HeadError;
use varve_model::TenantId;

pub(crate) use self::send::HandoverFrames;
use crate::Ingester;
use crate::hosted::HostedReplica;

/// Time after the start of a handover during which appends wait for it.
const INITIAL_WAIT: Duration = Duration::from_secs(1);
/// Time for which an append with a series beyond a limit waits, before its caller must retry.
const REFUSAL_WAIT: Duration = Duration::from_secs(1);
/// Maximum time for which a handover is pending. An unreachable earlier head must not stop the writes
/// of a tenant at its limit for longer.
const MAX_PENDING_TIME: Duration = Duration::from_secs(60);
/// Maximum time for which a repeated handover is pending. The replica usually has all series already,
/// so a restart must not pause a tenant at its limit.
const MAX_REPEAT_PENDING_TIME: Duration = Duration::from_secs(2);
/// Timeout for a handover, including its retries. The series are inactive after this time.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Interval at which a replica checks its head for new tenants.
const TENANT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to the handover of one tenant's series to one replica.
///
/// While the handover is *pending*, no series is refused by a limit, because it may be a moved series.
#[derive(Clone)]
pub(crate) struct SeriesHandover {
    started: Instant,
    pending_until: Instant,
    /// A token that is canceled when no further series are expected soon.
    settled: CancellationToken,
}

impl SeriesHandover {
    fn is_pending(&self) -> bool {
        Instant::now() < self.pending_until && !self.settled.is_cancelled()
    }

    fn if_pending(&self) -> Option<Self> {
        self.is_pending().then(|| self.clone())
    }

    /// Waits while the handover is pending, until it has run for [`INITIAL_WAIT`].
    pub(crate) async fn wait_briefly(&self) {
        let deadline = self.started + INITIAL_WAIT;
        if Instant::now() < deadline {
            let _ = timeout_at(deadline, self.settled.cancelled()).await;
        }
    }

    /// Waits until series may be refused.
    ///
    /// # Errors
    /// `HandoverPending` if the handover is still pending after [`REFUSAL_WAIT`].
    pub(crate) async fn wait(&self) -> Result<(), HeadError> {
        let deadline = self.pending_until.min(Instant::now() + REFUSAL_WAIT);
        let _ = timeout_at(deadline, self.settled.cancelled()).await;
        if self.is_pending() { Err(HeadError::HandoverPending) } else { Ok(()) }
    }
}

impl Ingester {
    /// Returns the pending handover of a tenant's series to `hosted`. The first call starts it.
    pub(crate) fn series_handover(
        &self,
        hosted: &Arc<HostedReplica>,
        tenant: &str,
    ) -> Option<SeriesHandover> {
        if let Some(handover) = hosted.series_handovers.read().get(tenant) {
            return handover.if_pending();
        }
        let id = TenantId::new(tenant).ok()?;
        let is_repeated = hosted.initial_tenants.contains(tenant);
        let pending_time = if is_repeated { MAX_REPEAT_PENDING_TIME } else { MAX_PENDING_TIME };
        let start = || self.start_handover(hosted, id, Instant::now() + pending_time);
        let mut handovers = hosted.series_handovers.write();
        handovers.entry(tenant.to_owned()).or_insert_with(start).if_pending()
    }

    fn start_handover(
        &self,
        hosted: &Arc<HostedReplica>,
        tenant: TenantId,
        pending_until: Instant,
    ) -> SeriesHandover {
        let settled = CancellationToken::new();
        let guard = settled.clone().drop_guard();
        let handover = SeriesHandover { started: Instant::now(), pending_until, settled };
        if !self.earlier_groups(hosted, tenant.as_str()).is_empty() {
            let (ingester, hosted, handover) = (self.clone(), Arc::clone(hosted), handover.clone());
            tokio::spawn(async move {
                let _guard = guard;
                let receive = ingester.receive_series(&hosted, &tenant, &handover);
                let _ = timeout(HANDOVER_TIMEOUT, ingester.stop.run_until_cancelled(receive)).await;
            });
        }
        handover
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
