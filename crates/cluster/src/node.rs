//! The public interface to a process's cluster membership.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use varve_disk::Disk;
use varve_model::{Error, format};
use varve_runtime::{Clock, RateLimitedLog, ShutdownToken};
use varve_wire::v1::cluster_server::ClusterServer;
use varve_wire::v1::{ClusterProblem, ClusterStatus};

use crate::data_dir::DataDir;
use crate::grpc::Service;
use crate::link_monitor::monitor_links;
use crate::member::{Member, Phase, State, new_id};
use crate::peers::Peers;
use crate::relay::Relay;
use crate::replication::MAX_FACTOR;
use crate::table::{INGESTER, MAX_PARTITIONS, NodeInfo};
use crate::upgrade::check_max_format;
use crate::{Address, LateRoutes, MajorityView, Pool, ReplicaReport, TableStore, Topology};

/// Cluster settings: the initial layout of a new cluster, and this process's name and zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// Number of ingest partitions. It applies only when this process bootstraps a new cluster, and
    /// cannot be changed later. Partitions are written and read independently, and a cluster cannot
    /// have more ingesters than partitions.
    pub partitions: u32,
    /// Number of replicas of each partition, or fewer if the cluster has fewer ingesters. Two
    /// replicas protect against the loss of a disk, but tolerate no outage. The setting applies only
    /// when this process bootstraps a new cluster; use `varve cluster set-replication` later. 0
    /// selects the default of 3.
    pub replication_factor: u32,
    /// Failure domain of this process, such as its availability zone. The replicas of a partition
    /// are placed in different zones where possible.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub zone: String,
    /// Name of this node, which should be unique and stay the same if the node's disk is replaced.
    /// An ingester that joins with an empty data directory replaces an unreachable ingester of the
    /// same name, provided that no data is lost. Empty selects the host name, which is the pod name
    /// in Kubernetes.
    pub node_name: String,
    /// Maximum cluster format that this node allows. Set it to the current format before an upgrade
    /// to keep a rollback possible. A node does not start if the cluster already has a newer format.
    /// 0 allows the newest format of the build.
    pub max_format: u32,
}

/// Maximum length of a node name in bytes, which is that of a DNS name.
const MAX_NAME_LEN: usize = 253;

impl ClusterConfig {
    /// Checks that the settings are within their valid ranges.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        if self.partitions == 0 || self.partitions > MAX_PARTITIONS {
            return Err(format!("cluster.partitions must be 1 to {MAX_PARTITIONS}"));
        }
        if self.replication_factor > MAX_FACTOR {
            return Err(format!("cluster.replication_factor must be at most {MAX_FACTOR}"));
        }
        if (1..format::OLDEST).contains(&self.max_format) {
            return Err(format!(
                "cluster.max_format must be 0 or at least {}, got {}",
                format::OLDEST,
                self.max_format
            ));
        }
        let name = &self.node_name;
        let is_invalid = |c: char| c.is_whitespace() || c.is_control();
        if name.len() > MAX_NAME_LEN || name.contains(is_invalid) || name.parse::<u64>().is_ok() {
            return Err(format!(
                "cluster.node_name must have at most {MAX_NAME_LEN} bytes, must not contain \
                 whitespace, and must not be a number, got {name:?}"
            ));
        }
        Ok(())
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            partitions: 256,
            replication_factor: 0,
            zone: String::new(),
            node_name: String::new(),
            max_format: 0,
        }
    }
}

/// The configuration of a process as a cluster node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The data directory, which preserves the node's identity across restarts. It must exist.
    pub data_dir: PathBuf,
    /// The address at which other nodes reach this process's gRPC server.
    pub address: Address,
    /// The names of the process's roles, such as `ingester`.
    pub roles: BTreeSet<String>,
    /// The user's cluster settings.
    pub cluster: ClusterConfig,
    /// The node's name unless `cluster.node_name` is set.
    pub host_name: String,
    /// The directory that holds the node's replicas, if it is or has been an ingester.
    pub ingester_dir: PathBuf,
}

