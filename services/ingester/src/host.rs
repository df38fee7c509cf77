//! Opens and removes replicas as the topology changes.
//!
//! An assigned replica is opened lazily, by the first append to its partition or the first message
//! from another replica, so unused partitions cost nothing.
//!
//! When a partition moves, its group stops accepting batches (`Partition::end`) and the leader
//! ships all samples. Each replica keeps serving reads until no reader can hold a catalog version
//! that lacks those samples (invariant Q-1). Once a majority of the group reaches that point, the
//! topology drops the group and its replicas are removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep};
use varve_cluster::{ReplicaReport, ReplicaState, Topology};
use varve_raft::Group;

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::{HostedReplica, RetirementStage};
use crate::unopened::Unopened;

/// Interval at which a follower checks whether its leader has shipped everything.
const SHIP_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which unopened replicas are checked, in addition to every topology change.
const UNOPENED_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long after a seal a replica reports its digest for comparison with the other replicas.
const DIGEST_REPORT_WINDOW: Duration = Duration::from_secs(10);

/// One task per replica, which seals and ships it until it is no longer needed.
type ReplicaTasks = JoinSet<Result<Arc<HostedReplica>>>;

/// A request to open a replica.
pub(crate) struct OpenRequest {
    replica: u64,
    /// The state that the replica must still have in the topology when the request is handled.
    /// Otherwise the replica is not opened.
    expected_state: ReplicaState,
    reply: oneshot::Sender<Arc<HostedReplica>>,
}

