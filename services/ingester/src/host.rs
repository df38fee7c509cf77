//! Hosting replicas while the topology changes.
//!
//! One that the topology gives to this ingester is opened by the first append to its
//! partition, or by the first word of another replica, so that partitions to which
//! nobody writes cost nothing. When its partition moves, the group takes no more
//! batches (`Partition::end`), its leader ships everything, and each replica answers as
//! before until no reader can have a version of the catalog that lacks a part of that
//! (invariant Q-1). When a majority of the group is so far the topology lists it no
//! more, and its replicas are removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinSet};
use tokio::time::sleep;
use varve_cluster::{Held, Standing, Topology};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::{Hosted, Leaving, is_from_before};

/// How often a replica looks whether its leader has shipped everything.
const LOOK: Duration = Duration::from_millis(200);
/// For how long after a seal replicas tell what they were then, so that they can be compared.
const COMPARED: Duration = Duration::from_secs(10);

/// Replicas that are sealed and shipped, each until it has nothing left.
type Kept = JoinSet<Result<Arc<Hosted>>>;

/// A replica to open.
pub(crate) struct Wanted {
    replica: u64,
    /// What it must be by the topology.
    standing: Standing,
    tell: oneshot::Sender<Arc<Hosted>>,
}

impl Ingester {
    /// Hosts replicas until the ingester stops.
    ///
    /// # Errors
    /// That of a replica which could no longer apply its log.
    pub(crate) async fn host(self, mut wanted: mpsc::Receiver<Wanted>) -> Result<()> {
        let mut kept = Kept::new();
        for hosted in self.hosted() {
            kept.spawn(self.clone().keep(hosted));
        }
        let mut asked = Vec::new();
        let mut unknown = self.unknown.lock().clone();
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                Some(ended) = kept.join_next() => {
                    let hosted = result(ended)?;
                    if let Err(error) = self.part_with(&hosted, &mut kept).await {
                        tracing::warn!(replica = hosted.replica, %error, "it is left on the disk");
                    }
                    unknown = self.unknown.lock().clone();
                }
                () = self.learns(&unknown), if !unknown.is_empty() => {
                    for hosted in self.open_known().await? {
                        kept.spawn(self.clone().keep(hosted));
                    }
                    unknown = self.unknown.lock().clone();
                }
                1.. = wanted.recv_many(&mut asked, usize::MAX) => {
                    self.open_wanted(std::mem::take(&mut asked), &mut kept).await;
                }
            }
        }
        // Those who still ask hear that nothing is opened any more.
        drop(wanted);
        let mut all = Ok(());
        while let Some(ended) = kept.join_next().await {
            all = all.and(result(ended).map(drop));
        }
        all
    }

    /// A replica that the topology gives to this ingester. Opens it if nobody has
    /// written to its partition yet.
    ///
    /// # Errors
    /// `NotOpen` when it cannot be opened, or its standing has changed meanwhile.
    pub(crate) async fn opened(&self, replica: u64, standing: Standing) -> Result<Arc<Hosted>> {
        if let Some(hosted) = self.replicas.read().get(&replica) {
            return Ok(Arc::clone(hosted));
        }
        let (tell, told) = oneshot::channel();
        let asked = self.wanted.send(Wanted { replica, standing, tell }).await;
        asked.map_err(|_| IngesterError::NotOpen(replica))?;
        told.await.map_err(|_| IngesterError::NotOpen(replica))
    }

    /// What the replicas here hold. One that is listed no longer as its partition's
    /// holds something until it is sure that nothing comes in any more, and nobody needs
    /// what was there.
    pub fn held(&self) -> Held {
        let topology = Arc::clone(&self.topology.borrow());
        let mut held = Held::default();
        // Of these nobody can say.
        held.replicas.extend(self.unknown.lock().iter());
        for hosted in self.hosted() {
            let is_current = topology.standing(hosted.replica) == Standing::Current;
            let holds = if is_current { !hosted.is_empty() } else { !hosted.is(Leaving::Unneeded) };
            if holds {
                held.replicas.insert(hosted.replica);
            }
            if hosted.is(Leaving::Shipped) {
                held.shipped.insert(hosted.replica);
            }
            if let Some(digest) =
                hosted.partition.digest(COMPARED).filter(|_| hosted.group.is_some())
            {
                held.digests.insert(hosted.replica, (digest.index, digest.value));
            }
            held.oldest_ms = held.oldest_ms.into_iter().chain(hosted.oldest_ms()).min();
            held.lost.extend(hosted.group.iter().flat_map(|group| group.status().lost));
            if hosted.leads() {
                for (tenant, series) in &*hosted.active.lock() {
                    *held.active.entry(tenant.to_string()).or_default() += series;
                }
            }
        }
        held
    }

    /// Opens replicas that somebody has asked for, each for itself: what keeps one from
    /// being opened is not the others' fault.
    async fn open_wanted(&self, wanted: Vec<Wanted>, kept: &mut Kept) {
        let topology = Arc::clone(&self.topology.borrow());
        // One whose partition has moved meanwhile may have said that it holds nothing.
        let missing = wanted.iter().filter(|Wanted { replica, standing, .. }| {
            topology.standing(*replica) == *standing && !self.replicas.read().contains_key(replica)
        });
        let missing: BTreeSet<u64> = missing.map(|wanted| wanted.replica).collect();
        let open = missing.into_iter().map(|replica| async move {
            let group = self.topology.borrow().group_of(replica).cloned();
            (replica, self.opener.open(&self.config, [(replica, group)]).await)
        });
        for (replica, opened) in futures::future::join_all(open).await {
            match opened {
                Ok(opened) => {
                    opened.into_iter().for_each(|hosted| self.keep_from_now(hosted, kept));
                }
                Err(error) => tracing::error!(replica, %error, "a partition cannot be opened"),
            }
        }
        let replicas = self.replicas.read();
        for Wanted { replica, tell, .. } in wanted {
            // Of one that is not here nobody hears, which says as much.
            if let Some(hosted) = replicas.get(&replica) {
                let _ = tell.send(Arc::clone(hosted));
            }
        }
    }

    fn keep_from_now(&self, hosted: Arc<Hosted>, kept: &mut Kept) {
        tracing::info!(partition = hosted.id, replica = hosted.replica, "opened");
        self.replicas.write().insert(hosted.replica, Arc::clone(&hosted));
        kept.spawn(self.clone().keep(hosted));
    }

    /// Seals and ships a replica until the ingester stops, nobody needs it, or it is
    /// all that is left of its group. Stops the ingester when it can no longer apply its
    /// log.
    async fn keep(self, hosted: Arc<Hosted>) -> Result<Arc<Hosted>> {
        let done = self.stop.child_token();
        let ship = async {
            done.run_until_cancelled(self.ship_until_unneeded(&hosted)).await;
            done.cancel();
        };
        let watch = async {
            let failed = done.run_until_cancelled(hosted.partition.failed()).await;
            if failed.is_some() {
                self.stop.cancel();
            }
            failed
        };
        let ((), (), failed) = futures::join!(ship, self.seal_loop(&hosted, &done), watch);
        failed.map_or(Ok(hosted), |error| Err(IngesterError::Head(error)))
    }

    async fn ship_until_unneeded(&self, hosted: &Hosted) {
        let replica = hosted.replica;
        tokio::select! {
            () = self.ship_loop(hosted, false) => {}
            () = self.wait_until(|topology| {
                topology.standing(replica) != Standing::Current || !self.concerns(topology, replica)
            }) => {}
        }
        let leaves = |topology: &Topology| {
            if !self.concerns(topology, replica) {
                return true;
            }
            let is_alone = topology.group_of(replica).is_some_and(|group| group.members.len() == 1);
            let is_left = is_alone && hosted.group.is_some();
            is_left || topology.standing(replica) == Standing::Gone
        };
        tokio::select! {
            biased;
            () = self.wait_until(leaves) => return,
            () = self.empty(hosted) => {}
        }
        if !is_from_before(replica) {
            self.wait_until(leaves).await;
        }
    }

    /// Has everything ship of a replica whose partition has moved, and waits until no
    /// reader can have a version of the catalog from before.
    async fn empty(&self, hosted: &Hosted) {
        while !(hosted.partition.has_ended() && hosted.is_empty()) {
            tokio::select! {
                () = self.ship_the_rest(hosted), if hosted.leads() => {}
                () = hosted.wait_until(!hosted.leads()) => {}
                () = sleep(LOOK), if !hosted.leads() => {}
            }
        }
        tracing::info!(partition = hosted.id, replica = hosted.replica, "moved, all has shipped");
        // For so long a version may be taken for the newest, and be read (C-7).
        let config = self.catalog.config();
        sleep(Duration::from_millis(2 * config.fresh_ms.unsigned_abs())).await;
        hosted.leave(Leaving::Shipped);
        sleep(Duration::from_millis(config.pin_ms.unsigned_abs())).await;
        hosted.leave(Leaving::Unneeded);
    }

    async fn ship_the_rest(&self, hosted: &Hosted) {
        while let Err(error) = hosted.partition.end().await {
            tracing::debug!(partition = hosted.id, %error, "it still takes batches");
            sleep(LOOK).await;
        }
        self.ship_loop(hosted, true).await;
    }

    /// Returns when the topology says what to do about one of these replicas.
    async fn learns(&self, replicas: &BTreeSet<u64>) {
        self.wait_until(|topology| {
            replicas.iter().any(|replica| self.concerns(topology, *replica))
        })
        .await;
    }

    /// Waits for a topology.
    async fn wait_until(&self, is_so: impl Fn(&Topology) -> bool) {
        let mut topology = self.topology.clone();
        if topology.wait_for(|topology| is_so(topology)).await.is_err() {
            // Nobody changes it any more.
            std::future::pending::<()>().await;
        }
    }

    /// Removes a replica that nobody needs. What is left of a group goes on alone, and is listed
    /// all the while: readers and the controller take one that is not to hold nothing.
    async fn part_with(&self, hosted: &Arc<Hosted>, kept: &mut Kept) -> Result<()> {
        let replica = hosted.replica;
        hosted.close().await;
        let topology = Arc::clone(&self.topology.borrow());
        if !self.concerns(&topology, replica) {
            self.metrics.replicas_expelled.inc();
            tracing::error!(
                partition = hosted.id,
                replica,
                "another takes the place of this replica"
            );
            self.unknown.lock().insert(replica);
            self.replicas.write().remove(&replica);
            return Ok(());
        }
        if let Some(group) = topology.group_of(replica).cloned() {
            tracing::warn!(partition = hosted.id, replica, "its group is lost, it ships alone");
            for hosted in self.opener.open(&self.config, [(replica, Some(group))]).await? {
                self.keep_from_now(hosted, kept);
            }
            return Ok(());
        }
        self.replicas.write().remove(&replica);
        self.opener.remove(replica).await?;
        tracing::info!(partition = hosted.id, replica, "removed");
        Ok(())
    }
}

/// What became of a replica that was kept.
fn result(ended: Result<Result<Arc<Hosted>>, JoinError>) -> Result<Arc<Hosted>> {
    ended.unwrap_or(Err(IngesterError::CutOff("a partition")))
}
