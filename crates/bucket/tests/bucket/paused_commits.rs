//! Tests committers that are paused while other processes create many versions and garbage collect
//! the old ones. The tests cover every backend and three points in the commit protocol. No block
//! may be lost, and no removed block may reappear.
//!
//! If the backend can be shared between processes, the committers are child processes stopped with
//! SIGSTOP. With the in-memory backend, they are tasks whose bucket requests are blocked.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use object_store::memory::InMemory;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::catalog::{Cause, gc};
use varve_bucket::{Bucket, Catalog, CatalogConfig, Change, CommitOutcome, CutKey, paths};
use varve_runtime::Clock;
use varve_testkit::{FaultyStore, Gate};

use crate::common;
use crate::common::process::{ChildConfig, Process};
use crate::common::stores::Shared;
use crate::common::{HOUR_MS, START_MS, cut, meta, new_id, tenant, upload};

/// Number of sequential commits made while the committers are paused.
const COMMITS: u64 = 1000;
/// Number of commits on the S3 and Azure emulators, where each takes at least 50 ms.
const EMULATED_COMMITS: u64 = 200;
/// The failpoints at which commits pause: after creating the manifest, after checking that its
/// version was not garbage collected, and before creating the manifest. The committers start in
/// this order, so that each uses the next version number.
const FAILPOINTS: [&str; 3] =
    ["catalog.after-manifest", "catalog.after-floor-check", "catalog.before-manifest"];

/// A clock stored in a file, which all processes share.
struct SharedClock(PathBuf);

impl SharedClock {
    fn set(&self, now_ms: i64) {
        let next = self.0.with_extension("next");
        std::fs::write(&next, now_ms.to_string()).unwrap();
        std::fs::rename(next, &self.0).unwrap();
    }

    fn advance(&self, ms: i64) {
        self.set(self.now_ms() + ms);
    }
}

impl Clock for SharedClock {
    fn now_ms(&self) -> i64 {
        std::fs::read_to_string(&self.0).unwrap().parse().unwrap()
    }

    fn monotonic(&self) -> Instant {
        Instant::now()
    }
}

/// Uploads a block that has only a `block.json`, to save requests.
async fn small(bucket: &Bucket, clock: &SharedClock, key: CutKey) -> BlockEntry {
    let mut meta = meta(new_id(clock.now_ms()), key);
    meta.files.clear();
    upload(bucket, &meta).await
}

struct OtherProcesses {
    bucket: Bucket,
    clock: Arc<SharedClock>,
    catalog: Catalog,
    live: BTreeSet<Ulid>,
    removed: BTreeSet<Ulid>,
    next: u64,
}

impl OtherProcesses {
    fn new(bucket: Bucket, clock: Arc<SharedClock>) -> Self {
        let catalog = fresh(&bucket, &clock);
        let (live, removed) = (BTreeSet::new(), BTreeSet::new());
        Self { bucket, clock, catalog, live, removed, next: 0 }
    }

    fn next_cut(&mut self) -> CutKey {
        self.next += 1;
        cut(1, (self.next % 40) as i64, self.next)
    }

    async fn blocks(&mut self, count: u64) -> Vec<(CutKey, BlockEntry)> {
        let keys: Vec<CutKey> = (0..count).map(|_| self.next_cut()).collect();
        futures::stream::iter(keys)
            .map(|key| {
                let (bucket, clock) = (self.bucket.clone(), self.clock.clone());
                async move { (key, small(&bucket, &clock, key).await) }
            })
            .buffered(16)
            .collect()
            .await
    }

    /// Commits each block as a separate version.
    async fn ship(&mut self, blocks: Vec<(CutKey, BlockEntry)>) {
        for (key, block) in blocks {
            let id = block.id;
            let change = Change::ship(key, vec![block]);
            let committed = self.catalog.commit(&tenant(), change).await.unwrap();
            assert!(matches!(committed, CommitOutcome::Applied { .. }), "{committed:?}");
            self.live.insert(id);
        }
    }

