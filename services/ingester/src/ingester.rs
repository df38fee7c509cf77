//! Ingester startup and shutdown. The ingester opens the WAL, replays all replicas concurrently,
//! and then hosts the partitions that the topology assigns to it (`host.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use prometheus::{PullingGauge, Registry};
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use varve_bucket::Catalog;
use varve_cluster::{Address, Cluster, MAX_MESSAGE, Pool, Topology};
use varve_disk::{Disk, RealDisk};
use varve_head::{HeadError, SealLimiter};
use varve_raft::Host;
use varve_runtime::memory::{MemoryPool, MemoryUse};
use varve_runtime::{Clock, FairSemaphore, RateLimitedLog, ShutdownToken};
use varve_wal::{SegmentLog, SegmentLogConfig};
use varve_wire::v1::consensus_server::ConsensusServer;
use varve_wire::v1::ingest_server::IngestServer;
use varve_wire::v1::store_server::StoreServer;

use crate::Config;
use crate::admission::Admission;
use crate::confirm::CatalogReads;
use crate::disk::DiskGuard;
use crate::error::{IngesterError, Result};
use crate::final_ship::FinalShipmentState;
use crate::host::OpenRequest;
use crate::hosted::{HostedReplica, Opener};
use crate::links::Links;
use crate::metrics::Metrics;
use crate::quarantine::Quarantine;
use crate::recovery::Recovery;
use crate::scope::blocking;
use crate::series_memory::SeriesMemoryState;
use crate::shipped_reads::ShippedReads;
use crate::unopened::Unopened;

/// Capacity of the queue of requests to open replicas.
const OPEN_QUEUE_LEN: usize = 256;
/// Divisor for the share of the disk that spare WAL segments may use, which is at most 1/32.
const SPARE_SEGMENT_DIVISOR: u64 = 32;
/// Name of the parent of the replicas' directories.
const REPLICAS_DIR: &str = "partitions";

/// The dependencies of an ingester.
pub struct Deps {
    /// Directory for the WAL, seals and scratch files. The ingester locks it for exclusive use.
    pub data_dir: PathBuf,
    /// Whether `data_dir` has held replicas, and was then deleted or emptied.
    pub was_deleted: bool,
    /// The cluster in which a rollback of the bucket is recorded. Without it, a rollback is only logged.
    pub cluster: Option<Cluster>,
    /// The assignment of partitions to ingesters, updated as it changes.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// This ingester's address in the topology.
    pub address: Address,
    /// Connections to other ingesters.
    pub pool: Arc<Pool>,
    /// The catalog that blocks are committed to. Blocks are uploaded to its bucket.
    pub catalog: Arc<Catalog>,
    /// Whether this node cannot reach the bucket while other nodes can. The ingester then transfers
    /// its leaderships, so that other nodes ship its partitions.
    pub bucket_isolated: watch::Receiver<bool>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Storage for the WAL and seals. Blocks under construction always use real files in
    /// `data_dir`.
    pub disk: Arc<dyn Disk>,
    /// The registry for the ingester's metrics.
    pub registry: Registry,
    /// Stops the ingester. The ingester itself requests a shutdown after a fatal error.
    pub shutdown: ShutdownToken,
}

/// A running ingester and its gRPC services.
pub struct StartedIngester {
    /// The `Ingest` and `Consensus` services.
    pub routes: Routes,
    /// The `Store` service, for a process without a store-gateway.
    pub store: StoreServer<Ingester>,
    /// A handle to the ingester.
    pub ingester: Ingester,
    /// Completes after shutdown, once all data is on disk and the final shipment has
    /// ended. An error is fatal for the process.
    pub task: JoinHandle<Result<(), IngesterError>>,
}

/// A cloneable handle to an ingester.
#[derive(Clone)]
pub struct Ingester(Arc<Inner>);