/// Figures about the cluster's health, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterHealth {
    /// Number of problems in the cluster status, without notices. It is 0 on a node that reaches the
    /// controller.
    pub problems: usize,
    /// Number of under-replicated partitions. Only the controller counts them.
    pub under_replicated: u32,
    /// Number of possible data losses that no operator has acknowledged.
    pub losses: usize,
    /// How far this node's clock is ahead of the median clock of all nodes, in milliseconds.
    pub clock_offset_ms: i64,
    /// Whether this node cannot reach the bucket while other nodes can.
    pub bucket_isolated: bool,
    /// Number of running nodes to which this node cannot connect directly.
    pub broken_links: usize,
    /// Whether this node is cut off from the cluster while other nodes do its work.
    pub is_isolated: bool,
}

/// The dependencies of a [`Cluster`].
pub struct Deps {
    /// The bucket directory that stores the cluster table.
    pub store: Arc<dyn TableStore>,
    /// The gRPC channels to other nodes. The `Cluster` configures the pool with the cluster secret
    /// and this process's address.
    pub pool: Arc<Pool>,
    /// The disk that holds the data directory.
    pub disk: Arc<dyn Disk>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
}

/// The reason why a process cannot join its cluster, or is no longer a member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// The node was drained, so its process can exit.
    #[error("node {0} has left the cluster after shipping all its data")]
    Left(u64),
    /// The process is shutting down.
    #[error("the process is shutting down")]
    Stopped,
    /// A problem that requires operator action, described by the message.
    #[error("{0}")]
    Refused(String),
}

/// A handle to a process's cluster membership. Clones share the same state.
#[derive(Clone)]
pub struct Cluster(pub(crate) Arc<Member>);

