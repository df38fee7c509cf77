//! A simulated process: a node of the cluster, wired as the binary wires it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use prometheus::Registry;
use tempfile::TempDir;
use tokio::io::{copy_bidirectional, duplex};
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::transport::Server;
use turmoil::net::{TcpListener, TcpStream};
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig};
use varve_cluster::{
    Cluster, ClusterConfig, ClusterError, Deps, LateRoutes, LocalNetwork, NodeConfig, Pool,
    RpcConfig, Topology, serve_local,
};
use varve_disk::{Disk, SimDisk};
use varve_model::WINDOW_MS;
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::{Clock, Shutdown};
use varve_testkit::FaultyStore;

use crate::table_store::ClusterFolder;

pub(crate) const PARTITIONS: u32 = 3;
const PORT: u16 = 9095;
/// When a schedule begins: a window ends within it.
const BEGIN_MS: i64 = 238_889 * WINDOW_MS - 20_000;

/// The time of the simulation.
pub(crate) struct SimClock;

impl Clock for SimClock {
    fn now_ms(&self) -> i64 {
        BEGIN_MS + turmoil::sim_elapsed().unwrap_or_default().as_millis() as i64
    }

    fn monotonic(&self) -> std::time::Instant {
        tokio::time::Instant::now().into_std()
    }
}

/// What outlives a process.
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) disk: RefCell<SimDisk>,
    pub(crate) is_full: Cell<bool>,
    /// Its way to the bucket.
    pub(crate) store: Arc<FaultyStore>,
    /// The node that its process is, once that has joined.
    pub(crate) node: Cell<Option<u64>>,
    /// Whether its log keeps what is sealed for replicas that were away.
    pub(crate) retains_log: bool,
    /// The data folder; only blocks under construction are real files.
    pub(crate) dir: TempDir,
}

impl Machine {
    /// Others take all the room that is left on its disk, or give it back.
    pub(crate) fn fill(&self, is_full: bool) {
        let disk = self.disk.borrow();
        disk.set_capacity(if is_full { disk.used() } else { u64::MAX });
        self.is_full.set(is_full);
    }
}

/// What the roles of a process that has joined are built from.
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

/// Runs a process with one role until it leaves the cluster, or something is wrong.
pub(crate) async fn run(
    machine: Rc<Machine>,
    role: &str,
    work: impl AsyncFnOnce(Process) -> turmoil::Result,
) -> turmoil::Result {
    let (clock, shutdown) = (Arc::new(SimClock), Shutdown::new());
    let disk = Arc::new(machine.disk.borrow().reboot());
    disk.create_dir_all(machine.dir.path())?;
    let metrics = varve_bucket::Metrics::new(&Registry::new());
    let bucket = Bucket::from_store(machine.store.clone(), &BucketConfig::default(), metrics);
    let quick = CatalogConfig { fresh_ms: 500, pin_ms: 4000, ..CatalogConfig::default() };
    let catalog = Arc::new(Catalog::open(bucket.clone(), clock.clone(), quick)?);
    let local = Arc::new(LocalNetwork::new());
    // What this network drops is not sent again, so only a new connection helps.
    let rpc = RpcConfig { keepalive: HumanDuration::from_secs(1), ..RpcConfig::default() };
    let pool = Arc::new(Pool::new(rpc, Arc::clone(&local)).with_dialer(TcpStream::connect));
    let config = NodeConfig {
        data_dir: machine.dir.path().to_owned(),
        address: format!("{}:{PORT}", machine.name).parse()?,
        roles: [role.to_owned()].into(),
        cluster: ClusterConfig { partitions: PARTITIONS, ..ClusterConfig::default() },
    };
    let store = Arc::new(ClusterFolder(bucket));
    let deps = Deps { store, pool: Arc::clone(&pool), disk: disk.clone(), clock };
    let cluster = Cluster::open(config, deps).await?;
    let routes = cluster.routes();
    tokio::spawn(serve_local(local, routes.clone(), shutdown.register(0, "grpc")));
    tokio::spawn(serve(TcpListener::bind(("0.0.0.0", PORT)).await?, routes.clone()));

    let (member, token) = (cluster.clone(), shutdown.register(2, "cluster"));
    let own = Rc::clone(&machine);
    let role = async {
        let topology = cluster.joined().await?;
        machine.node.set(cluster.node());
        work(Process { machine, cluster, topology, routes, pool, catalog, disk, shutdown }).await
    };
    tokio::select! {
        biased;
        ended = member.run(token) => match ended {
            Err(ClusterError::Left(_)) => Ok(()),
            // A disk that was full during a drain does not know that its node has left.
            Err(ClusterError::Refused(why)) if why.contains("start with another data folder") => {
                own.disk.replace(SimDisk::new(0));
                Ok(())
            }
            ended => Ok(ended?),
        },
        ended = role => ended,
    }
}

async fn serve(listener: TcpListener, routes: LateRoutes) {
    // The server takes pipes, but no simulated sockets.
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

/// The role of an ingester, which seals and ships within seconds.
pub(crate) async fn ingest(process: Process) -> turmoil::Result {
    let Process { machine, cluster, topology, routes, pool, catalog, disk, shutdown } = process;
    let ms = |ms| HumanDuration(Duration::from_millis(ms));
    let config = varve_ingester::Config {
        seal_interval: ms(4000),
        ship_check_interval: ms(1000),
        ship_max_backoff: ms(2000),
        cut_delay: ms(0),
        cut_spread: ms(0),
        hold: ms(1000),
        log_segment: ByteSize(32 << 10),
        log_stepped: true,
        retained_log: ByteSize(if machine.retains_log { 1 << 30 } else { 0 }),
        ..Default::default()
    };
    let deps = varve_ingester::Deps {
        data_dir: machine.dir.path().join("ingester"),
        topology,
        address: cluster.address().clone(),
        pool,
        catalog,
        clock: Arc::new(SimClock),
        disk,
        registry: Registry::new(),
        shutdown: shutdown.register(1, "ingester"),
    };
    let varve_ingester::Running { ingest, raft, store, ingester, task } =
        varve_ingester::start(config, deps).await?;
    cluster.set_held(move || ingester.held());
    routes.complete(Routes::new(ingest).add_service(raft).add_service(store));
    Ok(task.await??)
}