    async fn remove(&mut self, count: usize) {
        let newest = self.catalog.refresh(&tenant()).await.unwrap();
        let all = newest.all_blocks().await.unwrap();
        let old: Vec<_> = all.iter().filter(|b| self.live.contains(&b.id)).take(count).collect();
        for block in &old {
            self.live.remove(&block.id);
            self.removed.insert(block.id);
        }
        let change = Change::remove(Cause::Retention, old);
        self.catalog.commit(&tenant(), change).await.unwrap();
    }

    /// Advances time and runs garbage collection until all superseded versions are collected.
    async fn collect(&mut self) {
        let newest = self.catalog.refresh(&tenant()).await.unwrap().version();
        for _ in 0..3 {
            self.clock.advance(2 * HOUR_MS);
            let report = gc::collect(&self.catalog, &tenant()).await.unwrap();
            if report.floor + 1 == newest {
                return;
            }
        }
        panic!("versions below {newest} were not collected");
    }

    /// Asserts that exactly the live blocks are listed, each once, and that their files exist.
    async fn check(&self, step: &str, committers: &BTreeSet<Ulid>) {
        let newest = fresh(&self.bucket, &self.clock).refresh(&tenant()).await.unwrap();
        let listed: Vec<Ulid> =
            newest.all_blocks().await.unwrap().into_iter().map(|b| b.id).collect();
        let expected: BTreeSet<Ulid> = self.live.union(committers).copied().collect();
        let unique: BTreeSet<Ulid> = listed.iter().copied().collect();
        assert_eq!(listed.len(), unique.len(), "{step}: a block is listed twice");
        let lost: Vec<_> = expected.difference(&unique).collect();
        let resurrected: Vec<_> = unique.difference(&expected).collect();
        assert!(
            lost.is_empty() && resurrected.is_empty(),
            "{step}: lost {lost:?}, resurrected {resurrected:?}"
        );
        let listing = self.bucket.list_dir(&paths::blocks(&tenant())).await.unwrap();
        let dirs: BTreeSet<String> = listing.dirs.into_iter().collect();
        let gone: Vec<_> = expected.iter().filter(|id| !dirs.contains(&id.to_string())).collect();
        assert!(gone.is_empty(), "{step}: files of {gone:?} are gone");
    }
}

fn fresh(bucket: &Bucket, clock: &Arc<SharedClock>) -> Catalog {
    Catalog::open(bucket.clone(), clock.clone(), CatalogConfig::default()).unwrap()
}

/// A committer that is paused in the middle of its commit.
enum PausedCommitter {
    Process(Process),
    Task(Gate, tokio::task::JoinHandle<varve_bucket::catalog::Result<CommitOutcome>>),
}

impl PausedCommitter {
    async fn resume(self) -> CommitOutcome {
        match self {
            Self::Process(mut process) => {
                process.resume();
                let version = process.committed_version();
                CommitOutcome::Applied { version }
            }
            Self::Task(gate, task) => {
                gate.open();
                task.await.unwrap().unwrap()
            }
        }
    }
}

/// Runs the whole scenario. `stop` starts a committer for a block and pauses it. Returns the
/// duration of the other processes' commits.
async fn check<F: AsyncFn(&OtherProcesses, &'static str, BlockEntry, CutKey) -> PausedCommitter>(
    bucket: Bucket,
    clock: Arc<SharedClock>,
    commits: u64,
    stop: F,
) -> Duration {
    let mut others = OtherProcesses::new(bucket, clock);
    let before = others.blocks(60).await;
    others.ship(before).await;

    let mut stopped = Vec::new();
    let mut committers = BTreeSet::new();
    for (n, failpoint) in FAILPOINTS.into_iter().enumerate() {
        let key = cut(100 + n as u32, 0, 0);
        let block = small(&others.bucket, &others.clock, key).await;
        committers.insert(block.id);
        stopped.push(stop(&others, failpoint, block, key).await);
    }
    let first = others.catalog.refresh(&tenant()).await.unwrap().version();
    let blocks = others.blocks(commits).await;
    let started = Instant::now();
    others.ship(blocks).await;
    let newest = others.catalog.refresh(&tenant()).await.unwrap().version();
    assert_eq!(newest, first + commits, "every commit made a version");
    let elapsed = started.elapsed();
    others.remove(40).await;
    others.collect().await;
    let listing = others.bucket.list_dir(&paths::catalog(&tenant())).await.unwrap();
    let left = listing.objects.iter().filter_map(|o| paths::manifest_version(o.path.file_name()));
    assert!(
        left.min() > Some(first + commits),
        "the paused committers' version numbers are free again"
    );

    for (failpoint, committer) in FAILPOINTS.into_iter().zip(stopped) {
        if let PausedCommitter::Process(process) = &committer {
            process.assert_stopped();
        }
        // A committer that had already confirmed that its version was valid keeps that version.
        let version = committer.resume().await.version();
        let known = failpoint == "catalog.after-floor-check";
        assert_eq!(version <= first, known, "{failpoint}: version {version}");
    }
    others.check("resumed", &committers).await;
    let more = others.blocks(3).await;
    others.ship(more).await;
    others.collect().await;
    others.check("collected again", &committers).await;
    elapsed
}