/// State shared by all handles of an ingester.
pub struct Inner {
    pub(crate) config: Config,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) address: Address,
    /// The open replicas. This includes replicas of moved partitions that readers still need.
    pub(crate) replicas: RwLock<BTreeMap<u64, Arc<HostedReplica>>>,
    /// The replicas that are on disk but not open. If both are needed, lock `replicas` first.
    pub(crate) unopened: parking_lot::Mutex<BTreeMap<u64, Unopened>>,
    /// The reach that each tenant needs before its waiting appends can proceed.
    pub(crate) required_reach: parking_lot::Mutex<BTreeMap<String, u32>>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) quarantine: Arc<Quarantine>,
    pub(crate) bucket_isolated: watch::Receiver<bool>,
    pub(crate) opener: Opener,
    /// Sends requests to open replicas.
    pub(crate) open_requests: mpsc::Sender<OpenRequest>,
    pub(crate) log: Arc<SegmentLog>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) disk: DiskGuard,
    pub(crate) admission: Admission,
    pub(crate) series_memory: SeriesMemoryState,
    pub(crate) links: Arc<Links>,
    pub(crate) metrics: Metrics,
    pub(crate) scratch: PathBuf,
    pub(crate) builders: Arc<Semaphore>,
    pub(crate) uploads: Semaphore,
    /// A lock that allows only one block to be built and uploaded at a time. It is used only under
    /// disk pressure.
    pub(crate) single_build: Mutex<()>,
    /// Limits the log lines about replicas that cannot be opened, which every beacon retries.
    pub(crate) open_log: RateLimitedLog,
    /// Notified when a replica is found to be damaged.
    pub(crate) damage_found: tokio::sync::Notify,
    pub(crate) catalog_reads: CatalogReads,
    pub(crate) shipped_reads: ShippedReads,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) selects: Arc<FairSemaphore>,
    /// The slots of the reads that return no samples. They limit the number of blocking threads.
    pub(crate) lookups: Arc<FairSemaphore>,
    /// The budget for the snapshots of in-flight reads.
    pub(crate) read_memory: MemoryPool,
    /// Whether the ingester is transferring its leaderships before a shutdown.
    pub(crate) is_stopping: AtomicBool,
    /// Whether the ingester has stopped with no unshipped samples on its disk.
    stopped_empty: AtomicBool,
    pub(crate) final_shipment: FinalShipmentState,
    /// Closes incoming Raft streams from other ingesters.
    pub(crate) left: CancellationToken,
    /// Stops sealing, shipping and disk monitoring.
    pub(crate) stop: CancellationToken,
}

impl Deref for Ingester {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Ingester {
    /// Returns the open replicas, ordered by number.
    pub(crate) fn hosted(&self) -> Vec<Arc<HostedReplica>> {
        self.replicas.read().values().cloned().collect()
    }

    /// Returns the open replicas and the IDs of the unopened replicas. A replica that is being
    /// opened or closed appears in at least one of the two.
    pub(crate) fn local_replicas(&self) -> (Vec<Arc<HostedReplica>>, BTreeSet<u64>) {
        let open = self.replicas.read();
        (open.values().cloned().collect(), self.unopened.lock().keys().copied().collect())
    }

    /// Returns whether the ingester has stopped with no unshipped samples on its disk.
    pub fn has_stopped_empty(&self) -> bool {
        self.stopped_empty.load(Ordering::SeqCst)
    }

