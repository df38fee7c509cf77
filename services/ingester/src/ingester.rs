//! Ingester startup and shutdown. The ingester opens the WAL, replays all replicas concurrently,
//! and then hosts the partitions that the topology assigns to it (`host.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use prometheus::Registry;
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use varve_bucket::Catalog;
use varve_cluster::{Address, MAX_MESSAGE, Pool, ReplicaState, Topology};
use varve_disk::{Disk, RealDisk};
use varve_raft::Timing;
use varve_runtime::{Clock, ShutdownToken};
use varve_wal::{SegmentLog, SegmentLogConfig};
use varve_wire::v1::ingest_server::IngestServer;
use varve_wire::v1::raft_server::RaftServer;
use varve_wire::v1::store_server::StoreServer;

use crate::Config;
use crate::admission::Admission;
use crate::disk::DiskGuard;
use crate::error::{IngesterError, Result};
use crate::host::OpenRequest;
use crate::hosted::{HostedReplica, Opener, is_legacy_replica};
use crate::links::Links;
use crate::metrics::Metrics;
use crate::scope::blocking;

/// Capacity of the queue of requests to open replicas.
const OPEN_QUEUE_LEN: usize = 256;
/// Divisor for the share of the disk that spare WAL segments may use, which is at most 1/32.
const SPARE_SEGMENT_DIVISOR: u64 = 32;

/// The dependencies of an ingester.
pub struct Deps {
    /// Directory for the WAL, seals and scratch files. The ingester locks it for exclusive use.
    pub data_dir: PathBuf,
    /// The assignment of partitions to ingesters, updated as it changes.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// This ingester's address in the topology.
    pub address: Address,
    /// Connections to other ingesters.
    pub pool: Arc<Pool>,
    /// The catalog that blocks are committed to. Blocks are uploaded to its bucket.
    pub catalog: Arc<Catalog>,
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
    /// The `Ingest` service, for the binary to mount.
    pub ingest: IngestServer<Ingester>,
    /// The `Raft` service, for the binary to mount.
    pub raft: RaftServer<Ingester>,
    /// The `Store` service, for the binary to mount.
    pub store: StoreServer<Ingester>,
    /// A handle to the ingester.
    pub ingester: Ingester,
    /// Completes after shutdown, once all data is on disk (and in the bucket, if `ship_on_shutdown`
    /// is set). An error is fatal for the process.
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
    /// Replicas on disk that the topology does not list yet, or no longer assigns to this ingester.
    pub(crate) unknown: parking_lot::Mutex<BTreeSet<u64>>,
    pub(crate) opener: Opener,
    /// Sends requests to open replicas.
    pub(crate) open_requests: mpsc::Sender<OpenRequest>,
    pub(crate) log: Arc<SegmentLog>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) disk: DiskGuard,
    pub(crate) admission: Admission,
    pub(crate) metrics: Metrics,
    pub(crate) scratch: PathBuf,
    pub(crate) builders: Arc<Semaphore>,
    pub(crate) uploads: Semaphore,
    /// A lock that allows only one block to be built and uploaded at a time. It is used only under
    /// disk pressure.
    pub(crate) single_build: Mutex<()>,
    pub(crate) selects: Arc<Semaphore>,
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

    /// Transfers leadership to other replicas where possible and closes incoming Raft streams.
    /// Appends then continue without an election when this ingester stops.
    pub async fn abdicate(&self) {
        let hosted = self.hosted();
        let groups = hosted.iter().filter_map(|hosted| hosted.group.as_ref());
        futures::future::join_all(groups.map(|group| group.abdicate())).await;
        self.left.cancel();
    }

    /// Returns whether a replica on disk is either assigned to this ingester or no longer needed.
    pub(crate) fn is_resolved(&self, topology: &Topology, replica: u64) -> bool {
        match topology.group_of(replica) {
            // The group may no longer list this replica: it is replaced if the data directory was
            // restored from a backup.
            Some(group) => group.member_at(&self.address) == Some(replica),
            None => {
                topology.replica_state(replica) == ReplicaState::Gone || is_legacy_replica(replica)
            }
        }
    }

    /// Opens the replicas on disk that the topology lists, and deletes replicas that are no longer
    /// needed.
    ///
    /// # Errors
    /// Fails if any replica is corrupt or unreadable.
    pub(crate) async fn open_known(&self) -> Result<Vec<Arc<HostedReplica>>> {
        let topology = Arc::clone(&self.topology.borrow());
        let mut known = self.unknown.lock().clone();
        known.retain(|replica| self.is_resolved(&topology, *replica));
        let mut to_open = Vec::new();
        for &replica in &known {
            match topology.replica_state(replica) {
                ReplicaState::Gone => self.opener.remove(replica).await?,
                _ => to_open.push((replica, topology.group_of(replica).cloned())),
            }
        }
        let opened = self.opener.open(&self.config, to_open).await?;
        self.replicas.write().extend(opened.iter().map(|h| (h.replica, Arc::clone(h))));
        // Remove the replicas from `unknown` only after opening them. A replica that is neither
        // open nor in `unknown` is reported as empty.
        self.unknown.lock().retain(|replica| !known.contains(replica));
        Ok(opened)
    }
}

