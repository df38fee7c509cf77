//! An ingester: opens the log, replays all replicas at once, then hosts what
//! the topology gives to it (`host.rs`) until shutdown.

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
use varve_cluster::{Address, MAX_MESSAGE, Pool, Standing, Topology};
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
use crate::host::Wanted;
use crate::hosted::{Hosted, Opener, is_from_before};
use crate::links::Links;
use crate::metrics::Metrics;
use crate::scope::blocking;

/// Appends that may wait for their partition to be opened before others do.
const WANTED: usize = 256;
/// The part of the disk that spare log segments may take.
const SPARE_SHARE: u64 = 32;

/// What an ingester gets from outside.
pub struct Deps {
    /// Folder for log, seals and scratch files. The ingester has it for itself.
    pub data_dir: PathBuf,
    /// Who hosts which partition; followed as it changes.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// The address by which the topology names this ingester.
    pub address: Address,
    /// The way to other ingesters.
    pub pool: Arc<Pool>,
    /// Where blocks are committed; its bucket is where they are uploaded.
    pub catalog: Arc<Catalog>,
    /// The time.
    pub clock: Arc<dyn Clock>,
    /// Where log and seals are kept. Blocks under construction always are in
    /// real files below `data_dir`.
    pub disk: Arc<dyn Disk>,
    /// Where metrics are registered.
    pub registry: Registry,
    /// Ends the ingester; asked for by it after a fatal error.
    pub shutdown: ShutdownToken,
}

/// An ingester that serves.
pub struct Running {
    /// To be mounted by the binary.
    pub ingest: IngestServer<Ingester>,
    /// To be mounted by the binary.
    pub raft: RaftServer<Ingester>,
    /// To be mounted by the binary.
    pub store: StoreServer<Ingester>,
    /// The ingester itself.
    pub ingester: Ingester,
    /// Ends after the shutdown, when everything is on disk (and, if so set, in
    /// the bucket). An error is one after which the process must not go on.
    pub task: JoinHandle<Result<(), IngesterError>>,
}

/// An ingester; clones are the same one.
#[derive(Clone)]
pub struct Ingester(Arc<Inner>);

/// What the calls share.
pub struct Inner {
    pub(crate) config: Config,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) address: Address,
    /// Those that the topology gives to this ingester, and those of partitions that
    /// have moved and that readers still need.
    pub(crate) replicas: RwLock<BTreeMap<u64, Arc<Hosted>>>,
    /// What the disk has of replicas that the topology does not know yet, or no longer as
    /// those of this ingester.
    pub(crate) unknown: parking_lot::Mutex<BTreeSet<u64>>,
    pub(crate) opener: Opener,
    /// Asks for replicas to be opened.
    pub(crate) wanted: mpsc::Sender<Wanted>,
    pub(crate) log: Arc<SegmentLog>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) disk: DiskGuard,
    pub(crate) admission: Admission,
    pub(crate) metrics: Metrics,
    pub(crate) scratch: PathBuf,
    pub(crate) builders: Arc<Semaphore>,
    pub(crate) uploads: Semaphore,
    /// Held while a block is built and uploaded on a disk that is short.
    pub(crate) one_block: Mutex<()>,
    pub(crate) selects: Arc<Semaphore>,
    /// Ends the links from other ingesters.
    pub(crate) left: CancellationToken,
    /// Ends sealing, shipping and watching.
    pub(crate) stop: CancellationToken,
}

impl Deref for Ingester {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Ingester {
    /// The replicas that are here, in order.
    pub(crate) fn hosted(&self) -> Vec<Arc<Hosted>> {
        self.replicas.read().values().cloned().collect()
    }

    /// Has other replicas lead their groups, as far as they can, and listens to them no
    /// more: appends go on without an election when this ingester stops.
    pub async fn abdicate(&self) {
        let hosted = self.hosted();
        let groups = hosted.iter().filter_map(|hosted| hosted.group.as_ref());
        futures::future::join_all(groups.map(|group| group.abdicate())).await;
        self.left.cancel();
    }

    /// Whether there is something to do about a replica that the disk has: it is this
    /// ingester's, or nobody needs it.
    pub(crate) fn concerns(&self, topology: &Topology, replica: u64) -> bool {
        match topology.group_of(replica) {
            // Where a folder was brought back from a backup, others have taken its place.
            Some(group) => group.member_at(&self.address) == Some(replica),
            None => topology.standing(replica) == Standing::Gone || is_from_before(replica),
        }
    }