    /// Transfers leadership to other replicas where possible and closes incoming Raft streams.
    /// Appends then continue without an election when this ingester stops.
    pub async fn abdicate(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        let hosted = self.hosted();
        let groups = hosted.iter().filter_map(|hosted| hosted.group.as_ref());
        futures::future::join_all(groups.map(|group| group.abdicate())).await;
        self.left.cancel();
    }
}

/// Opens the WAL and the partitions, waits for replay to finish, and starts sealing and shipping.
///
/// # Errors
/// Fails if a setting is invalid or the WAL cannot be opened. Also fails if files are damaged and no
/// other ingester can take over.
pub fn start(
    config: Config,
    deps: Deps,
) -> BoxFuture<'static, Result<StartedIngester, IngesterError>> {
    Box::pin(async move {
        config.validate().map_err(IngesterError::Config)?;
        let lock = lock_data_dir(&deps.data_dir)?;
        let scratch = deps.data_dir.join("scratch");
        match std::fs::remove_dir_all(&scratch) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(IngesterError::io("empty", &scratch)(error));
            }
            _ => {}
        }
        std::fs::create_dir_all(&scratch).map_err(IngesterError::io("create", &scratch))?;
        let (log, unopened, quarantine) = recover(&config, &deps).await?;
        let links = Arc::new(Links::new(deps.topology.clone(), Arc::clone(&deps.pool)));
        let raft_metrics = varve_raft::Metrics::new(&deps.registry)?;
        let series_memory = SeriesMemoryState::new(&config, &deps.data_dir, &deps.registry)?;
        let open_samples = config.seal_memory_threshold.0;
        let opener = Opener {
            series_memory: series_memory.pool.clone(),
            marker_memory: series_memory.marker_pool(),
            open_samples: MemoryPool::of_process(MemoryUse::OpenSamples, open_samples),
            seals: SealLimiter::default(),
            dir: deps.data_dir.join(REPLICAS_DIR),
            disk: Arc::clone(&deps.disk),
            log: Arc::clone(&log),
            clock: Arc::clone(&deps.clock),
            metrics: varve_head::Metrics::new(&deps.registry)?,
            raft: Host::new(
                Arc::clone(&log),
                links.clone(),
                config.election_timeout.0,
                raft_metrics,
            ),
        };
        let read_memory =
            MemoryPool::of_process(MemoryUse::HeadReads, config.max_inflight_read_bytes.0);
        let reads = read_memory.clone();
        deps.registry.register(Box::new(PullingGauge::new(
            "varve_ingester_inflight_read_bytes",
            "Memory reserved by in-flight reads of the heads, in bytes.",
            Box::new(move || reads.used() as f64),
        )?))?;
        let (open_requests, open_receiver) = mpsc::channel(OPEN_QUEUE_LEN);
        let ingester = Ingester(Arc::new(Inner {
            admission: Admission::new(&config),
            series_memory,
            links,
            disk: DiskGuard::new(config.disk_high_watermark),
            builders: Arc::new(Semaphore::new(config.build_concurrency)),
            uploads: Semaphore::new(config.upload_concurrency),
            single_build: Mutex::default(),
            damage_found: tokio::sync::Notify::new(),
            open_log: RateLimitedLog::new(std::time::Duration::from_secs(10)),
            selects: FairSemaphore::new(config.select_concurrency, usize::MAX),
            lookups: FairSemaphore::new(config.select_concurrency, usize::MAX),
            read_memory,
            config,
            topology: deps.topology,
            address: deps.address,
            replicas: RwLock::default(),
            unopened: parking_lot::Mutex::new(unopened),
            required_reach: parking_lot::Mutex::default(),
            pool: deps.pool,
            quarantine: Arc::new(quarantine),
            bucket_isolated: deps.bucket_isolated,
            opener,
            open_requests,
            log,
            catalog: deps.catalog,
            catalog_reads: CatalogReads::default(),
            shipped_reads: ShippedReads::default(),
            cluster: deps.cluster,
            clock: deps.clock,
            metrics: Metrics::new(&deps.registry)?,
            scratch,
            is_stopping: AtomicBool::new(false),
            stopped_empty: AtomicBool::new(false),
            final_shipment: FinalShipmentState::default(),
            left: CancellationToken::new(),
            stop: CancellationToken::new(),
        }));
        let is_only_ingester = ingester.topology.borrow().ingesters().len() <= 1;
        for opened in ingester.resolve_unopened().await {
            match opened {
                Err(error) if is_only_ingester && error.is_damage() => {
                    let dir = ingester.opener.dir.display();
                    let cause = format!("sealed files in {dir} are corrupt or missing: {error}");
                    return Err(IngesterError::OnlyReplicaLost(cause));
                }
                Err(error @ IngesterError::Head(HeadError::Format { .. })) => return Err(error),
                // Other replicas take over from a damaged one, and all other failures are retried.
                _ => {}
            }
        }
        ingester.watch_disk_once();
        ingester.restore_baselines();
        let task = tokio::spawn(run(ingester.clone(), open_receiver, lock, deps.shutdown));
        let ingest = IngestServer::new(ingester.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let consensus =
            ConsensusServer::new(ingester.clone()).max_decoding_message_size(MAX_MESSAGE);
        let store = StoreServer::new(ingester.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let routes = Routes::new(ingest).add_service(consensus);
        Ok(StartedIngester { routes, store, ingester, task })
    })
}

