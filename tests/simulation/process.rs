//! A simulated cluster node, wired together in the same way as the `varve` binary.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use prometheus::Registry;
use tempfile::TempDir;
use tokio::io::{copy_bidirectional, duplex};
use tokio::sync::watch;
use tonic::transport::Server;
use turmoil::net::{TcpListener, TcpStream};
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig};
use varve_cluster::{
    Cluster, ClusterConfig, ClusterError, Deps, LateRoutes, LocalNetwork, NodeConfig, Pool,
    RpcConfig, Topology, serve_local,
};
use varve_disk::{Disk, SimDisk};
use varve_runtime::Shutdown;
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_testkit::FaultyStore;

use crate::clients::tenant;
use crate::clock::SimClock;
use crate::table_store::BucketTableStore;

pub(crate) const PARTITIONS: u32 = 3;
const PORT: u16 = 9095;

/// The state of a machine, which persists across process restarts.
pub(crate) struct Machine {
    pub(crate) name: String,
    /// The machine's zone; may be empty.
    pub(crate) zone: String,
    pub(crate) disk: RefCell<SimDisk>,
    pub(crate) is_full: Cell<bool>,
    /// The machine's connection to the bucket, with fault injection.
    pub(crate) store: Arc<FaultyStore>,
    /// The node number, once the process has joined the cluster.
    pub(crate) node: Cell<Option<u64>>,
    /// The last node of this machine that the administrator has drained.
    pub(crate) drained: Cell<Option<u64>>,
    /// Whether the current process has started its ingester.
    pub(crate) has_started: Cell<bool>,
    /// Whether the only replica of some samples is damaged, which only an operator can resolve.
    pub(crate) needs_operator: Arc<AtomicBool>,
    /// Whether the ingester reports that the tenant has enough series for a split.
    pub(crate) reports_growth: Arc<AtomicBool>,
    /// Whether the WAL retains sealed entries for replicas that need to catch up.
    pub(crate) retains_wal: bool,
    /// The data directory. Only blocks under construction are real files, and all other files are
    /// on the simulated disk.
    pub(crate) dir: TempDir,
}

impl Machine {
    /// Removes all free space from the disk, or restores its unlimited capacity.
    pub(crate) fn set_disk_full(&self, is_full: bool) {
        let disk = self.disk.borrow();
        disk.set_capacity(if is_full { disk.used() } else { u64::MAX });
        self.is_full.set(is_full);
    }
}

/// The dependencies that a role receives after its process has joined the cluster.
pub(crate) struct Process {
    pub(crate) machine: Rc<Machine>,
    pub(crate) cluster: Cluster,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) routes: LateRoutes,
    pub(crate) pool: Arc<Pool>,
    pub(crate) catalog: Arc<Catalog>,
    disk: Arc<SimDisk>,
    shutdown: Shutdown,
}

