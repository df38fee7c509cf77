//! A process as a node of its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use varve_disk::Disk;
use varve_model::Error;
use varve_runtime::{Clock, RateLimitedLog, ShutdownToken};
use varve_wire::v1::cluster_server::ClusterServer;
use varve_wire::v1::{ClusterProblem, ClusterStatus};

use crate::folder::Folder;
use crate::grpc::Service;
use crate::member::{Member, Phase, State, new_id};
use crate::peers::Peers;
use crate::table::{FORMAT, INGESTER, MAX_PARTITIONS, NodeInfo};
use crate::{Address, Held, LateRoutes, Pool, TableStore, Topology};

/// What a cluster is that begins with this process, and where the process stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// Number of ingest partitions of a cluster that begins with this process;
    /// it never changes. Partitions are written and read independently, and no
    /// cluster can have more ingesters than partitions.
    pub partitions: u32,
    /// Number of replicas of each partition, in a cluster that begins with this process;
    /// until there are as many ingesters each has one. 0 = 3.
    pub replication: u32,
    /// Where this process stands, such as its availability zone. The replicas of a
    /// partition are in different ones where there are some.
    pub zone: String,
}

/// The most replicas that a partition can have.
const MAX_REPLICATION: u32 = 7;

impl ClusterConfig {
    /// Checks what types cannot.
    ///
    /// # Errors
    /// Names the setting.
    pub fn validate(&self) -> Result<(), String> {
        if self.partitions == 0 || self.partitions > MAX_PARTITIONS {
            return Err(format!("cluster.partitions must be 1 to {MAX_PARTITIONS}"));
        }
        if self.replication > MAX_REPLICATION || self.replication == 2 {
            return Err(format!(
                "cluster.replication must be 0, 1, or 3 to {MAX_REPLICATION}: of two replicas none can do without the other"
            ));
        }
        Ok(())
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self { partitions: 256, replication: 0, zone: String::new() }
    }
}

/// What a process is as a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The folder that makes it the same node after a restart. It must be there.
    pub data_dir: PathBuf,
    /// Where others reach its gRPC.
    pub address: Address,
    /// The names of its roles, such as `ingester`.
    pub roles: BTreeSet<String>,
    /// What the user has set.
    pub cluster: ClusterConfig,
}

/// What a node stands on.
pub struct Deps {
    /// The cluster's folder in the bucket.
    pub store: Arc<dyn TableStore>,
    /// The way to other nodes. It learns the cluster's secret and the own address.
    pub pool: Arc<Pool>,
    /// The disk of the data folder.
    pub disk: Arc<dyn Disk>,
    /// Tells the time.
    pub clock: Arc<dyn Clock>,
}

/// Why a process is no node of its cluster, or no longer is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// The node was drained: nothing is left for its process to do.
    #[error("node {0} has left the cluster, and everything that it held has shipped")]
    Left(u64),
    /// The process was told to stop.
    #[error("the process stops")]
    Stopped,
    /// Something that needs a person; says what.
    #[error("{0}")]
    Refused(String),
}

/// A process as a node of its cluster. Clones are the same one.
#[derive(Clone)]
pub struct Cluster(pub(crate) Arc<Member>);

impl Cluster {
    /// Reads what the data folder knows of the cluster, or prepares it for
    /// joining one. Neither the bucket nor another node is asked.
    ///
    /// # Errors
    /// When a setting is wrong, or the folder cannot be read or written.
    pub async fn open(config: NodeConfig, deps: Deps) -> Result<Self, ClusterError> {
        let peers = Arc::clone(&deps.pool) as Arc<dyn Peers>;
        Self::open_with(config, deps, peers).await
    }

    /// The same with another way to other nodes.
    pub(crate) async fn open_with(
        config: NodeConfig,
        deps: Deps,
        peers: Arc<dyn Peers>,
    ) -> Result<Self, ClusterError> {
        let NodeConfig { data_dir, address, roles, cluster } = config;
        cluster.validate().map_err(ClusterError::Refused)?;
        let Deps { store, pool, disk, clock } = deps;
        let folder = Folder::open(disk, data_dir, new_id(&*clock)).await;
        let (folder, table) = folder.map_err(ClusterError::Refused)?;
        let checkpoints = folder.checkpoints().await.map_err(ClusterError::Refused)?;
        let node = table.as_ref().and_then(|table| table.node_of(&folder.id));
        if let Some((table, node)) = table.as_ref().zip(node)
            && let Some(hosted) = table.hosted().get(&node.number)
            && !roles.contains(INGESTER)
        {
            return Err(ClusterError::Refused(format!(
                "node {} hosts {} partitions: start it with the role ingester, or with another data folder",
                node.number,
                hosted.len()
            )));
        }
        pool.set_own_address(address.clone());
        pool.tables.get_or_init(|| Arc::clone(&store));
        pool.confirm(node.is_none() || table.as_ref().is_none_or(|table| table.nodes.len() == 1));
        let (zone, now) = (cluster.zone, Instant::now());
        let info = NodeInfo { folder: folder.id.clone(), address, zone, roles, format: FORMAT };
        let starting = Phase::Waiting("starting".to_owned(), String::new());
        let member = Member {
            info,
            process: new_id(&*clock),
            started_ms: clock.now_ms(),
            partitions: (cluster.partitions, cluster.replication),
            folder,
            store,
            peers,
            pool,
            clock,
            held: OnceLock::new(),
            problems: OnceLock::new(),
            failure: OnceLock::new(),
            state: Mutex::new(State::new(now, checkpoints)),
            adopting: tokio::sync::Mutex::default(),
            phase: watch::channel(starting).0,
            topology: watch::channel(Arc::default()).0,
            log: RateLimitedLog::new(Duration::from_secs(10)),
        };
        if let Some(table) = table {
            member.follow(table);
        }
        Ok(Self(Arc::new(member)))
    }