/// Opens the WAL and the quarantine directory, and finds the replicas on disk.
async fn recover(
    config: &Config,
    deps: &Deps,
) -> Result<(Arc<SegmentLog>, BTreeMap<u64, Unopened>, Quarantine)> {
    let space = deps.disk.space(&deps.data_dir);
    let space = space.map_err(IngesterError::io("read the disk usage of", &deps.data_dir))?;
    // On a small disk, free space matters more than fast segment reuse.
    let spare = usize::try_from(space.total / SPARE_SEGMENT_DIVISOR / config.wal_segment_size.0);
    let defaults = SegmentLogConfig::default();
    let settings = SegmentLogConfig {
        spare_segments: defaults.spare_segments.min(spare.unwrap_or(usize::MAX)),
        segment_bytes: config.wal_segment_size.0,
        queue_bytes: usize::try_from(config.wal_queue_size.0).unwrap_or(usize::MAX),
        stepped: config.wal_stepped,
        metrics: varve_wal::Metrics::new(&deps.registry)?,
        ..defaults
    };
    let (disk, clock, dir) =
        (Arc::clone(&deps.disk), Arc::clone(&deps.clock), deps.data_dir.clone());
    let (topology, address) = (Arc::clone(&deps.topology.borrow()), deps.address.clone());
    let was_deleted = deps.was_deleted;
    blocking("opening the WAL", move || {
        let quarantine = Quarantine::open(Arc::clone(&disk), clock, dir.join("quarantine"));
        let recovery = Recovery {
            disk: &disk,
            wal_dir: &dir.join("log"),
            replicas_dir: &dir.join(REPLICAS_DIR),
            quarantine: &quarantine,
            topology: &topology,
            address: &address,
            was_deleted,
        };
        let (log, unopened) = recovery.run(settings)?;
        Ok((log, unopened, quarantine))
    })
    .await
}

/// Locks the data directory against other processes for as long as the returned file is open. The
/// lock is released when the process exits for any reason.
fn lock_data_dir(dir: &Path) -> Result<File> {
    // The WAL and seals are stored here, so the directory and its parents must be durable.
    RealDisk.create_dir_all(dir).map_err(IngesterError::io("create", dir))?;
    let path = dir.join("LOCK");
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(IngesterError::io("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(IngesterError::InUse(dir.to_owned())),
        Err(TryLockError::Error(error)) => Err(IngesterError::io("lock", &path)(error)),
    }
}

/// Runs the background tasks until shutdown or a fatal error, then releases the data directory.
async fn run(
    ingester: Ingester,
    open_requests: mpsc::Receiver<OpenRequest>,
    lock: File,
    shutdown: ShutdownToken,
) -> Result<()> {
    let done = work(&ingester, open_requests, &shutdown).await;
    let mut is_empty = done.is_ok() && ingester.unopened.lock().is_empty();
    for hosted in ingester.hosted() {
        hosted.close().await;
        is_empty = is_empty && ingester.opener.is_closed_empty(&hosted).await;
    }
    ingester.stopped_empty.store(is_empty, Ordering::SeqCst);
    let log = Arc::clone(&ingester.log);
    let closed = blocking("closing the WAL", move || {
        log.close();
        Ok(())
    });
    let closed = closed.await;
    drop(lock);
    done.and(closed)
}

async fn work(
    ingester: &Ingester,
    open_requests: mpsc::Receiver<OpenRequest>,
    shutdown: &ShutdownToken,
) -> Result<()> {
    let mut background: JoinSet<Result<()>> = JoinSet::new();
    let stop = &ingester.stop;
    for task in [
        ingester.clone().watch_disk().boxed(),
        ingester.clone().disk_pressure_loop().boxed(),
        ingester.clone().run_raft_timers().boxed(),
        ingester.clone().expire_quarantine().boxed(),
        ingester.clone().scrub_loop().boxed(),
        ingester.clone().watch_series_memory().boxed(),
    ] {
        background.spawn(stop.clone().run_until_cancelled_owned(task).map(|_| Ok(())));
    }
    background.spawn(ingester.clone().host(open_requests));
    let interrupted = |_| Err(IngesterError::Interrupted("background task"));
    let mut ended = tokio::select! {
        biased;
        () = shutdown.cancelled() => Ok(()),
        error = ingester.log.fatal() => Err(IngesterError::Log(error)),
        // A background task only ends if it fails.
        Some(one) = background.join_next() => one.unwrap_or_else(interrupted),
    };
    stop.cancel();
    while let Some(one) = background.join_next().await {
        ended = ended.and(one.unwrap_or_else(interrupted));
    }
    if let Err(error) = ended {
        // A WAL failure also fails the partitions. Report the root cause even if a partition failed
        // first.
        let error = ingester.log.fatal().now_or_never().map_or(error, IngesterError::Log);
        tracing::error!(%error, "ingester failed, shutting down");
        shutdown.fail(&error);
        return Err(error);
    }
    ingester.ship_before_shutdown().await;
    Ok(())
}
