//! What the nodes of a simulation stand on: a network that loses and cuts, a
//! bucket that can be away, disks that stay when a process dies.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};
use varve_disk::{Disk, SimDisk};
use varve_model::{Error, ErrorKind};
use varve_runtime::{Clock, Shutdown, Steps};
use varve_wire::v1;
use varve_wire::v1::cluster_server::Cluster as _;

use crate::grpc::Service;
use crate::member::Member;
use crate::peers::Peers;
use crate::{
    Address, Cluster, ClusterConfig, ClusterError, Deps, Held, LocalNetwork, NodeConfig, Pool,
    RpcConfig, Standing, Table, TableStore,
};

/// The cluster's folder of a bucket, in memory.
#[derive(Default)]
pub(super) struct MemoryStore {
    objects: Mutex<BTreeMap<String, Bytes>>,
    pub(super) away: AtomicBool,
    /// Whether the next creation happens and its answer gets lost.
    pub(super) mute: AtomicBool,
    pub(super) requests: AtomicU64,
    /// Whether no tenant has anything in the bucket.
    pub(super) blank: AtomicBool,
}

impl MemoryStore {
    async fn ask<T>(
        &self,
        answer: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T,
    ) -> Result<T, Error> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_millis(20)).await;
        if self.away.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Unavailable, "the bucket is away"));
        }
        Ok(answer(&mut self.objects.lock()))
    }

    /// Another bucket with the same objects.
    pub(super) fn copy(&self) -> Self {
        Self { objects: Mutex::new(self.objects.lock().clone()), ..Self::default() }
    }

    pub(super) fn newest_bytes(&self) -> Option<Bytes> {
        let objects = self.objects.lock();
        objects.iter().rfind(|(name, _)| name.starts_with('0')).map(|(_, newest)| newest.clone())
    }

    /// All versions of the table.
    pub(super) fn versions(&self) -> Vec<Table> {
        let objects = self.objects.lock();
        let versions = objects.iter().filter(|(name, _)| name.starts_with('0'));
        versions.map(|(_, bytes)| Table::decode(bytes).unwrap()).collect()
    }
}

#[async_trait]
impl TableStore for MemoryStore {
    async fn names(&self) -> Result<Vec<String>, Error> {
        self.ask(|objects| objects.keys().cloned().collect()).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, Error> {
        self.ask(|objects| objects.get(name).cloned()).await
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, Error> {
        let created = |objects: &mut BTreeMap<String, Bytes>| {
            let is_new = !objects.contains_key(name);
            if is_new {
                objects.insert(name.to_owned(), bytes);
            }
            is_new
        };
        let created = self.ask(created).await;
        if self.mute.swap(false, Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Timeout, "the answer got lost"));
        }
        created
    }

    async fn is_blank(&self) -> Result<bool, Error> {
        self.ask(|_| self.blank.load(Ordering::Relaxed)).await
    }

    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.ask(|objects| drop(objects.insert(name.to_owned(), bytes))).await
    }
}

/// Time as tokio has it, which passes by itself when all tasks wait.
struct PausedClock(Instant);

impl Clock for PausedClock {
    fn now_ms(&self) -> i64 {
        1_800_000_000_000 + i64::try_from(self.0.elapsed().as_millis()).unwrap()
    }