/// Opens the WAL and the partitions, waits for replay to finish, and starts sealing and shipping.
///
/// # Errors
/// Fails if a setting is invalid, or if the WAL or a seal is corrupt or unreadable.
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
        let log = {
            let space = deps.disk.space(&deps.data_dir);
            let space =
                space.map_err(IngesterError::io("read the disk usage of", &deps.data_dir))?;
            // On a small disk, free space matters more than fast segment reuse.
            let spare =
                usize::try_from(space.total / SPARE_SEGMENT_DIVISOR / config.wal_segment_size.0);
            let defaults = SegmentLogConfig::default();
            let settings = SegmentLogConfig {
                spare_segments: defaults.spare_segments.min(spare.unwrap_or(usize::MAX)),
                segment_bytes: config.wal_segment_size.0,
                queue_bytes: usize::try_from(config.wal_queue_size.0).unwrap_or(usize::MAX),
                stepped: config.wal_stepped,
                metrics: varve_wal::Metrics::new(&deps.registry)?,
                ..defaults
            };
            let (disk, dir) = (Arc::clone(&deps.disk), deps.data_dir.join("log"));
            blocking("opening the WAL", move || Ok(SegmentLog::open(disk, &dir, settings)?)).await?
        };
        let opener = Opener {
            dir: deps.data_dir.join("partitions"),
            disk: Arc::clone(&deps.disk),
            log: Arc::clone(&log),
            clock: Arc::clone(&deps.clock),
            metrics: varve_head::Metrics::new(&deps.registry)?,
            links: Arc::new(Links::new(deps.topology.clone(), deps.pool)),
            timing: Timing::new(config.election_timeout.0),
            retained: Arc::default(),
        };
        let on_disk = log.partitions().into_iter().map(u64::from);
        let unknown = on_disk.filter(|replica| opener.has(*replica)).collect();
        let (open_requests, open_receiver) = mpsc::channel(OPEN_QUEUE_LEN);
        let ingester = Ingester(Arc::new(Inner {
            admission: Admission::new(&config),
            disk: DiskGuard::new(config.disk_high_watermark),
            builders: Arc::new(Semaphore::new(config.build_concurrency)),
            uploads: Semaphore::new(config.upload_concurrency),
            single_build: Mutex::default(),
            selects: Arc::new(Semaphore::new(config.select_concurrency)),
            config,
            topology: deps.topology,
            address: deps.address,
            replicas: RwLock::default(),
            unknown: parking_lot::Mutex::new(unknown),
            opener,
            open_requests,
            log,
            catalog: deps.catalog,
            clock: deps.clock,
            metrics: Metrics::new(&deps.registry)?,
            scratch,
            left: CancellationToken::new(),
            stop: CancellationToken::new(),
        }));
        ingester.open_known().await?;
        ingester.watch_disk_once();
        let task = tokio::spawn(run(ingester.clone(), open_receiver, lock, deps.shutdown));
        let ingest = IngestServer::new(ingester.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let raft = RaftServer::new(ingester.clone()).max_decoding_message_size(MAX_MESSAGE);
        let store = StoreServer::new(ingester.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        Ok(StartedIngester { ingest, raft, store, ingester, task })
    })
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
    for hosted in ingester.hosted() {
        hosted.close().await;
    }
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
    let watching = stop.clone().run_until_cancelled_owned(ingester.clone().watch_disk());
    let disk_pressure_task =
        stop.clone().run_until_cancelled_owned(ingester.clone().disk_pressure_loop());
    background.spawn(watching.map(|_| Ok(())));
    background.spawn(disk_pressure_task.map(|_| Ok(())));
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
    if ingester.config.ship_on_shutdown {
        for hosted in ingester.hosted() {
            if let Err(error) = ingester.ship_all(&hosted).await {
                tracing::warn!(partition = hosted.id, %error, "failed to ship partition during shutdown");
            }
        }
    }
    Ok(())
}