impl Ingester {
    /// Opens, runs and removes replicas until the ingester stops.
    ///
    /// # Errors
    /// Returns the error of a replica that can no longer apply its log.
    pub(crate) async fn host(self, mut requests: mpsc::Receiver<OpenRequest>) -> Result<()> {
        let mut tasks = ReplicaTasks::new();
        for hosted in self.hosted() {
            tasks.spawn(self.clone().run_replica(hosted));
        }
        let mut pending = Vec::new();
        let (mut topology, mut poll) = (self.topology.clone(), interval(UNOPENED_POLL_INTERVAL));
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_unopened = !self.unopened.lock().is_empty();
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                Some(ended) = tasks.join_next() => {
                    self.retire(&*flatten_join(ended)?).await;
                    self.start_unopened(&mut tasks).await;
                }
                Ok(()) = topology.changed(), if has_unopened => self.start_unopened(&mut tasks).await,
                _ = poll.tick(), if has_unopened => self.start_unopened(&mut tasks).await,
                1.. = requests.recv_many(&mut pending, usize::MAX) => {
                    self.open_requested(std::mem::take(&mut pending), &mut tasks).await;
                }
            }
        }
        // Fail pending and future open requests.
        drop(requests);
        let mut all = Ok(());
        while let Some(ended) = tasks.join_next().await {
            all = all.and(flatten_join(ended).map(drop));
        }
        all
    }

    /// Returns a replica that the topology assigns to this ingester, opening it if necessary.
    ///
    /// # Errors
    /// `NotOpen` if the replica cannot be opened or its state in the topology has changed.
    pub(crate) async fn opened(
        &self,
        replica: u64,
        expected_state: ReplicaState,
    ) -> Result<Arc<HostedReplica>> {
        if let Some(hosted) = self.replicas.read().get(&replica) {
            return Ok(Arc::clone(hosted));
        }
        let (reply, response) = oneshot::channel();
        let sent = self.open_requests.send(OpenRequest { replica, expected_state, reply }).await;
        sent.map_err(|_| IngesterError::NotOpen(replica))?;
        response.await.map_err(|_| IngesterError::NotOpen(replica))
    }

    /// Reports which local replicas hold data. A replica of a moved partition counts as holding
    /// data until it accepts no more batches and no reader needs its samples.
    pub fn held(&self) -> ReplicaReport {
        let topology = Arc::clone(&self.topology.borrow());
        let mut held = ReplicaReport::default();
        let (hosted, unopened) = self.local_replicas();
        // The samples in an unopened replica are unknown, so they may be arbitrarily old.
        held.oldest_ms =
            unopened.iter().any(|r| self.is_assigned(&topology, *r)).then_some(i64::MIN);
        held.replicas.extend(unopened);
        held.damaged.extend(self.damaged_replicas().into_keys());
        held.required_reach = {
            let mut required = self.required_reach.lock();
            required.retain(|tenant, reach| *reach > topology.reach(tenant));
            required.clone()
        };
        for hosted in hosted {
            let is_current = topology.replica_state(hosted.replica) == ReplicaState::Current;
            let holds =
                if is_current { !hosted.is_empty() } else { !hosted.is(RetirementStage::Unneeded) };
            if holds {
                held.replicas.insert(hosted.replica);
            }
            if hosted.is(RetirementStage::Shipped) {
                held.shipped.insert(hosted.replica);
            }
            if let Some(digest) =
                hosted.partition.digest(DIGEST_REPORT_WINDOW).filter(|_| hosted.group.is_some())
            {
                held.digests.insert(hosted.replica, (digest.index, digest.value));
            }
            held.oldest_ms = held.oldest_ms.into_iter().chain(hosted.oldest_ms()).min();
            held.lost.extend(hosted.group.iter().flat_map(Group::lost));
            if is_current && hosted.leads() {
                hosted.report_active(&topology, &mut held);
            }
        }
        held
    }

    /// Opens the requested replicas independently, so that one failure does not affect the others.
    async fn open_requested(&self, requests: Vec<OpenRequest>, tasks: &mut ReplicaTasks) {
        let topology = Arc::clone(&self.topology.borrow());
        // Skip replicas whose partition has moved since the request was made. They may already have
        // been reported as empty.
        let missing = requests.iter().filter(|OpenRequest { replica, expected_state, .. }| {
            topology.replica_state(*replica) == *expected_state
                && !self.replicas.read().contains_key(replica)
                && !self.unopened.lock().contains_key(replica)
        });
        let missing: BTreeSet<u64> = missing.map(|request| request.replica).collect();
        let open = missing.iter().map(|replica| self.open_replica(&topology, *replica));
        for (replica, opened) in missing.iter().zip(futures::future::join_all(open).await) {
            match opened {
                Ok(hosted) => self.start_replica(hosted, tasks),
                Err(error) if error.is_damage() => self.record_damage(*replica, error.to_string()),
                // The replica has no data yet. The next request for it tries again.
                Err(error) => {
                    if let Some(more) = self.open_log.pass(self.clock.monotonic()) {
                        tracing::error!(replica, %error, more, "failed to open replica");
                    }
                }
            }
        }
        let replicas = self.replicas.read();
        for OpenRequest { replica, reply, .. } in requests {
            // If the replica is not open, the response channel is dropped, which the requester
            // treats as `NotOpen`.
            if let Some(hosted) = replicas.get(&replica) {
                let _ = reply.send(Arc::clone(hosted));
            }
        }
    }

    async fn start_unopened(&self, tasks: &mut ReplicaTasks) {
        let opened = self.resolve_unopened().await.into_iter().flatten();
        opened.for_each(|hosted| self.start_replica(hosted, tasks));
    }

    fn start_replica(&self, hosted: Arc<HostedReplica>, tasks: &mut ReplicaTasks) {
        tracing::info!(partition = hosted.id, replica = hosted.replica, "opened replica");
        tasks.spawn(self.clone().run_replica(hosted));
    }

    /// Seals and ships a replica until the ingester stops, the replica is no longer needed, it is
    /// the last member of its group, or its files are damaged. Stops the ingester if the replica can
    /// no longer apply its log for another reason.
    async fn run_replica(self, hosted: Arc<HostedReplica>) -> Result<Arc<HostedReplica>> {
        let done = self.stop.child_token();
        let ship = async {
            done.run_until_cancelled(self.ship_until_unneeded(&hosted)).await;
            done.cancel();
        };
        let watch = async {
            let failed = hosted.damaged.run_until_cancelled(hosted.partition.failed());
            let failed = done.run_until_cancelled(failed).await?;
            if let Some(group) = hosted.group.as_ref().filter(|_| hosted.check_damage().is_some()) {
                group.abdicate().await;
                done.cancel();
                return None;
            }
            self.stop.cancel();
            failed
        };
        let prefer = done.run_until_cancelled(self.follow_preferred_leader(&hosted));
        let deactivate = done.run_until_cancelled(hosted.deactivate_idle_series());
        let hand_over = done.run_until_cancelled(self.start_series_handovers(&hosted));
        let seal = self.seal_loop(&hosted, &done);
        let markers = done.run_until_cancelled(hosted.store_dropped_markers());
        let ((), (), _, _, _, _, failed) =
            futures::join!(ship, seal, prefer, deactivate, hand_over, markers, watch);
        failed.map_or(Ok(hosted), |error| Err(IngesterError::Head(error)))
    }

    /// Passes the preferred leader of each topology version to the replica's Raft group.
    async fn follow_preferred_leader(&self, hosted: &HostedReplica) {
        let Some(group) = &hosted.group else { return };
        self.wait_until(|topology| {
            if let Some(replicas) = topology.group_of(hosted.replica) {
                group.prefer(replicas.members[0].replica);
            }
            false
        })
        .await;
    }

    async fn ship_until_unneeded(&self, hosted: &HostedReplica) {
        let replica = hosted.replica;
        tokio::select! {
            () = self.ship_loop(hosted, false) => {}
            () = self.wait_until(|topology| {
                topology.replica_state(replica) != ReplicaState::Current || !self.is_assigned(topology, replica)
            }) => {}
        }
        let leaves = |topology: &Topology| {
            let is_alone = topology.group_of(replica).is_some_and(|group| group.members.len() == 1);
            !self.is_assigned(topology, replica) || (is_alone && hosted.group.is_some())
        };
        tokio::select! {
            biased;
            () = self.wait_until(leaves) => return,
            () = self.drain(hosted) => {}
        }
        self.wait_until(leaves).await;
    }

    /// Ships all samples of a replica whose partition has moved, then waits until no reader can
    /// hold an older catalog version.
    async fn drain(&self, hosted: &HostedReplica) {
        while !self.is_drained(hosted).await {
            tokio::select! {
                () = self.ship_remaining(hosted), if hosted.leads() => {}
                () = hosted.wait_until(!hosted.leads()) => {}
                () = sleep(SHIP_POLL_INTERVAL), if !hosted.leads() => {}
            }
        }
        tracing::info!(
            partition = hosted.id,
            replica = hosted.replica,
            "shipped all samples of moved partition"
        );
        // Wait until readers can no longer get an older catalog version from a cache (C-7).
        let config = self.catalog.config();
        sleep(2 * config.max_staleness.0).await;
        hosted.set_stage(RetirementStage::Shipped);
        sleep(config.max_pin_duration.0).await;
        hosted.set_stage(RetirementStage::Unneeded);
    }

    /// Returns whether a replica accepts no more batches and all of its samples are in the catalog.
    async fn is_drained(&self, hosted: &HostedReplica) -> bool {
        let is_shipped = || hosted.partition.has_ended() && hosted.is_empty();
        if !is_shipped() {
            return false;
        }
        let shipped = hosted.partition.shipped_cuts(Duration::ZERO);
        let (count, confirmed) = (shipped.len(), self.confirm_cuts(hosted, shipped).await);
        if confirmed.is_ok_and(|confirmed| confirmed.len() == count) {
            return true;
        }
        sleep(SHIP_POLL_INTERVAL).await;
        false
    }

    async fn ship_remaining(&self, hosted: &HostedReplica) {
        while let Err(error) = hosted.partition.end().await {
            tracing::debug!(partition = hosted.id, %error, "failed to stop appends to moved partition, retrying");
            sleep(SHIP_POLL_INTERVAL).await;
        }
        self.ship_loop(hosted, true).await;
    }

    /// Waits until the topology satisfies a predicate.
    async fn wait_until(&self, predicate: impl Fn(&Topology) -> bool) {
        let mut topology = self.topology.clone();
        if topology.wait_for(|topology| predicate(topology)).await.is_err() {
            // The channel is closed, so the topology will never change.
            std::future::pending::<()>().await;
        }
    }

    /// Closes a replica whose task has ended, and hands it to [`Ingester::resolve_unopened`].
    ///
    /// That method removes a replica that is no longer needed, and reopens the last member of a
    /// group as an unreplicated partition. The replica stays listed throughout, because readers and
    /// the controller treat an unlisted replica as empty.
    async fn retire(&self, hosted: &HostedReplica) {
        let (partition, replica) = (hosted.id, hosted.replica);
        hosted.close().await;
        self.unopened.lock().insert(replica, Unopened::default());
        let topology = Arc::clone(&self.topology.borrow());
        if let Some(damage) = hosted.check_damage() {
            self.record_damage(replica, damage);
        } else if topology.replica_state(replica) == ReplicaState::Gone {
            tracing::info!(partition, replica, "removing replica");
        } else if self.is_assigned(&topology, replica) {
            tracing::warn!(
                partition,
                replica,
                "replica group is lost; shipping the samples of this replica without the other \
                 replicas"
            );
        } else {
            self.metrics.replicas_replaced.inc();
            tracing::error!(
                partition,
                replica,
                "this replica was replaced and no longer serves its partition"
            );
        }
        self.replicas.write().remove(&replica);
    }
}

/// Converts a replica task's join error to an ingester error.
fn flatten_join(
    ended: Result<Result<Arc<HostedReplica>>, JoinError>,
) -> Result<Arc<HostedReplica>> {
    ended.unwrap_or(Err(IngesterError::Interrupted("partition task")))
}