    /// Opens what the disk has of replicas that the topology knows, and removes those
    /// that nobody needs any more.
    ///
    /// # Errors
    /// When one of them is corrupt or cannot be read.
    pub(crate) async fn open_known(&self) -> Result<Vec<Arc<Hosted>>> {
        let topology = Arc::clone(&self.topology.borrow());
        let mut known = self.unknown.lock().clone();
        known.retain(|replica| self.concerns(&topology, *replica));
        let mut wanted = Vec::new();
        for &replica in &known {
            match topology.standing(replica) {
                Standing::Gone => self.opener.remove(replica).await?,
                _ => wanted.push((replica, topology.group_of(replica).cloned())),
            }
        }
        let opened = self.opener.open(&self.config, wanted).await?;
        self.replicas.write().extend(opened.iter().map(|h| (h.replica, Arc::clone(h))));
        // Not before: what is in neither is taken to hold nothing.
        self.unknown.lock().retain(|replica| !known.contains(replica));
        Ok(opened)
    }
}

/// Opens log and partitions (returns when all is replayed), and starts sealing
/// and shipping.
///
/// # Errors
/// When log or seals are corrupt or cannot be read, or a setting is wrong.
pub fn start(config: Config, deps: Deps) -> BoxFuture<'static, Result<Running, IngesterError>> {
    Box::pin(async move {
        config.validate().map_err(IngesterError::Config)?;
        let lock = lock_folder(&deps.data_dir)?;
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
            let space = space.map_err(IngesterError::io("look at", &deps.data_dir))?;
            // Room on a small disk is dearer than quick segments.
            let spare = usize::try_from(space.total / SPARE_SHARE / config.log_segment.0);
            let defaults = SegmentLogConfig::default();
            let settings = SegmentLogConfig {
                spare_segments: defaults.spare_segments.min(spare.unwrap_or(usize::MAX)),
                segment_bytes: config.log_segment.0,
                queue_bytes: usize::try_from(config.log_queue.0).unwrap_or(usize::MAX),
                stepped: config.log_stepped,
                metrics: varve_wal::Metrics::new(&deps.registry)?,
                ..defaults
            };
            let (disk, dir) = (Arc::clone(&deps.disk), deps.data_dir.join("log"));
            blocking("opening the log", move || Ok(SegmentLog::open(disk, &dir, settings)?)).await?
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
        let (wanted, asked) = mpsc::channel(WANTED);
        let ingester = Ingester(Arc::new(Inner {
            admission: Admission::new(&config),
            disk: DiskGuard::new(config.disk_high_water),
            builders: Arc::new(Semaphore::new(config.build_concurrency)),
            uploads: Semaphore::new(config.upload_concurrency),
            one_block: Mutex::default(),
            selects: Arc::new(Semaphore::new(config.select_concurrency)),
            config,
            topology: deps.topology,
            address: deps.address,
            replicas: RwLock::default(),
            unknown: parking_lot::Mutex::new(unknown),
            opener,
            wanted,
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
        let task = tokio::spawn(run(ingester.clone(), asked, lock, deps.shutdown));
        let ingest = IngestServer::new(ingester.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let raft = RaftServer::new(ingester.clone()).max_decoding_message_size(MAX_MESSAGE);
        let store = StoreServer::new(ingester.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        Ok(Running { ingest, raft, store, ingester, task })
    })
}

/// Makes sure that no other process works in the folder, for as long as the
/// file is open. The lock goes with the process, however it ends.
fn lock_folder(dir: &Path) -> Result<File> {
    // Durable, also those above it: log and seals stand in it.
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

/// Works in the background until shutdown or a fatal error; then gives up the
/// folder.
async fn run(
    ingester: Ingester,
    wanted: mpsc::Receiver<Wanted>,
    lock: File,
    shutdown: ShutdownToken,
) -> Result<()> {
    let done = work(&ingester, wanted, &shutdown).await;
    for hosted in ingester.hosted() {
        hosted.close().await;
    }
    let log = Arc::clone(&ingester.log);
    let closed = blocking("closing the log", move || {
        log.close();
        Ok(())
    });
    let closed = closed.await;
    drop(lock);
    done.and(closed)
}

async fn work(
    ingester: &Ingester,
    wanted: mpsc::Receiver<Wanted>,
    shutdown: &ShutdownToken,
) -> Result<()> {
    let mut background: JoinSet<Result<()>> = JoinSet::new();
    let stop = &ingester.stop;
    let watching = stop.clone().run_until_cancelled_owned(ingester.clone().watch_disk());
    let relieving = stop.clone().run_until_cancelled_owned(ingester.clone().relief_loop());
    background.spawn(watching.map(|_| Ok(())));
    background.spawn(relieving.map(|_| Ok(())));
    background.spawn(ingester.clone().host(wanted));
    let cut_off = |_| Err(IngesterError::CutOff("work in the background"));
    let mut ended = tokio::select! {
        biased;
        () = shutdown.cancelled() => Ok(()),
        error = ingester.log.fatal() => Err(IngesterError::Log(error)),
        // None of it ends by itself, but for a failure.
        Some(one) = background.join_next() => one.unwrap_or_else(cut_off),
    };
    stop.cancel();
    while let Some(one) = background.join_next().await {
        ended = ended.and(one.unwrap_or_else(cut_off));
    }
    if let Err(error) = ended {
        // When the log fails partitions do, too, and one of them may have said so first.
        let error = ingester.log.fatal().now_or_never().map_or(error, IngesterError::Log);
        tracing::error!(%error, "ingester cannot go on");
        shutdown.fail(&error);
        return Err(error);
    }
    if ingester.config.ship_on_shutdown {
        for hosted in ingester.hosted() {
            if let Err(error) = ingester.ship_all(&hosted).await {
                tracing::warn!(partition = hosted.id, %error, "ship before the end");
            }
        }
    }
    Ok(())
}
