//! The simulated environment: a network with packet loss and partitions, a bucket with outages, and
//! disks that survive process crashes.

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
use varve_runtime::{Clock, Shutdown, SimScheduler};
use varve_testkit::PanicWatch;
use varve_wire::v1;
use varve_wire::v1::cluster_server::Cluster as _;

use crate::checkpoint_record::RECORD_OBJECT;
use crate::grpc::Service;
use crate::member::Member;
use crate::peers::Peers;
use crate::{
    Address, Cluster, ClusterConfig, ClusterError, Deps, LocalNetwork, NodeConfig, Pool,
    ReplicaReport, ReplicaState, RpcConfig, Table, TableStore,
};

/// An in-memory [`TableStore`].
#[derive(Default)]
pub(super) struct MemoryStore {
    objects: Mutex<BTreeMap<String, Bytes>>,
    pub(super) unavailable: AtomicBool,
    /// Whether the next `create` takes effect but loses its response.
    pub(super) lose_next_response: AtomicBool,
    pub(super) requests: AtomicU64,
    /// Number of the `requests` that read or write the record of the checkpoints.
    pub(super) checkpoint_requests: AtomicU64,
    /// Whether the bucket has no tenant data.
    pub(super) blank: AtomicBool,
    pub(super) marked: AtomicBool,
    pub(super) single_writer: AtomicBool,
}

impl MemoryStore {
    async fn request<T>(
        &self,
        operation: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T,
    ) -> Result<T, Error> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_millis(20)).await;
        if self.unavailable.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Unavailable, "the bucket is unavailable"));
        }
        Ok(operation(&mut self.objects.lock()))
    }

    /// Deletes all objects, as a lifecycle rule would.
    pub(super) fn expire(&self) {
        self.objects.lock().clear();
    }

    /// Returns a separate bucket with the same objects.
    pub(super) fn copy(&self) -> Self {
        Self { objects: Mutex::new(self.objects.lock().clone()), ..Self::default() }
    }

    pub(super) fn newest_bytes(&self) -> Option<Bytes> {
        let objects = self.objects.lock();
        objects.iter().rfind(|(name, _)| name.starts_with('0')).map(|(_, newest)| newest.clone())
    }

    /// Returns all versions of the table.
    pub(super) fn versions(&self) -> Vec<Table> {
        let objects = self.objects.lock();
        let versions = objects.iter().filter(|(name, _)| name.starts_with('0'));
        versions.map(|(_, bytes)| Table::decode(bytes).unwrap()).collect()
    }
}

#[async_trait]
impl TableStore for MemoryStore {
    async fn names(&self) -> Result<Vec<String>, Error> {
        self.request(|objects| objects.keys().cloned().collect()).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, Error> {
        self.checkpoint_requests.fetch_add(u64::from(name == RECORD_OBJECT), Ordering::Relaxed);
        self.request(|objects| objects.get(name).cloned()).await
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, Error> {
        let created = |objects: &mut BTreeMap<String, Bytes>| {
            let is_new = !objects.contains_key(name);
            if is_new {
                objects.insert(name.to_owned(), bytes);
            }
            is_new
        };
        let created = self.request(created).await;
        if self.lose_next_response.swap(false, Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Timeout, "the response was lost"));
        }
        created
    }

    async fn is_blank(&self) -> Result<bool, Error> {
        self.request(|_| self.blank.load(Ordering::Relaxed)).await
    }

    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.checkpoint_requests.fetch_add(u64::from(name == RECORD_OBJECT), Ordering::Relaxed);
        self.request(|objects| drop(objects.insert(name.to_owned(), bytes))).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.request(|objects| drop(objects.remove(name))).await
    }

    async fn write_marker(&self) -> Result<(), Error> {
        self.request(|_| self.marked.store(true, Ordering::Relaxed)).await
    }

    async fn has_marker(&self) -> Result<bool, Error> {
        self.request(|_| self.marked.load(Ordering::Relaxed)).await
    }

    async fn pending_losses(&self) -> Result<Vec<crate::Loss>, Error> {
        self.request(|_| Vec::new()).await
    }

    fn recorded_losses(&self) -> u64 {
        0
    }

    async fn clear_pending_loss(&self, _: &crate::Loss) -> Result<(), Error> {
        self.request(|_| ()).await
    }

    fn is_single_writer(&self) -> bool {
        self.single_writer.load(Ordering::Relaxed)
    }

    fn is_failing(&self) -> bool {
        self.unavailable.load(Ordering::Relaxed)
    }
}

/// A clock based on Tokio's paused time, which advances when all tasks are idle.
pub(super) struct PausedClock(Instant);

impl Clock for PausedClock {
    fn now_ms(&self) -> i64 {
        1_800_000_000_000 + i64::try_from(self.0.elapsed().as_millis()).unwrap()
    }