    fn monotonic(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

/// All lines between processes.
pub(super) struct Net {
    members: Mutex<BTreeMap<Address, Weak<Member>>>,
    /// Addresses that reach only each other.
    pub(super) apart: Mutex<BTreeSet<Address>>,
    /// Calls of a thousand that get lost, on the way there or back.
    pub(super) lost: AtomicU64,
    pub(super) calls: AtomicU64,
    /// Bytes of tables and their deltas.
    pub(super) bytes: AtomicU64,
    random: Mutex<StdRng>,
}

/// The lines of one process.
struct Lines {
    net: Arc<Net>,
    from: Address,
}

impl Lines {
    async fn travel(&self, to: &Address) {
        let (is_lost, time) = {
            let mut random = self.net.random.lock();
            let lost = random.random_range(0..1000) < self.net.lost.load(Ordering::Relaxed);
            (lost, Duration::from_micros(random.random_range(200..20_000)))
        };
        sleep(time).await;
        let apart = |address| self.net.apart.lock().contains(address);
        if is_lost || apart(&self.from) != apart(to) {
            std::future::pending::<()>().await;
        }
    }

    async fn reach(&self, to: &Address) -> Result<Service, Status> {
        self.net.calls.fetch_add(1, Ordering::Relaxed);
        self.travel(to).await;
        let member = self.net.members.lock().get(to).and_then(Weak::upgrade);
        member.map(Service).ok_or_else(|| Status::unavailable("connection refused"))
    }
}

#[async_trait]
impl Peers for Lines {
    async fn hello(&self, to: &Address) -> Result<v1::HelloResponse, Status> {
        let answer = self.reach(to).await?.hello(Request::new(v1::HelloRequest {})).await;
        self.travel(to).await;
        Ok(answer?.into_inner())
    }

    async fn report(
        &self,
        to: &Address,
        report: v1::ReportRequest,
    ) -> Result<v1::ReportResponse, Status> {
        let answer = self.reach(to).await?.report(Request::new(report)).await;
        self.travel(to).await;
        let answer = answer?.into_inner();
        let bytes = answer.deltas.iter().chain([&answer.table]).map(|bytes| bytes.len() as u64);
        self.net.bytes.fetch_add(bytes.sum(), Ordering::Relaxed);
        Ok(answer)
    }

    async fn status(&self, to: &Address) -> Result<v1::ClusterStatus, Status> {
        let answer = self.reach(to).await?.status(Request::new(v1::StatusRequest {})).await;
        self.travel(to).await;
        Ok(answer?.into_inner())
    }
}

/// A place for a process: an address and a disk.
pub(super) struct Seat {
    pub(super) address: Address,
    pub(super) disk: SimDisk,
    pub(super) roles: &'static [&'static str],
    pub(super) zone: String,
    /// Rounds for which its replicas have something after they were taken away.
    held: Arc<Mutex<BTreeMap<u64, u32>>>,
    pub(super) process: Option<Process>,
}

pub(super) struct Process {
    pub(super) cluster: Cluster,
    pub(super) ended: JoinHandle<Result<(), ClusterError>>,
}

pub(super) const ALL: &[&str] = &["ingester", "querier", "store-gateway"];

/// Everything.
pub(super) struct World {
    pub(super) net: Arc<Net>,
    pub(super) store: Arc<MemoryStore>,
    pub(super) seats: Vec<Seat>,
    pub(super) random: StdRng,
    pub(super) partitions: u32,
    clock: Arc<PausedClock>,
}

/// Runs a simulation in which all that is random follows from the seed.
pub(super) fn simulate<F: Future<Output = ()>>(seed: u64, life: impl FnOnce(World) -> F) {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_time().start_paused(true).build().unwrap();
    Steps::new(seed).enter();
    runtime.block_on(async { life(World::new(seed)).await });
}

impl World {
    fn new(seed: u64) -> Self {
        let net = Net {
            members: Mutex::default(),
            apart: Mutex::default(),
            lost: AtomicU64::new(0),
            calls: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            random: Mutex::new(StdRng::seed_from_u64(!seed)),
        };
        Self {
            net: Arc::new(net),
            store: Arc::default(),
            seats: Vec::new(),
            random: StdRng::seed_from_u64(seed),
            partitions: 32,
            clock: Arc::new(PausedClock(Instant::now())),
        }
    }

    /// A new place; returns its number.
    pub(super) fn add(&mut self, roles: &'static [&'static str]) -> usize {
        let number = self.seats.len();
        let address = Address::Remote(format!("seat-{number}:9095"));
        let disk = self.new_disk();
        let (zone, held) = Default::default();
        self.seats.push(Seat { address, disk, roles, zone, held, process: None });
        number
    }

    pub(super) fn new_disk(&mut self) -> SimDisk {
        let disk = SimDisk::new(self.random.random());
        disk.create_dir_all(Path::new("/data")).unwrap();
        disk
    }