/// Runs a process with one role until it leaves the cluster or fails.
pub(crate) async fn run(
    machine: Rc<Machine>,
    role: &str,
    run_role: impl AsyncFnOnce(Process) -> turmoil::Result,
) -> turmoil::Result {
    let (clock, shutdown) = (Arc::new(SimClock), Shutdown::new());
    machine.has_started.set(false);
    let disk = Arc::new(machine.disk.borrow().reboot());
    disk.create_dir_all(machine.dir.path())?;
    // The administrator restarts a drained machine in order to add it again.
    let drained = machine.dir.path().join("drained");
    if machine.drained.get().is_some() && disk.stat(&drained).is_ok() {
        disk.remove(&drained)?;
    }
    let metrics = varve_bucket::Metrics::new(&Registry::new());
    let bucket = Bucket::from_store(machine.store.clone(), &BucketConfig::default(), metrics);
    let catalog_config = CatalogConfig {
        max_staleness: HumanDuration::from_millis(500),
        max_pin_duration: HumanDuration::from_millis(4000),
        ..CatalogConfig::default()
    };
    let catalog = Arc::new(Catalog::open(bucket.clone(), clock.clone(), catalog_config)?);
    let local = Arc::new(LocalNetwork::new());
    // The simulated network does not retransmit dropped packets, so keepalives must detect broken
    // connections quickly.
    let rpc = RpcConfig { keepalive: HumanDuration::from_secs(1), ..RpcConfig::default() };
    let pool = Arc::new(Pool::new(rpc, Arc::clone(&local)).with_dialer(TcpStream::connect));
    let config = NodeConfig {
        data_dir: machine.dir.path().to_owned(),
        address: format!("{}:{PORT}", machine.name).parse()?,
        roles: [role.to_owned()].into(),
        cluster: ClusterConfig {
            partitions: PARTITIONS,
            zone: machine.zone.clone(),
            ..ClusterConfig::default()
        },
        host_name: machine.name.clone(),
        ingester_dir: machine.dir.path().join("ingester"),
    };
    let store = Arc::new(BucketTableStore(bucket));
    let deps = Deps { store, pool: Arc::clone(&pool), disk: disk.clone(), clock };
    let cluster = Cluster::open(config, deps).await?;
    let routes = cluster.routes();
    tokio::spawn(serve_local(local, routes.clone(), shutdown.register(0, "grpc")));
    tokio::spawn(serve(TcpListener::bind(("0.0.0.0", PORT)).await?, routes.clone()));
    tokio::spawn(cluster.clone().monitor_network());

    let (member, token) = (cluster.clone(), shutdown.register(2, "cluster"));
    let this_machine = Rc::clone(&machine);
    let role = async {
        let topology = cluster.joined().await?;
        machine.node.set(cluster.node());
        run_role(Process { machine, cluster, topology, routes, pool, catalog, disk, shutdown })
            .await
    };
    tokio::select! {
        biased;
        result = member.run(token) => match result {
            Err(ClusterError::Left(_)) => Ok(()),
            // A drained node that missed its last table versions, or could not save them, sees its
            // removal as an error. No other node may ever be removed while it has its disk.
            Err(ClusterError::Refused(reason))
                if reason.contains("was removed from the cluster")
                    && this_machine.drained.get().is_some_and(|node| reason.starts_with(&format!("node {node} "))) =>
            {
                this_machine.disk.replace(SimDisk::new(0));
                Ok(())
            }
            result => Ok(result?),
        },
        result = role => result,
    }
}

async fn serve(listener: TcpListener, routes: LateRoutes) {
    // The server accepts in-memory pipes but not simulated sockets, so copy between the two.
    let pipes = futures::stream::unfold(listener, |listener| async {
        let pipe = listener.accept().await.map(|(mut socket, _)| {
            let (mut near, far) = duplex(1 << 16);
            tokio::spawn(async move { copy_bidirectional(&mut socket, &mut near).await });
            far
        });
        Some((pipe, listener))
    });
    Server::builder().serve_with_incoming(routes, pipes).await.unwrap();
}

/// Runs the ingester role, configured to seal and ship within seconds.
pub(crate) async fn ingest(process: Process) -> turmoil::Result {
    let Process { machine, cluster, topology, routes, pool, catalog, disk, shutdown } = process;
    let ms = |ms| HumanDuration(Duration::from_millis(ms));
    let config = varve_ingester::Config {
        seal_interval: ms(4000),
        ship_check_interval: ms(1000),
        ship_max_backoff: ms(2000),
        cut_delay: ms(0),
        cut_spread: ms(0),
        shipped_retention: ms(1000),
        wal_segment_size: ByteSize(32 << 10),
        wal_stepped: true,
        wal_retention_size: ByteSize(if machine.retains_wal { 1 << 30 } else { 0 }),
        ..Default::default()
    };
    let deps = varve_ingester::Deps {
        data_dir: machine.dir.path().join("ingester"),
        topology: topology.clone(),
        was_deleted: cluster.has_lost_ingester_dir(),
        cluster: Some(cluster.clone()),
        bucket_isolated: cluster.bucket_isolated(),
        address: cluster.address().clone(),
        pool,
        catalog,
        clock: Arc::new(SimClock),
        disk,
        registry: Registry::new(),
        shutdown: shutdown.register(1, "ingester"),
    };
    let varve_ingester::StartedIngester { routes: services, store, ingester, task } =
        varve_ingester::start(config, deps).await?;
    cluster.claim_ingester_dir().await;
    machine.has_started.set(true);
    let needs_operator = Arc::clone(&machine.needs_operator);
    let reports_growth = Arc::clone(&machine.reports_growth);
    cluster.set_replica_report_fn(move || {
        let (mut report, topology) = (ingester.held(), topology.borrow());
        if reports_growth.load(Ordering::Relaxed) {
            report.active.insert(tenant().to_string(), 1_000_000);
        }
        let mut groups = report.damaged.iter().filter_map(|replica| topology.group_of(*replica));
        let is_stuck = groups.any(|group| group.members.len() == 1 && !group.has_shipped);
        needs_operator.store(is_stuck, Ordering::Relaxed);
        report
    });
    routes.complete(services.add_service(store));
    Ok(task.await??)
}
