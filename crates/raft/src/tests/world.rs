//! The replicas of one group, each with its own disk, and the network between them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::Registry;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use varve_disk::{Crash, SimDisk};
use varve_runtime::SimScheduler;
use varve_testkit::PanicWatch;
use varve_wal::{LogEvent, PartitionLog, SegmentLog, SegmentLogConfig};
use varve_wire::v1::{RaftBeacon, RaftMessage};

use crate::{Group, GroupConfig, Host, Impairment, Metrics, PeerWatch, Transport};

/// The WAL's log number for the group.
pub(super) const LOG: u32 = 7;
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// The network between all replicas.
pub(super) struct Net {
    pub(super) groups: Mutex<BTreeMap<u64, Group>>,
    /// The watches of the running replicas, by (sender, receiver).
    watches: Mutex<BTreeMap<(u64, u64), PeerWatch>>,
    /// The broken links, as (sender, receiver).
    pub(super) cut: Mutex<BTreeSet<(u64, u64)>>,
    /// How many of 1,000 messages are dropped. The same number is duplicated.
    pub(super) lost: AtomicU64,
    /// A fixed one-way latency. Without it, latencies are random and reorder messages.
    pub(super) latency: Mutex<Option<Duration>>,
    /// While this is `Some`, messages on broken links are stored here instead of being dropped.
    pub(super) held: Mutex<Option<Vec<RaftMessage>>>,
    /// Number of requests and responses sent, excluding beacons.
    pub(super) sent: AtomicU64,
    /// Number of beacons sent.
    pub(super) beacons: AtomicU64,
    random: Mutex<StdRng>,
}

impl Net {
    /// Returns the delay of each copy of a message that will arrive.
    fn delays(&self) -> Vec<Duration> {
        let (mut random, lost) = (self.random.lock(), self.lost.load(Ordering::Relaxed));
        let copies = match random.random_range(0..1000) {
            draw if draw < lost => 0,
            draw if draw < 2 * lost => 2,
            _ => 1,
        };
        let mut random_delay = || {
            // A few messages are delayed for long enough to cross an election.
            let max_micros = match random.random_range(0..1000) {
                0..2 => 3_000_000,
                2..50 => 200_000,
                _ => 3_000,
            };
            Duration::from_micros(random.random_range(100..max_micros))
        };
        (0..copies).map(|_| self.latency.lock().unwrap_or_else(&mut random_delay)).collect()
    }

    /// Returns the receiving replica, if it is running and the link works.
    fn receiver(&self, from: u64, to: u64) -> Option<Group> {
        self.groups.lock().get(&to).filter(|_| !self.cut.lock().contains(&(from, to))).cloned()
    }
}

/// The network, and the ID of the sending replica.
struct SimTransport(Arc<Net>, u64);

impl Transport for SimTransport {
    fn send(&self, message: RaftMessage) {
        self.0.sent.fetch_add(1, Ordering::Relaxed);
        for delay in self.0.delays() {
            let (net, message) = (Arc::clone(&self.0), message.clone());
            tokio::spawn(async move {
                sleep(delay).await;
                match net.receiver(message.from, message.to) {
                    Some(group) => group.receive(message),
                    None => net.held.lock().iter_mut().for_each(|held| held.push(message.clone())),
                }
            });
        }
    }

    fn announce(&self, beacons: Vec<RaftBeacon>) {
        let Self(net, from) = self;
        // A killed replica sends nothing while it is being closed.
        if !net.groups.lock().contains_key(from) {
            return;
        }
        net.beacons.fetch_add(beacons.len() as u64, Ordering::Relaxed);
        let links: Vec<_> = net.watches.lock().keys().filter(|l| l.0 == *from).copied().collect();
        for (from, to) in links {
            let beacon = beacons.iter().find(|beacon| beacon.to == to).copied();
            for delay in net.delays() {
                let net = Arc::clone(net);
                tokio::spawn(async move {
                    sleep(delay).await;
                    if let Some(group) = net.receiver(from, to) {
                        net.watches.lock()[&(from, to)].record_message();
                        beacon.iter().for_each(|beacon| group.receive_beacon(beacon));
                    }
                });
            }
        }
    }
}

/// The term and payload at each log index, as first applied by any replica.
pub(super) type History = Arc<Mutex<BTreeMap<u64, (u64, Bytes)>>>;

/// The machine of one replica.
pub(super) struct Machine {
    pub(super) disk: SimDisk,
    pub(super) impairment: Arc<Mutex<Impairment>>,
    process: Option<Process>,
    /// The last index that the replica has applied since it started.
    pub(super) applied: Arc<AtomicU64>,
}

struct Process {
    wal: Arc<SegmentLog>,
    ticker: JoinHandle<()>,
    leave: CancellationToken,
    applier: JoinHandle<()>,
}

pub(super) struct World {
    pub(super) net: Arc<Net>,
    pub(super) machines: BTreeMap<u64, Machine>,
    pub(super) history: History,
    pub(super) random: StdRng,
}

/// Runs `scenario` in simulated time, on a group whose replicas have just started.
pub(super) fn simulate<F: Future<Output = ()>>(
    seed: u64,
    replicas: u64,
    scenario: impl FnOnce(World) -> F,
) {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_time().start_paused(true).build().unwrap();
    SimScheduler::new(seed).enter();
    let scenario = async { scenario(World::new(seed, replicas)).await };
    assert_eq!(runtime.block_on(PanicWatch::start().run(scenario)), Ok(()));
}

