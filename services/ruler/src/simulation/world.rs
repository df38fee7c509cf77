//! A simulated cluster of rulers with the default settings, real state stores and faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use varve_bucket::{Bucket, BucketConfig};
use varve_cluster::{Address, MajorityView, RoleMembers};
use varve_disk::SimDisk;
use varve_model::{Error, ErrorKind, Labels, TenantId};
use varve_promql::parse::Options;
use varve_ruler_state::{Peers, StateStore};
use varve_runtime::memory::MemoryPool;
use varve_runtime::{Clock, FairSemaphore, RateLimitedLog};
use varve_testkit::FaultyStore;
use varve_wire::v1::{StateRequest, StateResponse};

use super::fakes::{Alertmanager, Data, FakeStorage, SimClock};
use crate::checkpoint::Checkpoints;
use crate::discovery::Groups;
use crate::group::{AlertQuota, Shared};
use crate::limits::RuleLimits;
use crate::metrics::Metrics;
use crate::rules::{Group, GroupKey, RuleFile, RuleGraph};
use crate::source_access::SourceAccess;
use crate::storage::Storage;
use crate::supervisor::Supervisor;
use crate::{Config, MetadataFeatures};

pub(super) const MINUTE: i64 = 60_000;

/// Compiles the groups of a rule file.
pub(super) fn groups(yaml: &str) -> Groups {
    let file = RuleFile::parse(format!("groups: [{yaml}]").as_bytes()).unwrap();
    let groups = file.iter().map(|config| {
        let key = GroupKey::new(&TenantId::anonymous(), "rules", &config.name);
        let group = Group::new(key.clone(), config, &Config::default(), &Options::all());
        (key, Arc::new(group.unwrap()))
    });
    groups.collect()
}

/// The running nodes and the connections between them.
#[derive(Default)]
struct Network {
    stores: BTreeMap<u64, Arc<StateStore>>,
    /// The nodes that are cut off, each with the nodes that it last saw.
    isolated: BTreeMap<u64, BTreeSet<u64>>,
    /// The nodes that reach each other, but no controller.
    without_majority: bool,
    terms: BTreeMap<u64, u64>,
}

impl Network {
    fn connected(&self) -> BTreeSet<u64> {
        self.stores.keys().filter(|node| !self.isolated.contains_key(node)).copied().collect()
    }

    fn view(&self, local_node: u64) -> MajorityView {
        let seen = self.isolated.get(&local_node).cloned();
        let is_current = seen.is_none() && !self.without_majority;
        let nodes = seen.unwrap_or_else(|| self.connected()).into_iter();
        let nodes = nodes.map(|node| (node, Address::Remote(node.to_string()))).collect();
        let term = self.terms.get(&local_node).copied().unwrap_or(0);
        MajorityView { members: RoleMembers { local_node, nodes }, is_current, term }
    }
}

struct Link(Arc<Mutex<Network>>, u64);

#[async_trait]
impl Peers for Link {
    async fn changes(
        &self,
        address: &Address,
        after: StateRequest,
    ) -> Result<StateResponse, Error> {
        let (network, to) = (self.0.lock(), address.to_string().parse().unwrap());
        let is_reachable = network.connected().is_superset(&[self.1, to].into());
        let store = network.stores.get(&to).filter(|_| is_reachable).cloned();
        drop(network);
        Ok(store.ok_or(Error::new(ErrorKind::Unavailable, "unreachable"))?.changes(after))
    }
}

struct Node {
    shared: Arc<Shared>,
    supervisor: Arc<Supervisor>,
    /// The task that runs everything except the groups.
    task: tokio::task::JoinHandle<()>,
}

pub(super) struct World {
    pub(super) clock: SimClock,
    pub(super) alertmanager: Arc<Alertmanager>,
    pub(super) data: Arc<Mutex<Data>>,
    pub(super) bucket: Arc<FaultyStore>,
    groups: Arc<Groups>,
    network: Arc<Mutex<Network>>,
    nodes: BTreeMap<u64, Node>,
    disks: BTreeMap<u64, Arc<SimDisk>>,
}

impl World {
    /// Starts the given number of rulers. The metric `broken` has samples forever.
    pub(super) fn new(rulers: u64, groups: Groups) -> Self {
        let clock = SimClock(Instant::now());
        let mut world = Self {
            clock,
            alertmanager: Arc::new(Alertmanager { clock, received: Mutex::default() }),
            data: Arc::new(Mutex::new(Data { broken_until_ms: i64::MAX, ..Data::default() })),
            bucket: Arc::new(FaultyStore::new(Arc::new(InMemory::new()))),
            groups: Arc::new(groups),
            network: Arc::default(),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
        };
        (1..=rulers).for_each(|node| world.start(node));
        world
    }

    pub(super) fn now(&self) -> i64 {
        self.clock.now_ms()
    }

    pub(super) async fn run(&self, minutes: u64) {
        sleep(Duration::from_secs(60 * minutes)).await;
    }

