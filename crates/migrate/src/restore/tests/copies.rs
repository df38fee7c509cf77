//! Backups and plain copies that run while the original bucket changes.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::{FutureExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use ulid::Ulid;
use varve_backup::{Backup, Keep, Progress};
use varve_testkit::FaultyStore;

use super::history::{HOUR_MS, History};
use super::site::{ShippingRoles, bucket};

/// Returns the paths of the objects in a directory and its subdirectories, sorted.
pub(super) async fn paths(store: &InMemory, dir: &str) -> Vec<Path> {
    store.list(Some(&dir.into())).map_ok(|object| object.location).try_collect().await.unwrap()
}

/// A backup that is paused between two requests.
struct RunningBackup {
    work: LocalBoxFuture<'static, Ulid>,
    /// The source and the destination.
    stores: [FaultyStore; 2],
    first_version: u64,
}

pub(super) struct Backups {
    pub(super) store: Arc<InMemory>,
    pub(super) backup: Backup,
    /// The ID of each snapshot, and the catalog versions that were the newest during its creation.
    pub(super) snapshots: Vec<(Ulid, RangeInclusive<u64>)>,
    running: Option<RunningBackup>,
}

impl Backups {
    pub(super) fn new(history: &History) -> Self {
        let store = Arc::new(InMemory::new());
        let backup = Backup::new(bucket(store.clone()), history.site.clock.clone());
        Self { store, backup, snapshots: Vec::new(), running: None }
    }

    pub(super) async fn step(&mut self, history: &History, rng: &mut StdRng) {
        history.site.advance(1);
        match rng.random_range(0..8) {
            0 => self.running = None,
            1 if !self.snapshots.is_empty() => self.prune(history, rng).await,
            2 => self.resume(history, None).await,
            _ => {
                self.resume(history, Some((rng.random_range(0..2), rng.random_range(1..30)))).await;
            }
        }
    }

    /// Ensures that there is a snapshot.
    pub(super) async fn finish(&mut self, history: &History) {
        if self.snapshots.is_empty() {
            self.resume(history, None).await;
        }
        // A killed backup may have created its snapshot.
        self.running = None;
        let stored = self.backup.snapshots().await.unwrap();
        assert!(self.snapshots.iter().all(|(id, _)| stored.iter().any(|info| info.id == *id)));
    }

    /// Starts or continues a backup. `pause` is a store, and the number of requests to that store.
    async fn resume(&mut self, history: &History, pause: Option<(usize, u64)>) {
        let mut running = self.running.take().unwrap_or_else(|| self.start(history));
        let mut gate = pause.map(|(store, requests)| running.stores[store].hold_nth(requests));
        let paused = async {
            match &mut gate {
                Some(gate) => gate.arrived().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            id = &mut running.work => self.snapshots.push((id, running.first_version..=history.version())),
            () = paused => self.running = Some(running),
        }
        gate.inspect(|gate| gate.open());
    }

    fn start(&self, history: &History) -> RunningBackup {
        let stores =
            [FaultyStore::new(history.site.store.clone()), FaultyStore::new(self.store.clone())];
        let source = history.site.catalog_over(Arc::new(stores[0].clone()));
        let backup = Backup::new(bucket(Arc::new(stores[1].clone())), history.site.clock.clone());
        let work = async move {
            backup.create(&source, &ShippingRoles, false, &Progress::default()).await.unwrap().id
        };
        RunningBackup { work: work.boxed_local(), stores, first_version: history.version() }
    }

    /// Prunes the backup, and sometimes kills the pruning.
    async fn prune(&mut self, history: &History, rng: &mut StdRng) {
        let store = FaultyStore::new(self.store.clone());
        let backup = Backup::new(bucket(Arc::new(store.clone())), history.site.clock.clone());
        let within = Duration::from_secs(*[0, 86_400].choose(rng).unwrap());
        let newest = self.backup.snapshot(None).await.unwrap().id;
        let mut gate = store.hold_nth(rng.random_range(1..80));
        tokio::select! {
            biased;
            report = backup.prune(Keep { last: rng.random_range(0..3), within, ..Keep::default() }, None) => drop(report.unwrap()),
            // The next backup waits until the lock has expired.
            () = gate.arrived() => history.site.advance(HOUR_MS),
        }
        let kept = self.backup.snapshots().await.unwrap();
        assert_eq!(kept.last().map(|info| info.id), Some(newest));
        self.snapshots.retain(|(id, _)| kept.iter().any(|info| info.id == *id));
    }
}

/// The order in which a tool copies objects.
#[derive(Clone, Copy)]
enum Order {
    /// Lists each directory when it reaches that directory, like rclone.
    Ascending,
    Descending,
    /// Copies each object at any later time, like the replication of a bucket.
    Random,
}

/// A copy that successive runs of a tool update, and from which they delete nothing.
pub(super) struct PlainCopy {
    pub(super) store: InMemory,
    order: Order,
    /// The remaining objects and directories of the current run. The last one is copied next.
    pending: Vec<Path>,
}

impl PlainCopy {
    pub(super) fn new(rng: &mut StdRng) -> Self {
        let order = *[Order::Ascending, Order::Descending, Order::Random].choose(rng).unwrap();
        Self { store: InMemory::new(), order, pending: Vec::new() }
    }

    pub(super) async fn step(&mut self, history: &History, rng: &mut StdRng) {
        match rng.random_range(0..8) {
            0 => self.pending.clear(),
            1..3 => self.copy(history, usize::MAX, rng).await,
            _ => self.copy(history, rng.random_range(1..60), rng).await,
        }
    }

    /// Starts or continues a run, for at most `limit` objects and directories.
    pub(super) async fn copy(&mut self, history: &History, limit: usize, rng: &mut StdRng) {
        let source = &history.site.store;
        if self.pending.is_empty() {
            self.pending.push(Path::ROOT);
        }
        for _ in 0..limit {
            let Some(path) = self.pending.pop() else { break };
            if let Ok(object) = source.get(&path).await {
                self.store.put(&path, object.bytes().await.unwrap().into()).await.unwrap();
                continue;
            }
            let listing = source.list_with_delimiter(Some(&path)).await.unwrap();
            let mut entries = listing.common_prefixes;
            entries.extend(listing.objects.into_iter().map(|object| object.location));
            entries.sort();
            if matches!(self.order, Order::Ascending) {
                entries.reverse();
            }
            self.pending.extend(entries);
            if matches!(self.order, Order::Random) {
                self.pending.shuffle(rng);
            }
        }
    }

    /// Runs the tool from the start to the end, while the original bucket does not change.
    pub(super) async fn complete(&mut self, history: &History, rng: &mut StdRng) {
        self.pending.clear();
        self.copy(history, usize::MAX, rng).await;
    }
}