/// Opens a WAL that writes on the calling task.
pub(super) fn open_wal(disk: &SimDisk) -> Arc<SegmentLog> {
    let config =
        SegmentLogConfig { segment_bytes: 32 << 10, stepped: true, ..SegmentLogConfig::default() };
    SegmentLog::open(Arc::new(disk.clone()), Path::new("/log"), config).expect("open the WAL")
}

impl World {
    fn new(seed: u64, replicas: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let net = Net {
            groups: Mutex::default(),
            watches: Mutex::default(),
            cut: Mutex::default(),
            lost: AtomicU64::new(0),
            latency: Mutex::default(),
            held: Mutex::default(),
            sent: AtomicU64::new(0),
            beacons: AtomicU64::new(0),
            random: Mutex::new(StdRng::seed_from_u64(!seed)),
        };
        let machine = |id| {
            let (impairment, process, applied) = Default::default();
            (id, Machine { disk: SimDisk::new(random.random()), impairment, process, applied })
        };
        let machines = (11..11 + replicas).map(machine).collect();
        let mut world = Self { net: Arc::new(net), machines, history: History::default(), random };
        world.members().into_iter().for_each(|id| world.start(id));
        world
    }

    pub(super) fn members(&self) -> Vec<u64> {
        self.machines.keys().copied().collect()
    }

    pub(super) fn group(&self, id: u64) -> Option<Group> {
        self.net.groups.lock().get(&id).cloned()
    }

    /// Returns the replica that considers itself the leader, preferring the latest term.
    pub(super) fn leader(&self) -> Option<(u64, Group)> {
        let groups = self.net.groups.lock().clone().into_iter();
        groups.filter(|(_, group)| group.leads()).max_by_key(|(_, group)| group.status().term)
    }

    /// Waits for a leader.
    pub(super) async fn wait_for_leader(&self) -> (u64, Group) {
        let found = async {
            loop {
                match self.leader() {
                    Some(leader) => return leader,
                    None => sleep(Duration::from_millis(1)).await,
                }
            }
        };
        timeout(Duration::from_secs(60), found).await.expect("a leader is elected")
    }

    /// Breaks all links to and from a replica.
    pub(super) fn isolate(&self, id: u64) {
        let links = self.members().into_iter().flat_map(|other| [(id, other), (other, id)]);
        self.net.cut.lock().extend(links);
    }

    /// Starts a replica unless it is running.
    pub(super) fn start(&mut self, id: u64) {
        self.start_with(id, ELECTION_TIMEOUT);
    }

    /// Starts a replica with its own election timeout.
    pub(super) fn start_with(&mut self, id: u64, election_timeout: Duration) {
        let members = self.members();
        let Some(machine) = self.machines.get_mut(&id).filter(|m| m.process.is_none()) else {
            return;
        };
        let wal = open_wal(&machine.disk);
        let transport = Arc::new(SimTransport(Arc::clone(&self.net), id));
        let metrics = Metrics::new(&Registry::new()).expect("register the metrics");
        let host = Host::new(Arc::clone(&wal), transport, election_timeout, metrics);
        let peers = members.iter().filter(|peer| **peer != id);
        self.net.watches.lock().extend(peers.map(|peer| ((*peer, id), host.watch_peer())));
        let group = host.start(GroupConfig { partition: 0, own: id, members }, LOG);
        let impairment = Arc::clone(&machine.impairment);
        let leave = CancellationToken::new();
        let token = leave.clone();
        let ticker = tokio::spawn(async move { host.run(&token, || *impairment.lock()).await });

        let purged = wal.replica(LOG).purged().index;
        machine.applied = Arc::new(purged.into());
        let (events, history) = (group.subscribe(purged + 1), Arc::clone(&self.history));
        let applier = tokio::spawn(apply(events, history, Arc::clone(&machine.applied)));
        machine.process = Some(Process { wal, ticker, leave, applier });
        self.net.groups.lock().insert(id, group);
    }

    /// Stops a replica's timers and cuts it off, as the start of a shutdown does.
    pub(super) fn leave(&self, id: u64) {
        self.isolate(id);
        self.machines[&id].process.iter().for_each(|process| process.leave.cancel());
    }

    /// Kills a replica's process, or cuts the power of its machine.
    pub(super) async fn kill(&mut self, id: u64, crash: Crash) {
        let Some(machine) = self.machines.get_mut(&id) else { return };
        let Some(process) = machine.process.take() else { return };
        machine.disk.crash(crash);
        machine.disk.set_sync_latency(Duration::ZERO);
        process.ticker.abort();
        let group = self.net.groups.lock().remove(&id);
        if let Some(group) = group {
            group.close().await;
        }
        process.applier.await.expect("the replica applied the same entries as the others");
        process.wal.close();
        machine.disk = machine.disk.reboot();
    }
}

/// Checks that a replica applies entries in order, and the same entries as all other replicas.
async fn apply(mut events: mpsc::Receiver<LogEvent>, history: History, applied: Arc<AtomicU64>) {
    while let Some(event) = events.recv().await {
        let LogEvent::Entry(entry) = event else { continue };
        let found = (entry.term, entry.payload);
        let first = history.lock().entry(entry.index).or_insert_with(|| found.clone()).clone();
        assert_eq!(first, found, "replicas applied different entries at index {}", entry.index);
        assert_eq!(entry.index, applied.fetch_add(1, Ordering::SeqCst) + 1, "entry out of order");
    }
}