    fn monotonic(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

/// The simulated network between all processes.
pub(super) struct Net {
    /// Whether responses look like the responses of release 0.1.0.
    pub(super) has_old_peers: AtomicBool,
    members: Mutex<BTreeMap<Address, Weak<Member>>>,
    /// One side of a network partition: these addresses reach only each other.
    pub(super) isolated: Mutex<BTreeSet<Address>>,
    /// Probability that a request or a response is lost, in thousandths.
    pub(super) lost: AtomicU64,
    pub(super) calls: AtomicU64,
    /// Bytes of tables and deltas sent.
    pub(super) bytes: AtomicU64,
    random: Mutex<StdRng>,
}

/// One process's access to the simulated network.
struct Transport {
    net: Arc<Net>,
    from: Address,
}

impl Transport {
    async fn travel(&self, to: &Address) {
        let (is_lost, time) = {
            let mut random = self.net.random.lock();
            let lost = random.random_range(0..1000) < self.net.lost.load(Ordering::Relaxed);
            (lost, Duration::from_micros(random.random_range(200..20_000)))
        };
        sleep(time).await;
        let isolated = |address| self.net.isolated.lock().contains(address);
        if is_lost || isolated(&self.from) != isolated(to) {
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
impl Peers for Transport {
    async fn hello(&self, to: &Address) -> Result<v1::HelloResponse, Status> {
        let response = self.reach(to).await?.hello(Request::new(v1::HelloRequest {})).await;
        self.travel(to).await;
        let mut response = response?.into_inner();
        response.tolerates_floor_gaps &= !self.net.has_old_peers.load(Ordering::Relaxed);
        Ok(response)
    }

    async fn report(
        &self,
        to: &Address,
        report: v1::ReportRequest,
    ) -> Result<v1::ReportResponse, Status> {
        let response = self.reach(to).await?.report(Request::new(report)).await;
        self.travel(to).await;
        let mut response = response?.into_inner();
        if self.net.has_old_peers.load(Ordering::Relaxed) {
            response.format = varve_model::format::FIRST;
        }
        let bytes = response.deltas.iter().chain([&response.table]).map(|bytes| bytes.len() as u64);
        self.net.bytes.fetch_add(bytes.sum(), Ordering::Relaxed);
        Ok(response)
    }

    async fn status(&self, to: &Address) -> Result<v1::ClusterStatus, Status> {
        let response = self.reach(to).await?.status(Request::new(v1::StatusRequest {})).await;
        self.travel(to).await;
        Ok(response?.into_inner())
    }

    async fn check_bucket(&self, to: &Address) -> Result<(), Status> {
        let request = Request::new(v1::CheckBucketRequest {});
        let response = self.reach(to).await?.check_bucket(request).await;
        self.travel(to).await;
        response.map(drop)
    }
}

/// A simulated machine: an address and a disk on which a process can run.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) address: Address,
    pub(super) disk: SimDisk,
    pub(super) roles: &'static [&'static str],
    pub(super) zone: String,
    /// Simulates shipping: for each replica, the number of further reports in which it holds data
    /// after its partition has moved away.
    held: Arc<Mutex<BTreeMap<u64, u32>>>,
    /// The start of the oldest window with unshipped samples that the process reports.
    pub(super) oldest_ms: Arc<Mutex<Option<i64>>>,
    pub(super) process: Option<Process>,
}

pub(super) struct Process {
    pub(super) cluster: Cluster,
    pub(super) ended: JoinHandle<Result<(), ClusterError>>,
}

pub(super) const ALL: &[&str] = &["ingester", "querier", "store-gateway"];

/// The complete state of a simulation.
pub(super) struct World {
    pub(super) net: Arc<Net>,
    pub(super) store: Arc<MemoryStore>,
    pub(super) machines: Vec<Machine>,
    pub(super) random: StdRng,
    pub(super) partitions: u32,
    pub(super) replication_factor: u32,
    pub(super) clock: Arc<PausedClock>,
}

/// Runs a simulation in which all randomness derives from `seed`.
pub(super) fn simulate<F: Future<Output = ()>>(seed: u64, scenario: impl FnOnce(World) -> F) {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_time().start_paused(true).build().unwrap();
    SimScheduler::new(seed).enter();
    let scenario = async { scenario(World::new(seed)).await };
    assert_eq!(runtime.block_on(PanicWatch::start().run(scenario)), Ok(()), "seed {seed}");
}

impl World {
    fn new(seed: u64) -> Self {
        let net = Net {
            has_old_peers: AtomicBool::new(false),
            members: Mutex::default(),
            isolated: Mutex::default(),
            lost: AtomicU64::new(0),
            calls: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            random: Mutex::new(StdRng::seed_from_u64(!seed)),
        };
        Self {
            net: Arc::new(net),
            store: Arc::default(),
            machines: Vec::new(),
            random: StdRng::seed_from_u64(seed),
            partitions: 32,
            replication_factor: 0,
            clock: Arc::new(PausedClock(Instant::now())),
        }
    }

    /// Adds a machine and returns its index.
    pub(super) fn add(&mut self, roles: &'static [&'static str]) -> usize {
        let number = self.machines.len();
        let address = Address::Remote(format!("machine-{number}:9095"));
        let disk = self.new_disk();
        let (zone, held) = Default::default();
        self.machines.push(Machine {
            name: format!("machine-{number}"),
            address,
            disk,
            roles,
            zone,
            held,
            oldest_ms: Arc::default(),
            process: None,
        });
        number
    }

    pub(super) fn new_disk(&mut self) -> SimDisk {
        let disk = SimDisk::new(self.random.random());
        disk.create_dir_all(Path::new("/data")).unwrap();
        disk
    }

    /// Starts a process on a machine.
    pub(super) async fn start(&mut self, number: usize) -> Cluster {
        let machine = &mut self.machines[number];
        let local = Arc::new(LocalNetwork::new());
        let deps = Deps {
            store: self.store.clone(),
            pool: Arc::new(Pool::new(RpcConfig::default(), local)),
            disk: Arc::new(machine.disk.clone()),
            clock: self.clock.clone(),
        };
        let config = NodeConfig {
            data_dir: PathBuf::from("/data"),
            address: machine.address.clone(),
            roles: machine.roles.iter().map(|role| (*role).to_owned()).collect(),
            cluster: ClusterConfig {
                partitions: self.partitions,
                replication_factor: self.replication_factor,
                zone: machine.zone.clone(),
                ..ClusterConfig::default()
            },
            host_name: machine.name.clone(),
            ingester_dir: "/data/ingester".into(),
        };
        let transport = Transport { net: Arc::clone(&self.net), from: machine.address.clone() };
        let cluster = Cluster::open_with(config, deps, Arc::new(transport)).await.unwrap();
        let (topology, address) = (cluster.0.topology.subscribe(), machine.address.clone());
        let (held, oldest_ms) = (Arc::clone(&machine.held), Arc::clone(&machine.oldest_ms));
        cluster.set_replica_report_fn(move || {
            let (topology, mut held) = (topology.borrow(), held.lock());
            held.retain(|replica, _| topology.group_of(*replica).is_some());
            for replica in topology.groups().filter_map(|group| group.member_at(&address)) {
                let is_current = topology.replica_state(replica) == ReplicaState::Current;
                let rounds = held.entry(replica).or_insert(20);
                *rounds = if is_current { 20 } else { rounds.saturating_sub(1) };
            }
            let holding = held.iter().filter(|(_, rounds)| **rounds > 0);
            ReplicaReport {
                replicas: holding.map(|(replica, _)| *replica).collect(),
                oldest_ms: *oldest_ms.lock(),
                ..ReplicaReport::default()
            }
        });
        self.net.members.lock().insert(machine.address.clone(), Arc::downgrade(&cluster.0));
        let running = cluster.clone();
        let ended =
            tokio::spawn(async move { running.run(Shutdown::new().register(0, "cluster")).await });
        machine.process = Some(Process { cluster: cluster.clone(), ended });
        cluster
    }

    /// Kills the process on a machine.
    pub(super) async fn kill(&mut self, number: usize) {
        if let Some(process) = self.machines[number].process.take() {
            process.ended.abort();
            let _ = process.ended.await;
            self.net.members.lock().remove(&self.machines[number].address);
        }
    }

    /// Returns the newest table in the bucket.
    pub(super) fn newest(&self) -> Table {
        Table::decode(&self.store.newest_bytes().expect("the bucket has a table")).unwrap()
    }

    /// Returns the running processes.
    pub(super) fn running(&self) -> impl Iterator<Item = &Cluster> {
        self.machines.iter().filter_map(|machine| Some(&machine.process.as_ref()?.cluster))
    }

    /// Checks that all processes are members with the newest table, and that the partitions are
    /// balanced.
    pub(super) fn has_settled(&self) -> Result<(), String> {
        let newest = self.newest();
        for cluster in self.running() {
            let known = cluster.0.table().map(|table| table.version);
            if known != Some(newest.version) || cluster.node().is_none() {
                let waits = cluster.not_joined_reason();
                let address = cluster.address();
                return Err(format!("{address} knows {known:?} of {}: {waits:?}", newest.version));
            }
        }
        let ingesters = newest.nodes.iter().filter(|n| n.info.roles.contains("ingester"));
        let hosted = newest.hosted();
        let shares = ingesters.map(|n| hosted.get(&n.number).map_or(0, Vec::len));
        let shares: Vec<usize> = shares.collect();
        if shares.iter().max() > shares.iter().min().map(|least| least + 1).as_ref() {
            return Err(format!("unbalanced partition counts: {shares:?}"));
        }
        if newest.partitions.iter().any(|partition| !partition.former.is_empty()) {
            return Err("a former group has not shipped".to_owned());
        }
        Ok(())
    }

    /// Waits until the cluster has converged.
    pub(super) async fn settle(&self, seconds: u64) {
        let mut last = Ok(());
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            last = self.has_settled();
            if last.is_ok() {
                return;
            }
        }
        panic!(
            "not converged after {seconds} s: {}\n{:#?}",
            last.unwrap_err(),
            self.newest().nodes
        );
    }
}