fn shared_clock(dir: &tempfile::TempDir) -> Arc<SharedClock> {
    let clock = SharedClock(dir.path().join("clock"));
    clock.set(START_MS);
    Arc::new(clock)
}

async fn processes(store: Shared, commits: u64) -> Duration {
    let dir = tempfile::tempdir().unwrap();
    let clock = shared_clock(&dir);
    check(store.open(), clock.clone(), commits, async |_, failpoint, block, key| {
        let mut process = Process::start(&ChildConfig {
            url: store.url.clone(),
            options: store.options.clone(),
            clock: clock.0.clone(),
            failpoint: failpoint.to_owned(),
            block,
            key,
        });
        process.wait_at_gate();
        process.stop();
        PausedCommitter::Process(process)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_commits_survive_gc_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let memory = Arc::new(InMemory::new());
    let clock = shared_clock(&dir);
    let bucket = common::over(memory.clone());
    let elapsed = check(bucket, clock, COMMITS, async |others, failpoint, block, key| {
        // Simulate a separate process with its own catalog and store wrapper.
        let store = FaultyStore::new(memory.clone());
        let own = fresh(&common::over(Arc::new(store.clone())), &others.clock);
        own.refresh(&tenant()).await.unwrap();
        let held = match failpoint {
            "catalog.after-manifest" => "get team-a/catalog/floor/",
            "catalog.after-floor-check" => "put team-a/catalog/hint.json",
            _ => "put team-a/catalog/0000",
        };
        let mut gate = store.hold_call(held);
        let change = Change::ship(key, vec![block]);
        let task = tokio::spawn(async move { own.commit(&tenant(), change).await });
        gate.arrived().await;
        PausedCommitter::Task(gate, task)
    })
    .await;
    println!("memory: {COMMITS} commits in {elapsed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_commits_survive_gc_on_local_disk() {
    let elapsed = processes(Shared::local(), COMMITS).await;
    println!("local directory: {COMMITS} commits in {elapsed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_commits_survive_gc_on_s3() {
    let Some(store) = Shared::s3() else { return };
    let elapsed = processes(store, EMULATED_COMMITS).await;
    println!("S3: {EMULATED_COMMITS} commits in {elapsed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_commits_survive_gc_on_azure() {
    let Some(store) = Shared::azure() else { return };
    let elapsed = processes(store, EMULATED_COMMITS).await;
    println!("Azure: {EMULATED_COMMITS} commits in {elapsed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_commits_survive_gc_on_gcs() {
    let elapsed = processes(Shared::gcs().await, COMMITS).await;
    println!("GCS: {COMMITS} commits in {elapsed:?}");
}

/// Entry points that other tests run in a child process.
mod subprocess {
    use super::*;

    /// Commits the change that [`Process`] sends on standard input.
    #[test]
    #[ignore = "started by other tests"]
    fn committer() {
        let Some(instructions) = common::process::instructions() else { return };
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let bucket = common::stores::open(&instructions.url, instructions.options.clone());
            let catalog = fresh(&bucket, &Arc::new(SharedClock(instructions.clock.clone())));
            catalog.refresh(&tenant()).await.unwrap();
            common::process::pause_at(&instructions.failpoint);
            let change = Change::ship(instructions.key, vec![instructions.block]);
            let committed = catalog.commit(&tenant(), change).await.unwrap();
            common::process::send_to_parent(&format!("committed {}", committed.version()));
        });
    }
}