    /// Starts a process there.
    pub(super) async fn start(&mut self, number: usize) -> Cluster {
        let seat = &mut self.seats[number];
        let local = Arc::new(LocalNetwork::new());
        let deps = Deps {
            store: self.store.clone(),
            pool: Arc::new(Pool::new(RpcConfig::default(), local)),
            disk: Arc::new(seat.disk.clone()),
            clock: self.clock.clone(),
        };
        let config = NodeConfig {
            data_dir: PathBuf::from("/data"),
            address: seat.address.clone(),
            roles: seat.roles.iter().map(|role| (*role).to_owned()).collect(),
            cluster: ClusterConfig {
                partitions: self.partitions,
                zone: seat.zone.clone(),
                ..ClusterConfig::default()
            },
        };
        let lines = Lines { net: Arc::clone(&self.net), from: seat.address.clone() };
        let cluster = Cluster::open_with(config, deps, Arc::new(lines)).await.unwrap();
        let (topology, address) = (cluster.0.topology.subscribe(), seat.address.clone());
        let held = Arc::clone(&seat.held);
        cluster.set_held(move || {
            let (topology, mut held) = (topology.borrow(), held.lock());
            held.retain(|replica, _| topology.group_of(*replica).is_some());
            for replica in topology.groups().filter_map(|group| group.member_at(&address)) {
                let is_current = topology.standing(replica) == Standing::Current;
                let rounds = held.entry(replica).or_insert(20);
                *rounds = if is_current { 20 } else { rounds.saturating_sub(1) };
            }
            let holding = held.iter().filter(|(_, rounds)| **rounds > 0);
            Held { replicas: holding.map(|(replica, _)| *replica).collect(), ..Held::default() }
        });
        self.net.members.lock().insert(seat.address.clone(), Arc::downgrade(&cluster.0));
        let running = cluster.clone();
        let ended =
            tokio::spawn(async move { running.run(Shutdown::new().register(0, "cluster")).await });
        seat.process = Some(Process { cluster: cluster.clone(), ended });
        cluster
    }

    /// Kills the process there.
    pub(super) async fn kill(&mut self, number: usize) {
        if let Some(process) = self.seats[number].process.take() {
            process.ended.abort();
            let _ = process.ended.await;
            self.net.members.lock().remove(&self.seats[number].address);
        }
    }

    /// The newest table.
    pub(super) fn newest(&self) -> Table {
        Table::decode(&self.store.newest_bytes().expect("a table")).unwrap()
    }

    /// The processes that run.
    pub(super) fn running(&self) -> impl Iterator<Item = &Cluster> {
        self.seats.iter().filter_map(|seat| Some(&seat.process.as_ref()?.cluster))
    }

    /// Whether all processes are nodes by the newest table and know it, and its
    /// partitions are spread evenly.
    pub(super) fn has_settled(&self) -> Result<(), String> {
        let newest = self.newest();
        for cluster in self.running() {
            let known = cluster.0.table().map(|table| table.version);
            if known != Some(newest.version) || cluster.node().is_none() {
                let waits = cluster.waits_for();
                let address = cluster.address();
                return Err(format!("{address} knows {known:?} of {}: {waits:?}", newest.version));
            }
        }
        let ingesters = newest.nodes.iter().filter(|n| n.info.roles.contains("ingester"));
        let hosted = newest.hosted();
        let shares = ingesters.map(|n| hosted.get(&n.number).map_or(0, Vec::len));
        let shares: Vec<usize> = shares.collect();
        if shares.iter().max() > shares.iter().min().map(|least| least + 1).as_ref() {
            return Err(format!("shares of {shares:?}"));
        }
        if newest.partitions.iter().any(|partition| !partition.former.is_empty()) {
            return Err("something has not shipped".to_owned());
        }
        Ok(())
    }

    /// Waits until all has settled.
    pub(super) async fn settle(&self, seconds: u64) {
        let mut last = Ok(());
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            last = self.has_settled();
            if last.is_ok() {
                return;
            }
        }
        panic!("not settled after {seconds} s: {}\n{:#?}", last.unwrap_err(), self.newest().nodes);
    }
}