    /// Starts a ruler with the disk that it had before, if any.
    pub(super) fn start(&mut self, node: u64) {
        let (registry, network) = (Registry::new(), Arc::clone(&self.network));
        let metrics = varve_bucket::Metrics::new(&registry);
        let bucket =
            Bucket::from_store(Arc::clone(&self.bucket) as _, &BucketConfig::default(), metrics);
        let disk = self.disks.entry(node).or_insert_with(|| Arc::new(SimDisk::new(node)));
        let store = StateStore::new(varve_ruler_state::Deps {
            bucket: bucket.clone(),
            directory: Some((Arc::clone(disk) as _, "/ruler".into())),
            rulers: Arc::new(move || Some(network.lock().view(node))),
            peers: Arc::new(Link(Arc::clone(&self.network), node)),
            clock: Arc::new(self.clock),
        });
        self.network.lock().stores.insert(node, Arc::clone(&store));
        let network = Arc::clone(&self.network);
        let is_reachable = Box::new(move || network.lock().view(node).is_current);
        let storage = Arc::new(FakeStorage { data: Arc::clone(&self.data), is_reachable });
        let config = Config::default();
        let grants = Arc::new(|_: &TenantId, _: &TenantId| true);
        let access = SourceAccess { grants, tenants: Arc::default() };
        let shared = Arc::new(Shared {
            storage: Storage { querier: Arc::clone(&storage) as _, writer: storage, access },
            bucket,
            store: Arc::clone(&store),
            checkpoints: Checkpoints::new(),
            alerts: Arc::clone(&self.alertmanager) as _,
            clock: Arc::new(self.clock),
            metrics: Metrics::new(&registry).unwrap(),
            permits: FairSemaphore::new(config.concurrency, usize::MAX),
            failure_log: RateLimitedLog::new(Duration::MAX),
            repeat_permits: FairSemaphore::new(config.concurrency, usize::MAX),
            progress: watch::channel(None).1,
            tenants: Arc::default(),
            limits: Arc::new(|_| RuleLimits::default()),
            alert_quota: AlertQuota::new(MemoryPool::new(config.max_alert_memory.0)),
            output_memory: MemoryPool::new(config.max_output_memory.0),
            graph: Mutex::new(Arc::new(RuleGraph::new(Arc::clone(&self.groups)))),
            is_ready: watch::Sender::new(true),
            state_cache: Mutex::default(),
            federation_label: None,
            external_labels: Labels::empty(),
            external_url: String::new(),
            metadata_features: MetadataFeatures { inference: false, labels: false },
            catch_up_window: config.catch_up_window.as_ms(),
            max_wait: config.max_sender_wait.as_ms(),
            down_after: config.sender_down_after.as_ms(),
            config,
        });
        let supervisor = Arc::new(Supervisor::new(Arc::clone(&shared)));
        let running = Arc::clone(&supervisor);
        let task = tokio::spawn(async move {
            join(store.run(), running.run()).await;
        });
        self.nodes.insert(node, Node { shared, supervisor, task });
    }

    /// Stops a ruler without letting it save anything.
    pub(super) fn kill(&mut self, node: u64) {
        self.network.lock().stores.remove(&node);
        let Node { supervisor, task, .. } = self.nodes.remove(&node).unwrap();
        task.abort();
        supervisor.abort();
    }

    pub(super) fn erase_disk(&mut self, node: u64) {
        self.disks.remove(&node);
    }

    /// Cuts a ruler off from the other nodes, but not from the bucket and the Alertmanager.
    pub(super) fn isolate(&self, node: u64) {
        let mut network = self.network.lock();
        let seen = network.connected();
        network.isolated.insert(node, seen);
    }

    /// Stops the controller, so that no ruler has a majority.
    pub(super) fn stop_controller(&self) {
        self.network.lock().without_majority = true;
    }

    /// Ends all network faults.
    pub(super) fn reconnect(&self) {
        let mut network = self.network.lock();
        let affected = self.nodes.keys().filter(|node| !network.view(**node).is_current);
        for node in affected.copied().collect::<Vec<_>>() {
            *network.terms.entry(node).or_default() += 1;
        }
        (network.isolated, network.without_majority) = (BTreeMap::new(), false);
    }

    /// Returns the number of groups that a ruler evaluates.
    pub(super) fn group_count(&self, node: u64) -> usize {
        self.nodes[&node].supervisor.runners().len()
    }

    pub(super) fn shared(&self, node: u64) -> &Shared {
        &self.nodes[&node].shared
    }

    /// Returns the slot of each group's output that the check for duplicate metrics can read.
    pub(super) fn output_slots(&self) -> Vec<i64> {
        let runners = self.nodes.values().flat_map(|node| node.supervisor.runners());
        runners.filter_map(|runner| Some(runner.output_since(0)?.slot_ms)).collect()
    }

    /// Returns the times at which `expr` was evaluated, sorted and distinct.
    pub(super) fn evaluations(&self, expr: &str) -> Vec<i64> {
        let data = self.data.lock();
        data.queries.iter().filter(|(text, _)| text == expr).map(|(_, time)| *time).collect()
    }

    /// Asserts that `expr` was evaluated for every minute up to now.
    pub(super) fn assert_no_gap(&self, expr: &str) {
        let times = self.evaluations(expr);
        assert!(times.windows(2).all(|pair| pair[1] - pair[0] == MINUTE), "{expr}: {times:?}");
        assert!(times[0] <= super::fakes::START_MS, "{expr}: {times:?}");
        assert!(times[times.len() - 1] >= self.now() - 2 * MINUTE, "{expr}: {times:?}");
    }
}