impl Cluster {
    /// Loads the cluster state from the data directory, or initializes the directory for joining a
    /// cluster. Contacts neither the bucket nor other nodes.
    ///
    /// # Errors
    /// Fails if a setting is invalid or the data directory cannot be read or written.
    pub fn open(config: NodeConfig, deps: Deps) -> BoxFuture<'static, Result<Self, ClusterError>> {
        Box::pin(async move {
            let peers = Arc::clone(&deps.pool) as Arc<dyn Peers>;
            Self::open_with(config, deps, peers).await
        })
    }

    /// Like [`Cluster::open`], but with a custom transport to other nodes.
    pub(crate) async fn open_with(
        config: NodeConfig,
        deps: Deps,
        peers: Arc<dyn Peers>,
    ) -> Result<Self, ClusterError> {
        let NodeConfig { data_dir, address, roles, cluster, host_name, ingester_dir } = config;
        cluster.validate().map_err(ClusterError::Refused)?;
        let Deps { store, pool, disk, clock } = deps;
        let (name, data_dir_path) = match cluster.node_name.as_str() {
            "" => {
                let path = std::path::absolute(&data_dir).unwrap_or_else(|_| data_dir.clone());
                (host_name, path.display().to_string())
            }
            name => (name.to_owned(), String::new()),
        };
        let data_dir = DataDir::open(disk, (&data_dir, &ingester_dir), new_id(&*clock)).await;
        let (data_dir, table) = data_dir.map_err(ClusterError::Refused)?;
        let max_format = match cluster.max_format {
            0 => format::supported(),
            limit => limit.min(format::supported()),
        };
        if let Some(table) = &table {
            check_max_format(table, max_format).map_err(ClusterError::Refused)?;
        }
        let checkpoints = data_dir.checkpoints().await.map_err(ClusterError::Refused)?;
        let stopped_empty = data_dir.has_stopped_empty().await.map_err(ClusterError::Refused)?;
        let node = table.as_ref().and_then(|table| table.node_of(&data_dir.id));
        if let Some((table, node)) = table.as_ref().zip(node)
            && let Some(hosted) = table.hosted().get(&node.number)
            && !roles.contains(INGESTER)
        {
            return Err(ClusterError::Refused(format!(
                "{} hosts {} partitions: start it with the ingester role, or with a different \
                 data directory",
                node.label(),
                hosted.len()
            )));
        }
        pool.set_own_address(address.clone());
        pool.tables.get_or_init(|| Arc::clone(&store));
        pool.confirm(node.is_none() || table.as_ref().is_none_or(|table| table.nodes.len() == 1));
        let (zone, now) = (cluster.zone, Instant::now());
        let info = NodeInfo {
            data_dir_id: data_dir.id.clone(),
            name,
            data_dir_path,
            address,
            zone,
            roles,
            format: max_format,
        };
        let starting = Phase::Waiting("starting".to_owned(), String::new());
        let member = Member {
            info,
            process: new_id(&*clock),
            started_ms: clock.now_ms(),
            partitions: (cluster.partitions, cluster.replication_factor),
            data_dir,
            store,
            peers,
            pool,
            clock,
            replica_report: OnceLock::new(),
            problems: OnceLock::new(),
            role_not_ready: OnceLock::new(),
            failure: OnceLock::new(),
            state: Mutex::new(State::new(now, checkpoints)),
            adopting: tokio::sync::Mutex::default(),
            phase: watch::channel(starting).0,
            topology: watch::channel(Arc::default()).0,
            bucket_isolated: watch::Sender::new(false),
            has_shutdown_record: watch::Sender::new(stopped_empty),
            log: RateLimitedLog::new(Duration::from_secs(10)),
        };
        if let Some(table) = table {
            member.follow(table);
        }
        Ok(Self(Arc::new(member)))
    }

    /// Returns the process's gRPC routes. The `Cluster` service is available immediately, and all
    /// other services after [`LateRoutes::complete`].
    ///
    /// Start serving the routes before awaiting [`Cluster::joined`]: a node is admitted only once
    /// it is reachable.
    pub fn routes(&self) -> LateRoutes {
        let service = ClusterServer::new(Service(Arc::clone(&self.0)));
        let relay = Relay(Arc::clone(&self.0.pool));
        LateRoutes::new(service, relay, self.0.pool.credentials().clone())
    }

    /// Joins or bootstraps the cluster and maintains the membership until shutdown.
    ///
    /// Call this method once. Cancel `token` only after the process's roles have stopped, because
    /// other nodes must see this node as up for as long as its roles run.
    ///
    /// # Errors
    /// Fails if the process cannot join the cluster or is no longer a member. The process must then
    /// stop.
    pub fn run(&self, token: ShutdownToken) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            let ended = token.token().run_until_cancelled(self.0.run_membership()).await;
            let ended = ended.unwrap_or(ClusterError::Stopped);
            self.0.phase.send_replace(Phase::Ended(ended.clone()));
            if ended == ClusterError::Stopped { Ok(()) } else { Err(ended) }
        })
    }

    /// Probes the links to the other nodes, routes calls around broken links, and detects
    /// whether this node is isolated. Never returns.
    pub fn monitor_network(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(monitor_links(&self.0), self.0.watch_isolation());
        })
    }

    /// Waits until the process has joined, and returns a receiver of topology updates.
    ///
    /// A restarted node joins within a few seconds even if no other node is reachable. A new
    /// process waits until it is admitted, and logs the node that it is waiting for.
    ///
    /// # Errors
    /// Returns the error of [`Cluster::run`], or [`ClusterError::Stopped`] after shutdown.
    pub async fn joined(&self) -> Result<watch::Receiver<Arc<Topology>>, ClusterError> {
        let mut phase = self.0.phase.subscribe();
        let phase = phase.wait_for(|phase| !matches!(phase, Phase::Waiting(..))).await;
        match phase.as_deref() {
            Ok(Phase::Ended(error)) => Err(error.clone()),
            // `wait_for` cannot fail, because `self` owns the sender.
            _ => Ok(self.0.topology.subscribe()),
        }
    }

    /// Returns this process's advertised address, which is also its address in the topology.
    pub fn address(&self) -> &Address {
        &self.0.info.address
    }

    /// Returns the address that the cluster table still lists for this node, if it differs from the
    /// current one. Other nodes learn the new address from the next table version, which requires
    /// the bucket to be available.
    pub fn former_address(&self) -> Option<Address> {
        let table = self.0.table().filter(|table| table.nodes.len() > 1)?;
        let known = &table.node_of(&self.0.info.data_dir_id)?.info.address;
        (known != self.address()).then(|| known.clone())
    }

    /// Returns this node's ID, or `None` before it has joined.
    pub fn node(&self) -> Option<u64> {
        self.0.number(&*self.0.table()?)
    }

    /// Returns the nodes with `role` that the controller considers up, by node ID. A crashed node
    /// is still included for a few seconds.
    pub fn live_nodes(&self, role: &str) -> BTreeMap<u64, Address> {
        let state = self.0.state.lock();
        let is_down = |node: u64| node != state.controller && state.oldest.contains_key(&node);
        let nodes = state.table.iter().flat_map(|table| &table.nodes);
        let nodes = nodes.filter(|node| node.info.roles.contains(role) && !is_down(node.number));
        nodes.map(|node| (node.number, node.info.address.clone())).collect()
    }

    /// Returns whether the cluster table lists a node with `role`, which may be down.
    pub fn has_node_with(&self, role: &str) -> bool {
        self.0.table().is_some_and(|table| table.nodes.iter().any(|n| n.info.roles.contains(role)))
    }

    /// Returns the nodes with `role` as a majority of the cluster last confirmed them, or `None` if
    /// this node has had no contact with a majority yet.
    pub fn majority_view(&self, role: &str) -> Option<MajorityView> {
        let local_node = self.node()?;
        self.0.state.lock().majority_view(role, local_node)
    }

    /// Sets the callback that returns the state of this ingester's replicas. It is called once a
    /// second. Only the first callback is kept.
    ///
    /// Until it is set, the ingester gets no partitions and cannot finish draining.
    pub fn set_replica_report_fn(
        &self,
        replica_report: impl Fn() -> ReplicaReport + Send + Sync + 'static,
    ) {
        let _ = self.0.replica_report.set(Box::new(replica_report));
    }

    /// Sets the callback that returns this process's problems, excluding problems with cluster
    /// membership. The callback is called once a second, and the problems appear in the cluster
    /// status of every node. Only the first callback is kept.
    pub fn set_problems(&self, problems: impl Fn() -> Vec<ClusterProblem> + Send + Sync + 'static) {
        let _ = self.0.problems.set(Box::new(problems));
    }

    /// Sets the callback that returns why a role of this process is not ready, such as a stalled
    /// disk. A node that is not ready does not replace an isolated node. Only the first callback is
    /// kept.
    pub fn set_not_ready_fn(&self, reason: impl Fn() -> Option<String> + Send + Sync + 'static) {
        let _ = self.0.role_not_ready.set(Box::new(reason));
    }

    /// Returns the reason why this process is not a member, or `None` if it has joined.
    pub fn not_joined_reason(&self) -> Option<String> {
        match &*self.0.phase.borrow() {
            Phase::Waiting(reason, _) => Some(reason.clone()),
            Phase::Ended(error) => Some(error.to_string()),
            Phase::Joined => None,
        }
    }

    /// Returns the controller's view of the cluster, or this process's own view if the controller
    /// is unreachable.
    pub fn status(&self) -> BoxFuture<'_, ClusterStatus> {
        Box::pin(self.0.status())
    }

    /// Returns the health figures that this process knows without contacting other nodes.
    pub fn health(&self) -> ClusterHealth {
        self.0.health()
    }

    /// Returns how messages refer to this node, such as `node 2 (varve-1)`.
    pub fn label(&self) -> String {
        self.0.label()
    }

    /// Returns a receiver that tracks whether this node cannot reach the bucket while other nodes
    /// can.
    pub fn bucket_isolated(&self) -> watch::Receiver<bool> {
        self.0.bucket_isolated.subscribe()
    }

    /// Returns a name for this node that does not change when its disk is replaced.
    pub fn stable_name(&self) -> String {
        match &self.0.info {
            NodeInfo { name, data_dir_path, .. } if data_dir_path.is_empty() => name.clone(),
            NodeInfo { name, data_dir_path, .. } => format!("{name}:{data_dir_path}"),
        }
    }

    /// Returns the reason why this node should not be considered ready although it has joined.
    pub fn not_ready_reason(&self) -> Option<String> {
        self.0.not_ready_reason()
    }

    /// Starts draining a node: its partitions move away and it then leaves the table. With
    /// `cancel`, cancels the drain. Returns once the request is recorded in the table.
    ///
    /// # Errors
    /// `NotFound` if there is no such node, `Execution` if the node is not an ingester, and
    /// `Unavailable` if the bucket is unavailable.
    pub fn drain(&self, node: u64, cancel: bool) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.0.drain(node, cancel))
    }

    /// Removes a node whose disk is lost, abandoning its unshipped samples. Other nodes take over
    /// its partitions.
    ///
    /// # Errors
    /// `NotFound` if there is no such node, `Execution` if the node is still running, and
    /// `Unavailable` if the bucket is unavailable.
    pub fn forget(&self, node: u64) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.0.forget(node))
    }

    /// Records in the cluster table that the bucket has lost samples that were shipped since
    /// `from_ms`, in milliseconds since the epoch. Queries of that time are then incomplete.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn record_bucket_rollback(&self, from_ms: i64) -> Result<(), Error> {
        self.0.record_bucket_rollback(from_ms).await
    }

    /// Accepts the possible data losses that are recorded for `nodes`. The status lists them as
    /// acknowledged, together with the losses that `others` describe.
    ///
    /// # Errors
    /// `NotFound` if a node has no loss, and `Unavailable` if the bucket is unavailable.
    pub fn acknowledge_losses<'a>(
        &'a self,
        nodes: &'a [u64],
        others: &'a [String],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.0.acknowledge_losses(nodes, others))
    }

    /// Sets the number of replicas per partition. Returns once the table has changed. The
    /// partitions then move to new groups in the background.
    ///
    /// # Errors
    /// `Invalid` unless `factor` is 1 to 7, and `Unavailable` if the bucket is unavailable.
    pub fn set_replication_factor(&self, factor: u64) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.0.set_replication_factor(factor))
    }

    /// Notifies other nodes that this node is stopping because of `cause`. They show the cause in
    /// the cluster status.
    pub fn fail<'a>(&'a self, cause: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(self.0.report_failure(cause))
    }

    /// Notifies other nodes that this process has stopped cleanly, so that they do not report it as
    /// down. Does nothing for an ingester, whose replicas are missing while it is stopped. Call this
    /// after [`Cluster::run`] has returned.
    pub fn report_clean_stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.0.is_ingester() {
                self.0.send_last_report(true).await;
            }
        })
    }

    /// Records in the bucket that this process has stopped with no unshipped data, so that
    /// forgetting the node records no loss. In a single-node cluster, a process with a different
    /// data directory can then take over immediately. Call this last during shutdown.
    pub fn stopped_empty(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.0.record_clean_shutdown().await {
                tracing::warn!(%error, "failed to record the clean shutdown in the bucket");
            }
            // No other node relies on the votes of a single node, so its directory is now dispensable.
            if self.0.table().is_some_and(|table| table.nodes.len() == 1) {
                self.0.set_has_replicas(false).await;
            }
        })
    }

    /// Returns whether the ingester's directory has been deleted or replaced by an empty one, although
    /// it may have held replicas.
    pub fn has_lost_ingester_dir(&self) -> bool {
        self.0.data_dir.has_lost_replicas
    }

    /// Records durably that the ingester's directory belongs to this node. Call this after the
    /// ingester has started, and before it serves requests. A failure is only logged, because a
    /// node must be able to start on a full disk.
    pub fn claim_ingester_dir(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.set_has_replicas(true))
    }
}
