//! Hands the state of a tenant's series from the earlier heads to a replica, after a split or a move
//! (`docs/design/series-memory.md`).
//!
//! Every replica runs one handover per tenant and process, so the result needs no log entry and
//! survives a leader change or a restart. A leader runs another handover after a [`merge`], and every
//! replica runs one when writes resume after a pause. These handovers keep the counts and the HA
//! writers current. Refusals do not depend on them, because an [`update`] precedes each refusal.
//!
//! Handovers run in the background. This module decides when they start, and how long appends wait for
//! them.

mod merge;
mod receive;
mod send;
mod update;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use varve_cluster::ReplicaState;
use varve_head::HeadError;
use varve_model::{HashRange, TenantId};

use self::merge::RangeHistory;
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
/// Time without samples after which another partition may have taken over a tenant's hash range.
const PAUSE: Duration = Duration::from_secs(60);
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
    /// A token that is canceled when the handover has completed or timed out, before `settled`.
    ended: CancellationToken,
    /// The start in milliseconds since the Unix epoch, which is set once all series have arrived.
    complete_as_of: Arc<OnceLock<i64>>,
}

/// The heads from which a handover requests series.
struct HandoverSources {
    /// The partitions to request in addition to the earlier heads.
    removed: BTreeSet<u32>,
    /// Whether the handover is an [`update`].
    is_update: bool,
}

/// The state that decides when a replica starts the next handover of one tenant.
pub(crate) struct TenantHandovers {
    latest: SeriesHandover,
    update: Option<SeriesHandover>,
    /// The log index of the latest complete response of each group, by the number of the group.
    received: HashMap<u64, u64>,
    ranges: RangeHistory,
    /// Whether the writes have paused since the latest handover ended.
    is_outdated: bool,
}

impl SeriesHandover {
    fn is_pending(&self) -> bool {
        Instant::now() < self.pending_until && !self.settled.is_cancelled()
    }

    fn is_running(&self) -> bool {
        !self.ended.is_cancelled()
    }

    /// Returns whether the handover has ended, and is older than a pause.
    fn may_be_repeated(&self) -> bool {
        !self.is_running() && self.started.elapsed() >= PAUSE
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

impl HostedReplica {
    /// Returns a time at which the earlier heads had no active series of `tenant` that this head has no
    /// record of, in milliseconds since the Unix epoch. Returns `None` if no handover has completed.
    pub(crate) fn handed_over_at(&self, tenant: &str) -> Option<i64> {
        self.series_handovers.read().get(tenant)?.latest.complete_as_of.get().copied()
    }
}

impl Ingester {
    /// Returns the pending handover of a tenant's series to `hosted`. The first call starts a handover,
    /// and so do a merge and a pause. `range_bits` defines the hash range of an append that needs the handover.
    pub(crate) fn series_handover(
        &self,
        hosted: &Arc<HostedReplica>,
        tenant: &str,
        range_bits: Option<u32>,
    ) -> Option<SeriesHandover> {
        if let Some(known) = hosted.series_handovers.read().get(tenant)
            && !known.is_outdated
            && (range_bits.is_none() || range_bits == known.ranges.latest)
        {
            return known.latest.if_pending();
        }
        let id = TenantId::new(tenant).ok()?;
        let sources_for = |ranges: &mut RangeHistory| {
            let merged = range_bits.filter(|bits| ranges.update(*bits));
            let removed = merged.map(|bits| self.removed_partitions(hosted, &id, bits));
            HandoverSources { removed: removed.unwrap_or_default(), is_update: false }
        };
        let deadline = |is_repeated: bool| {
            Instant::now() + if is_repeated { MAX_REPEAT_PENDING_TIME } else { MAX_PENDING_TIME }
        };
        let mut handovers = hosted.series_handovers.write();
        let known = handovers.entry(tenant.to_owned()).or_insert_with(|| {
            let mut ranges = RangeHistory::default();
            let sources = sources_for(&mut ranges);
            let until = deadline(hosted.initial_tenants.contains(tenant));
            TenantHandovers {
                latest: self.start_handover(hosted, id.clone(), sources, until),
                update: None,
                received: HashMap::new(),
                ranges,
                is_outdated: false,
            }
        });
        // The first append of a new leader does not show whether the merge is recent.
        let has_resumed = std::mem::take(&mut known.is_outdated);
        let mut until = deadline(known.ranges.latest.is_none() && !has_resumed);
        let sources = sources_for(&mut known.ranges);
        if has_resumed || !sources.removed.is_empty() {
            if known.latest.is_pending() {
                until = until.max(known.latest.pending_until);
            }
            known.latest = self.start_handover(hosted, id, sources, until);
        }
        known.latest.if_pending()
    }

    fn start_handover(
        &self,
        hosted: &Arc<HostedReplica>,
        tenant: TenantId,
        sources: HandoverSources,
        pending_until: Instant,
    ) -> SeriesHandover {
        let (ended, settled) = (CancellationToken::new(), CancellationToken::new());
        let guards = (ended.clone().drop_guard(), settled.clone().drop_guard());
        let handover = SeriesHandover {
            started: Instant::now(),
            pending_until,
            settled,
            ended,
            complete_as_of: Arc::default(),
        };
        if !self.source_groups(hosted, tenant.as_str(), &sources).is_empty() {
            let (ingester, hosted, handover) = (self.clone(), Arc::clone(hosted), handover.clone());
            varve_runtime::spawn(async move {
                let _guards = guards;
                let receive = ingester.receive_series(&hosted, &tenant, &sources, &handover);
                let _ = timeout(HANDOVER_TIMEOUT, ingester.stop.run_until_cancelled(receive)).await;
            });
        }
        handover
    }

    /// Starts the handovers of the tenants that become active in the head, until the partition moves. A
    /// follower receives no appends, which start the handovers of a leader.
    pub(crate) async fn start_series_handovers(&self, hosted: &Arc<HostedReplica>) {
        let mut last_writes: HashMap<TenantId, (usize, Instant)> = HashMap::new();
        loop {
            tokio::time::sleep(TENANT_POLL_INTERVAL).await;
            if !self.is_current(hosted) {
                return;
            }
            for tenant in hosted.partition.stats().tenants.into_keys() {
                let now = (hosted.partition.write_progress(&tenant), Instant::now());
                let last = last_writes.entry(tenant.clone()).or_insert(now);
                if last.0 != now.0 {
                    *last = now;
                }
                if last.1.elapsed() >= PAUSE {
                    // A merge may have removed this partition. The next split needs a new handover.
                    if let Some(known) = hosted.series_handovers.write().get_mut(tenant.as_str()) {
                        known.is_outdated = known.latest.may_be_repeated();
                    }
                } else if hosted.partition.series_count(&tenant, HashRange::ALL) > 0 {
                    self.series_handover(hosted, tenant.as_str(), None);
                }
            }
        }
    }

    fn is_current(&self, hosted: &HostedReplica) -> bool {
        self.topology.borrow().replica_state(hosted.replica) == ReplicaState::Current
    }
}
