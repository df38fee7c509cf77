//! The members of one group, each with a disk of its own, and the lines between them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio::time::sleep;
use varve_disk::{Crash, SimDisk};
use varve_runtime::SimScheduler;
use varve_wal::{LogEvent, PartitionLog, SegmentLog, SegmentLogConfig};
use varve_wire::v1::RaftMessage;

use crate::{Group, GroupConfig, Network, Timing};

/// The log that the group is about.
const PARTITION: u32 = 7;
pub(super) const ELECTION: Duration = Duration::from_millis(500);

/// All lines between members.
pub(super) struct Net {
    pub(super) groups: Mutex<BTreeMap<u64, Group>>,
    /// From whom nothing reaches whom.
    pub(super) cut: Mutex<BTreeSet<(u64, u64)>>,
    /// Messages of a thousand that get lost; as many come twice.
    pub(super) lost: AtomicU64,
    pub(super) sent: AtomicU64,
    random: Mutex<StdRng>,
}

struct Lines(Arc<Net>);

impl Network for Lines {
    fn send(&self, message: RaftMessage) {
        let Self(net) = self;
        net.sent.fetch_add(1, Ordering::Relaxed);
        let mut random = net.random.lock();
        let lost = net.lost.load(Ordering::Relaxed);
        let copies = match random.random_range(0..1000) {
            luck if luck < lost => 0,
            luck if luck < 2 * lost => 2,
            _ => 1,
        };
        for _ in 0..copies {
            // Most are quick, some take another way.
            let slow = random.random_bool(0.05);
            let micros = random.random_range(100..if slow { 200_000 } else { 3_000 });
            let (net, message) = (Arc::clone(net), message.clone());
            tokio::spawn(async move {
                sleep(Duration::from_micros(micros)).await;
                if !net.cut.lock().contains(&(message.from, message.to)) {
                    let group = net.groups.lock().get(&message.to).cloned();
                    group.into_iter().for_each(|group| group.receive(message.clone()));
                }
            });
        }
    }
}

/// What was found at one index of the group's log, by whoever applied it first.
pub(super) type Truth = Arc<Mutex<BTreeMap<u64, (u64, Bytes)>>>;

pub(super) struct Seat {
    pub(super) disk: SimDisk,
    log: Option<Arc<SegmentLog>>,
    /// The last index that it has applied since its start.
    pub(super) applied: Arc<AtomicU64>,
}

pub(super) struct World {
    pub(super) net: Arc<Net>,
    pub(super) seats: BTreeMap<u64, Seat>,
    pub(super) truth: Truth,
    pub(super) random: StdRng,
    timing: Timing,
}

/// Runs a simulation in which all that is random follows from the seed.
pub(super) fn simulate<F: Future<Output = ()>>(
    seed: u64,
    members: u64,
    life: impl FnOnce(World) -> F,
) {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_time().start_paused(true).build().unwrap();
    SimScheduler::new(seed).enter();
    runtime.block_on(async { life(World::new(seed, members)).await });
}

impl World {
    fn new(seed: u64, members: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let net = Net {
            groups: Mutex::default(),
            cut: Mutex::default(),
            lost: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            random: Mutex::new(StdRng::seed_from_u64(!seed)),
        };
        let seat =
            |_| Seat { disk: SimDisk::new(random.random()), log: None, applied: Arc::default() };
        let seats: Vec<Seat> = (0..members).map(seat).collect();
        let mut world = Self {
            net: Arc::new(net),
            seats: (11..).zip(seats).collect(),
            truth: Truth::default(),
            random,
            timing: Timing::new(ELECTION),
        };
        for id in world.members() {
            world.start(id);
        }
        world
    }

    pub(super) fn members(&self) -> Vec<u64> {
        self.seats.keys().copied().collect()
    }

    pub(super) fn group(&self, id: u64) -> Option<Group> {
        self.net.groups.lock().get(&id).cloned()
    }

    /// Starts the member, which applies its log from the beginning.
    pub(super) fn start(&mut self, id: u64) {
        self.start_with(id, self.timing);
    }

    /// The same with a sense of time of its own.
    pub(super) fn start_with(&mut self, id: u64, timing: Timing) {
        let members = self.members();
        let Some(seat) = self.seats.get_mut(&id).filter(|seat| seat.log.is_none()) else { return };
        let settings = SegmentLogConfig {
            segment_bytes: 32 << 10,
            stepped: true,
            ..SegmentLogConfig::default()
        };
        let disk = Arc::new(seat.disk.clone());
        let log = SegmentLog::open(disk, Path::new("/log"), settings).expect("the log opens");
        let config = GroupConfig { own: id, members, timing, retained: Arc::default() };
        let lines = Arc::new(Lines(Arc::clone(&self.net)));
        let group = Group::start(config, log.replica(PARTITION), lines);
        seat.log = Some(log);
        seat.applied = Arc::default();
        let (events, truth) = (group.subscribe(1), Arc::clone(&self.truth));
        tokio::spawn(apply(events, truth, Arc::clone(&seat.applied)));
        self.net.groups.lock().insert(id, group);
    }

    /// Ends a member: its process, or the power of its machine.
    pub(super) async fn kill(&mut self, id: u64, crash: Crash) {
        let Some(seat) = self.seats.get_mut(&id) else { return };
        let Some(log) = seat.log.take() else { return };
        seat.disk.crash(crash);
        let group = self.net.groups.lock().remove(&id);
        if let Some(group) = group {
            group.close().await;
        }
        log.close();
        seat.disk = seat.disk.reboot();
    }
}

/// Holds what is applied against what others have applied.
async fn apply(mut events: mpsc::Receiver<LogEvent>, truth: Truth, applied: Arc<AtomicU64>) {
    while let Some(event) = events.recv().await {
        let LogEvent::Entry(entry) = event else { continue };
        assert_eq!(entry.index, applied.fetch_add(1, Ordering::SeqCst) + 1, "in order");
        let found = (entry.term, entry.payload);
        let known = truth.lock().entry(entry.index).or_insert_with(|| found.clone()).clone();
        assert_eq!(known, found, "entry {} is two", entry.index);
    }
}