    /// What the process serves by gRPC. Other nodes get answers about the cluster
    /// at once, and about all else after [`LateRoutes::complete`]. Serve it before
    /// [`Cluster::joined`] is awaited: a node is let in only where it is reached.
    pub fn routes(&self) -> LateRoutes {
        let service = ClusterServer::new(Service(Arc::clone(&self.0)));
        LateRoutes::new(service, self.0.pool.credentials().clone())
    }

    /// Joins the cluster, or founds it, and takes part in it until shutdown. To be
    /// run once, and to be stopped after the roles: until then others must know
    /// that the node is there.
    ///
    /// # Errors
    /// When the process can be no node of the cluster, or is none any more. It
    /// must then stop.
    pub async fn run(&self, token: ShutdownToken) -> Result<(), ClusterError> {
        let ended = token.token().run_until_cancelled(self.0.take_part()).await;
        let ended = ended.unwrap_or(ClusterError::Stopped);
        self.0.phase.send_replace(Phase::Ended(ended.clone()));
        if ended == ClusterError::Stopped { Ok(()) } else { Err(ended) }
    }

    /// Waits until the process is a node; returns the topology, as it changes. A
    /// process that was a node before is one after a few seconds at most, whoever
    /// answers; another waits, and tells in its log whom it needs.
    ///
    /// # Errors
    /// That of [`Cluster::run`], or [`ClusterError::Stopped`] after it.
    pub async fn joined(&self) -> Result<watch::Receiver<Arc<Topology>>, ClusterError> {
        let mut phase = self.0.phase.subscribe();
        let phase = phase.wait_for(|phase| !matches!(phase, Phase::Waiting(..))).await;
        match phase.as_deref() {
            Ok(Phase::Ended(error)) => Err(error.clone()),
            // The sender lives as long as this does.
            _ => Ok(self.0.topology.subscribe()),
        }
    }

    /// Where others reach this process. The topology names it so.
    pub fn address(&self) -> &Address {
        &self.0.info.address
    }

    /// Where other nodes look for this one, if that is not where it is: they learn its address
    /// by the next version of the table, for which the bucket has to answer.
    pub fn former_address(&self) -> Option<Address> {
        let table = self.0.table().filter(|table| table.nodes.len() > 1)?;
        let known = &table.node_of(&self.0.info.folder)?.info.address;
        (known != self.address()).then(|| known.clone())
    }

    /// The number of this node; `None` before it has joined.
    pub fn node(&self) -> Option<u64> {
        self.0.number(&*self.0.table()?)
    }

    /// The nodes with a role that answer, by number, as far as the controller tells: one that
    /// has died is among them for some seconds.
    pub fn answering(&self, role: &str) -> BTreeMap<u64, Address> {
        let state = self.0.state.lock();
        let silent = |node: u64| node != state.controller && state.oldest.contains_key(&node);
        let nodes = state.table.iter().flat_map(|table| &table.nodes);
        let nodes = nodes.filter(|node| node.info.roles.contains(role) && !silent(node.number));
        nodes.map(|node| (node.number, node.info.address.clone())).collect()
    }

    /// Says how to learn what the replicas of this ingester hold. It is called once a
    /// second. Until it is known a node that leaves is not taken for empty, and gets no
    /// partitions. The first one stays.
    pub fn set_held(&self, held: impl Fn() -> Held + Send + Sync + 'static) {
        let _ = self.0.held.set(Box::new(held));
    }

    /// Says how to learn what is wrong with this process beside the cluster itself. It is
    /// called once a second, and all nodes tell of it. The first one stays.
    pub fn set_problems(&self, problems: impl Fn() -> Vec<ClusterProblem> + Send + Sync + 'static) {
        let _ = self.0.problems.set(Box::new(problems));
    }

    /// What keeps this process from joining; `None` when it has joined.
    pub fn waits_for(&self) -> Option<String> {
        match &*self.0.phase.borrow() {
            Phase::Waiting(what, _) => Some(what.clone()),
            Phase::Ended(error) => Some(error.to_string()),
            Phase::Joined => None,
        }
    }

    /// The cluster as its controller sees it, or as this process does when none
    /// answers.
    pub async fn status(&self) -> ClusterStatus {
        self.0.status().await
    }

    /// How many problems of the cluster this process knows of. The controller knows all; no
    /// other node is asked.
    pub fn known_problems(&self) -> usize {
        self.0.known_problems()
    }

    /// Has a node's partitions move away, and then the node leave the table; or,
    /// with `cancel`, has it stay after all. Returns when the table says so.
    ///
    /// # Errors
    /// `NotFound` without such a node, `Unavailable` when the bucket cannot be used.
    pub async fn drain(&self, node: u64, cancel: bool) -> Result<(), Error> {
        self.0.drain(node, cancel).await
    }

    /// Gives up a node whose disk is gone, with what it had not shipped. Others
    /// host its partitions from then on.
    ///
    /// # Errors
    /// As of [`Cluster::drain`], and `Execution` when the node answers.
    pub async fn forget(&self, node: u64) -> Result<(), Error> {
        self.0.forget(node).await
    }

    /// Tells other nodes why this one stops, so that people learn it from them.
    pub async fn fail(&self, why: &str) {
        self.0.tell_failure(why).await;
    }

    /// Leaves word in the bucket that this process has stopped and its disk holds
    /// nothing that has not shipped. In a cluster of one, a process with another
    /// data folder can then take its place at once. To be called last.
    pub async fn stopped_empty(&self) {
        self.0.sign_off().await;
    }
}
