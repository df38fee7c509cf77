//! A simulation of several processes on one bucket, and a model of the expected bucket content.
//!
//! Committers build, ship, merge and expire blocks, and delete samples. A commit can pause before
//! creating its manifest, after creating it, or after reading the *floor* (the highest garbage
//! collected version). Garbage collectors run at any time, also concurrently, and can pause before
//! raising the floor or while deleting. Every paused task later resumes or crashes. The processes'
//! clocks are skewed.
//!
//! The model tracks data as *cuts*. A cut is the set of samples that an ingester ships together.
//! `World::check` compares the bucket with the model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use proptest::prelude::*;
use tokio::task::JoinHandle;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::catalog::{Cause, ListedDeletion, Pin, gc};
use varve_bucket::{Bucket, Catalog, CatalogError, Change, CommitOutcome, CutKey, Snapshot, paths};
use varve_model::{Deletion, Matcher, TimeRange};
use varve_runtime::{Clock, ManualClock};
use varve_testkit::{FaultyStore, Gate};

use super::{HOUR_MS, MINUTE_MS, START_MS, catalog, cut, meta, new_id, over, tenant, upload};

pub const PROCESSES: usize = 3;
/// The skew of each process's clock. It is within the supported bound: any two clocks differ by
/// less than `deletion_delay` − `max_pin_duration`.
pub const SKEW_MS: [i64; PROCESSES] = [-20 * MINUTE_MS, 0, 20 * MINUTE_MS];
const GRACE_MS: i64 = HOUR_MS;
const ORPHAN_MS: i64 = 24 * HOUR_MS;

/// A point at which a committer pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub enum CommitPoint {
    BeforeManifest,
    AfterManifest,
    /// After checking that the new version was not garbage collected, and before the commit's next
    /// write (a block mark or the hint).
    AfterFloor,
}

/// The operation before which a garbage collector pauses.
#[derive(Clone, Copy, Debug)]
pub enum GcPoint {
    Raise,
    Manifests,
    Blocks,
}

#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// A process builds and uploads a block, which may be committed later.
    Build(usize),
    /// A process commits the oldest uncommitted block.
    Ship(usize),
    ShipAndPause(usize, CommitPoint),
    /// A process merges two live blocks.
    Merge(usize),
    MergeAndPause(usize, CommitPoint),
    /// A process removes the first live block.
    Expire(usize),
    ExpireAndPause(usize, CommitPoint),
    /// A process deletes the samples of a window.
    Delete(usize, i64),
    DeleteAndPause(usize, i64, CommitPoint),
    /// A process rewrites a block without its deleted samples. If no block contains deleted
    /// samples, it marks the unaffected blocks as clean instead. Process 0 always marks blocks as
    /// clean.
    Erase(usize),
    EraseAndPause(usize, CommitPoint),
    /// A paused committer runs to completion.
    Resume(usize),
    /// A paused committer runs to the next pause point.
    ResumeToNextPause(usize),
    /// A paused committer crashes. If it was shipping a block, the block is built again.
    Crash(usize),
    /// A reader pins the newest version.
    Pin(usize),
    Collect(usize),
    CollectAndPause(usize, GcPoint),
    ResumeCollector(usize),
    CrashCollector(usize),
    AdvanceTime(i64),
}

/// Generates a random step. Commits and garbage collection are the most frequent.
pub fn step() -> impl Strategy<Value = Step> {
    let by = 0..PROCESSES;
    let point = prop::sample::select(vec![
        CommitPoint::BeforeManifest,
        CommitPoint::AfterManifest,
        CommitPoint::AfterFloor,
    ]);
    let gc_point = prop::sample::select(vec![GcPoint::Raise, GcPoint::Manifests, GcPoint::Blocks]);
    let (which, window) = (0..4usize, 0..4i64);
    prop_oneof![
        6 => by.clone().prop_map(Step::Build),
        8 => by.clone().prop_map(Step::Ship),
        2 => (by.clone(), point.clone()).prop_map(|(by, point)| Step::ShipAndPause(by, point)),
        4 => by.clone().prop_map(Step::Merge),
        2 => (by.clone(), point.clone()).prop_map(|(by, point)| Step::MergeAndPause(by, point)),
        2 => by.clone().prop_map(Step::Expire),
        1 => (by.clone(), point.clone()).prop_map(|(by, point)| Step::ExpireAndPause(by, point)),
        4 => (by.clone(), window.clone()).prop_map(|(by, window)| Step::Delete(by, window)),
        1 => (by.clone(), window, point.clone())
            .prop_map(|(by, window, point)| Step::DeleteAndPause(by, window, point)),
        4 => by.clone().prop_map(Step::Erase),
        2 => (by.clone(), point).prop_map(|(by, point)| Step::EraseAndPause(by, point)),
        4 => which.clone().prop_map(Step::Resume),
        2 => which.clone().prop_map(Step::ResumeToNextPause),
        1 => which.clone().prop_map(Step::Crash),
        4 => by.clone().prop_map(Step::Pin),
        6 => by.clone().prop_map(Step::Collect),
        2 => (by, gc_point).prop_map(|(by, gc_point)| Step::CollectAndPause(by, gc_point)),
        2 => which.clone().prop_map(Step::ResumeCollector),
        1 => which.prop_map(Step::CrashCollector),
        6 => (1..30i64).prop_map(|m| Step::AdvanceTime(m * MINUTE_MS)),
        5 => (1..13i64).prop_map(|h| Step::AdvanceTime(h * HOUR_MS)),
        1 => Just(Step::AdvanceTime(19 * HOUR_MS)),
        1 => Just(Step::AdvanceTime(25 * HOUR_MS)),
    ]
}

struct PausedCommitter {
    change: Change,
    store: FaultyStore,
    gate: Gate,
    point: CommitPoint,
    /// Whether the change has been observed in the newest version.
    landed: bool,
    task: JoinHandle<Result<CommitOutcome, CatalogError>>,
}

struct Collector {
    gate: Gate,
    task: JoinHandle<Result<gc::GcReport, CatalogError>>,
}

/// A block that is no longer needed.
#[derive(Clone, Copy)]
struct DeadBlock {
    /// Number of complete garbage collection runs that the block has survived. Only runs that are
    /// at least `catalog.deletion_delay` apart count.
    runs: u32,
    last_ms: i64,
    /// Whether a garbage collection run has paused or crashed since the block became unneeded. If
    /// so, the block is only guaranteed to be deleted once it is old enough to be an orphan.
    disturbed: bool,
}

pub struct World {
    inner: Arc<InMemory>,
    pub bucket: Bucket,
    pub clock: Arc<ManualClock>,
    clocks: Vec<Arc<ManualClock>>,
    pub processes: Vec<Catalog>,
    next_cut: u64,
    waiting: Vec<(CutKey, BlockEntry)>,
    pub live: BTreeMap<Ulid, BlockEntry>,
    /// For each block, the cuts whose samples it holds.
    contents: BTreeMap<Ulid, BTreeSet<CutKey>>,
    committed: BTreeSet<CutKey>,
    /// The cuts whose samples must be readable.
    pub kept: BTreeSet<CutKey>,
    /// Cuts whose commit raced with a deletion, so they may or may not be deleted.
    pub ambiguous: BTreeSet<CutKey>,
    /// The cuts that each deletion removed.
    deleted: BTreeMap<Ulid, BTreeSet<CutKey>>,
    /// Cuts removed by a commit that was never acknowledged.
    pub unacked_removals: BTreeSet<CutKey>,
    dead: BTreeMap<Ulid, DeadBlock>,
    paused_committers: Vec<PausedCommitter>,
    collectors: Vec<Collector>,
    /// The gates at which crashed tasks are blocked. They are never opened.
    crashed_gates: Vec<Gate>,
    pins: Vec<(Pin, BTreeSet<Ulid>)>,
}

impl World {
    pub fn new(skew_ms: [i64; PROCESSES]) -> Self {
        let inner = Arc::new(InMemory::new());
        let bucket = over(inner.clone());
        let clocks: Vec<_> =
            skew_ms.iter().map(|skew| Arc::new(ManualClock::new(START_MS + skew))).collect();
        let processes = clocks.iter().map(|clock| catalog(&bucket, clock)).collect();
        Self {
            inner,
            bucket,
            clock: Arc::new(ManualClock::new(START_MS)),
            clocks,
            processes,
            next_cut: 0,
            waiting: Vec::new(),
            live: BTreeMap::new(),
            contents: BTreeMap::new(),
            committed: BTreeSet::new(),
            kept: BTreeSet::new(),
            ambiguous: BTreeSet::new(),
            deleted: BTreeMap::new(),
            unacked_removals: BTreeSet::new(),
            dead: BTreeMap::new(),
            paused_committers: Vec::new(),
            collectors: Vec::new(),
            crashed_gates: Vec::new(),
            pins: Vec::new(),
        }
    }

    pub async fn run(&mut self, step: Step) {
        match step {
            Step::Build(by) => {
                self.next_cut += 1;
                let key = cut(1, (self.next_cut % 4) as i64, self.next_cut);
                let entry = self.build(by, key, &[]).await;
                self.waiting.push((key, entry));
            }
            Step::Ship(by) => {
                if let Some(change) = self.ship() {
                    self.commit(by, change).await;
                }
            }
            Step::ShipAndPause(by, point) => {
                if let Some(change) = self.ship() {
                    self.commit_and_pause(by, change, point).await;
                }
            }
            Step::Merge(by) => {
                if let Some(change) = self.merge(by).await {
                    self.commit(by, change).await;
                }
            }
            Step::MergeAndPause(by, point) => {
                if let Some(change) = self.merge(by).await {
                    self.commit_and_pause(by, change, point).await;
                }
            }
            Step::Expire(by) => {
                if let Some(change) = self.expire() {
                    self.commit(by, change).await;
                }
            }
            Step::ExpireAndPause(by, point) => {
                if let Some(change) = self.expire() {
                    self.commit_and_pause(by, change, point).await;
                }
            }
            Step::Delete(by, window) => self.commit(by, self.delete(by, window)).await,
            Step::DeleteAndPause(by, window, point) => {
                self.commit_and_pause(by, self.delete(by, window), point).await;
            }
            Step::Erase(by) => {
                if let Some(change) = self.erase(by).await {
                    self.commit(by, change).await;
                }
            }
            Step::EraseAndPause(by, point) => {
                if let Some(change) = self.erase(by).await {
                    self.commit_and_pause(by, change, point).await;
                }
            }
            Step::Resume(which) => {
                if let Some(committer) = take(&mut self.paused_committers, which) {
                    self.resume(committer).await;
                }
            }
            Step::ResumeToNextPause(which) => {
                if let Some(committer) = take(&mut self.paused_committers, which) {
                    let point = match committer.point {
                        CommitPoint::BeforeManifest => CommitPoint::AfterManifest,
                        _ => CommitPoint::AfterFloor,
                    };
                    self.run_until(committer, point).await;
                }
            }
            Step::Crash(which) => {
                if let Some(committer) = take(&mut self.paused_committers, which) {
                    self.crash(committer).await;
                }
            }
            Step::Pin(by) => {
                self.processes[by].refresh(&tenant()).await.unwrap();
                let pin = self.processes[by].pin(&tenant()).await.unwrap();
                self.pins.push((pin, self.live.keys().copied().collect()));
            }
            Step::Collect(by) => {
                let report = gc::collect(&self.processes[by], &tenant()).await.unwrap();
                self.collected(&report).await;
            }
            Step::CollectAndPause(by, gc_point) => self.collect_and_pause(by, gc_point).await,
            Step::ResumeCollector(which) => {
                if let Some(collector) = take(&mut self.collectors, which) {
                    collector.gate.open();
                    match collector.task.await.unwrap() {
                        Err(error) if !error.is_version_gone() => panic!("{error}"),
                        _ => self.disturb(),
                    }
                }
            }
            Step::CrashCollector(which) => {
                if let Some(collector) = take(&mut self.collectors, which) {
                    self.crashed_gates.push(collector.gate);
                    self.disturb();
                }
            }
            Step::AdvanceTime(ms) => {
                let by = Duration::from_millis(ms as u64);
                self.clock.advance(by);
                self.clocks.iter().for_each(|clock| clock.advance(by));
            }
        }
    }

    async fn newest(&self, by: usize) -> Arc<Snapshot> {
        self.processes[by].refresh(&tenant()).await.unwrap()
    }

    /// Returns the block's cuts that remain readable after applying the snapshot's deletions.
    fn remaining_cuts(&self, block: &BlockEntry, of: &Snapshot) -> BTreeSet<CutKey> {
        let applied =
            of.deletions().iter().filter(|listed| block.may_be_affected_by(&listed.deletion));
        let ranges: Vec<TimeRange> = applied.map(|listed| listed.deletion.range).collect();
        let is_left = |cut: &&CutKey| !ranges.iter().any(|range| range.contains(cut.window_end));
        self.contents[&block.id].iter().filter(is_left).copied().collect()
    }

    /// Returns all readable cuts, and asserts that no cut is in two blocks.
    pub async fn readable(&self) -> BTreeSet<CutKey> {
        let newest = self.fresh().refresh(&tenant()).await.unwrap();
        let mut readable = BTreeSet::new();
        for block in newest.all_blocks().await.unwrap() {
            for cut in self.remaining_cuts(&block, &newest) {
                assert!(readable.insert(cut), "{cut:?} is in two blocks");
            }
        }
        readable
    }

    async fn build(&mut self, by: usize, key: CutKey, sources: &[BlockEntry]) -> BlockEntry {
        let newest = self.newest(by).await;
        let mut meta = meta(new_id(self.clocks[by].now_ms()), key);
        meta.source_version = newest.version();
        if !sources.is_empty() {
            let start = sources.iter().map(|b| b.range.start).min().unwrap();
            let end = sources.iter().map(|b| b.range.end).max().unwrap();
            meta.range = TimeRange::new(start, end);
            (meta.min_time, meta.max_time) = (start + 1, end);
        }
        meta.level = sources.iter().map(|b| b.level + 1).max().unwrap_or(0);
        let all = sources.iter().flat_map(|b| b.sources.iter().copied().chain([b.id]));
        meta.sources = all.collect();
        let contents = match sources {
            [] => BTreeSet::from([key]),
            some => some.iter().flat_map(|b| self.remaining_cuts(b, &newest)).collect(),
        };
        self.contents.insert(meta.id, contents);
        upload(&self.bucket, &meta).await
    }

    fn ship(&mut self) -> Option<Change> {
        if self.waiting.is_empty() {
            return None;
        }
        let (key, entry) = self.waiting.remove(0);
        Some(Change::ship(key, vec![entry]))
    }

    async fn merge(&mut self, by: usize) -> Option<Change> {
        let mut sources = self.newest(by).await.all_blocks().await.unwrap();
        sources.sort_by_key(|block| block.id);
        sources.truncate(2);
        if sources.len() < 2 {
            return None;
        }
        let mut merged = vec![self.build(by, cut(0, 0, 0), &sources).await];
        let mut all = self.contents[&merged[0].id].clone();
        if all.len() % 2 == 1 {
            // Sometimes split the output into two blocks, as compaction does for large ones.
            let second = self.build(by, cut(0, 0, 0), &sources).await;
            let middle = *all.iter().nth(all.len() / 2).unwrap();
            let rest = all.split_off(&middle);
            self.contents.insert(merged[0].id, all);
            self.contents.insert(second.id, rest);
            merged.push(second);
        }
        Some(Change::replace(Cause::Merge, merged, &sources))
    }

    fn expire(&self) -> Option<Change> {
        self.live.values().next().map(|entry| Change::remove(Cause::Retention, [entry]))
    }

    fn delete(&self, by: usize, window: i64) -> Change {
        let selectors = vec![vec![Matcher::equal("__name__", "a")]];
        let range = TimeRange::window(cut(0, window, 0).window_end);
        let deletion = Deletion { version: 0, selectors, range };
        Change::delete(ListedDeletion { id: new_id(self.clocks[by].now_ms()), deletion })
    }

    async fn erase(&mut self, by: usize) -> Option<Change> {
        let newest = self.newest(by).await;
        let mut blocks = newest.all_blocks().await.unwrap();
        blocks.retain(|b| newest.deletions().iter().any(|d| b.may_be_affected_by(&d.deletion)));
        let is_clean =
            |b: &BlockEntry| self.remaining_cuts(b, &newest).len() == self.contents[&b.id].len();
        let (clean, dirty): (Vec<_>, Vec<_>) = blocks.into_iter().partition(is_clean);
        if let Some(block) = dirty.first().filter(|_| by > 0) {
            let is_left = !self.remaining_cuts(block, &newest).is_empty();
            let source = std::slice::from_ref(block);
            let made =
                if is_left { vec![self.build(by, cut(0, 0, 0), source).await] } else { vec![] };
            return Some(Change::replace(Cause::Erase, made, source));
        }
        (!newest.deletions().is_empty()).then(|| Change::clean(newest.version(), &clean))
    }

    async fn commit(&mut self, by: usize, change: Change) {
        let result = self.processes[by].commit(&tenant(), change.clone()).await;
        self.record_result(change, result, false);
    }

    fn apply(&mut self, change: &Change) {
        for removed in &change.remove {
            if self.live.remove(&removed.id).is_some() {
                self.mark_dead(removed.id);
            }
            if change.cause == Cause::Retention {
                self.kept.retain(|cut| !self.contents[&removed.id].contains(cut));
            }
        }
        for entry in &change.add {
            self.dead.remove(&entry.id);
            self.live.insert(entry.id, entry.clone());
        }
        if let Cause::Ship(key) = change.cause {
            assert!(self.committed.insert(key), "{key:?} was committed twice");
            self.kept.insert(key);
        }
        if let Some(requested) = &change.delete {
            let concerns = |cut: &CutKey| requested.deletion.range.contains(cut.window_end);
            self.ambiguous.extend(self.uncommitted().into_iter().filter(concerns));
            let taken: BTreeSet<CutKey> = self.kept.iter().copied().filter(concerns).collect();
            self.kept.retain(|cut| !taken.contains(cut));
            self.deleted.insert(requested.id, taken);
        }
    }

    /// Records that a block is no longer needed.
    fn mark_dead(&mut self, id: Ulid) {
        let disturbed = !self.collectors.is_empty();
        self.dead.insert(id, DeadBlock { runs: 0, last_ms: i64::MIN, disturbed });
    }

    fn disturb(&mut self) {
        self.dead.values_mut().for_each(|dead| dead.disturbed = true);
    }

    /// Updates the model with a commit's result. `landed` is true if the change was already
    /// observed in the catalog.
    fn record_result(
        &mut self,
        change: Change,
        result: Result<CommitOutcome, CatalogError>,
        landed: bool,
    ) {
        // A commit may write its marks into a block's directory after the block was deleted.
        // Garbage collection later deletes such a directory as an orphan.
        let blocks = change.remove.iter().map(|r| r.id).chain(change.add.iter().map(|b| b.id));
        for id in blocks {
            self.dead.entry(id).and_modify(|dead| dead.disturbed = true);
        }
        match result {
            Ok(CommitOutcome::Applied { .. }) if !landed => self.apply(&change),
            Ok(CommitOutcome::Applied { .. }) => {}
            Ok(CommitOutcome::AlreadyApplied { .. }) => {
                let known = match change.cause {
                    Cause::Ship(key) => self.committed.contains(&key),
                    // Removing already removed blocks is a no-op.
                    _ => change.add.is_empty(),
                };
                assert!(landed || known, "{change:?} was not committed before");
                self.forget(&change);
            }
            // Each of these errors guarantees that the catalog did not change.
            Err(
                CatalogError::BlockTooOld { .. }
                | CatalogError::BlockGone { .. }
                | CatalogError::BlockFile { .. }
                | CatalogError::Contended { .. },
            ) => self.forget(&change),
            Err(error) => panic!("{error}"),
        }
    }

    /// Marks the blocks of a change that will never be committed as dead.
    fn forget(&mut self, change: &Change) {
        for entry in &change.add {
            if !self.live.contains_key(&entry.id) && !self.dead.contains_key(&entry.id) {
                self.mark_dead(entry.id);
                self.dead.entry(entry.id).and_modify(|dead| dead.disturbed = true);
            }
        }
    }

    async fn commit_and_pause(&mut self, by: usize, change: Change, point: CommitPoint) {
        // Use a separate catalog, so that the paused commit does not block the queue of a running
        // process.
        let store = FaultyStore::new(self.inner.clone());
        let own = catalog(&over(Arc::new(store.clone())), &self.clocks[by]);
        own.refresh(&tenant()).await.unwrap();
        let mut gate = store.hold("catalog/0000");
        let mut task = {
            let change = change.clone();
            tokio::spawn(async move { own.commit(&tenant(), change).await })
        };
        tokio::select! {
            () = gate.arrived() => {
                let here = CommitPoint::BeforeManifest;
                let committer = PausedCommitter { change, store, gate, point: here, landed: false, task };
                Box::pin(self.run_until(committer, point)).await;
            }
            // The change was rejected before a manifest was written.
            result = &mut task => self.record_result(change, result.unwrap(), false),
        }
    }

    /// Runs a paused committer until it reaches `point` or finishes.
    async fn run_until(&mut self, mut committer: PausedCommitter, point: CommitPoint) {
        while committer.point < point {
            let (next, at) = match committer.point {
                CommitPoint::BeforeManifest => {
                    (CommitPoint::AfterManifest, "get team-a/catalog/floor/")
                }
                _ => (CommitPoint::AfterFloor, "put team-a/"),
            };
            let mut gate = committer.store.hold_call(at);
            committer.gate.open();
            let arrived = tokio::select! {
                () = gate.arrived() => true,
                result = &mut committer.task => {
                    let landed = committer.landed;
                    self.record_result(committer.change.clone(), result.unwrap(), landed);
                    false
                }
            };
            if !arrived {
                return;
            }
            committer.gate = gate;
            committer.point = next;
            self.observe(&mut committer).await;
        }
        self.paused_committers.push(committer);
    }

    /// Applies a paused committer's change to the model if it appears in the newest version.
    async fn observe(&mut self, committer: &mut PausedCommitter) {
        let newest = self.fresh().refresh(&tenant()).await.unwrap();
        let requested = committer.change.delete.as_ref().map(|requested| requested.id);
        let is_deleted = newest.deletions().iter().any(|listed| Some(listed.id) == requested);
        let differs = self.listed(&self.fresh()).await != self.expected();
        if !committer.landed && (is_deleted || differs) {
            committer.landed = true;
            self.apply(&committer.change.clone());
        }
    }

    async fn resume(&mut self, committer: PausedCommitter) {
        committer.gate.open();
        let result = committer.task.await.unwrap();
        self.record_result(committer.change, result, committer.landed);
    }

    async fn crash(&mut self, committer: PausedCommitter) {
        self.crashed_gates.push(committer.gate);
        let change = committer.change;
        if committer.landed {
            // The removed blocks and their replacements may have no marks.
            for removed in change.remove.iter().filter(|_| change.cause == Cause::Retention) {
                self.unacked_removals.extend(&self.contents[&removed.id]);
            }
            if let Some(requested) = &change.delete {
                self.unacked_removals.extend(&self.deleted[&requested.id]);
            }
            return;
        }
        self.forget(&change);
        if let Cause::Ship(key) = change.cause {
            // A new partition leader still has the samples and builds the block again.
            let entry = self.build(0, key, &[]).await;
            self.waiting.push((key, entry));
        }
    }

    async fn collect_and_pause(&mut self, by: usize, gc_point: GcPoint) {
        let store = FaultyStore::new(self.inner.clone());
        let own = catalog(&over(Arc::new(store.clone())), &self.clocks[by]);
        let mut gate = store.hold_call(match gc_point {
            GcPoint::Raise => "put team-a/catalog/floor/",
            GcPoint::Manifests => "delete team-a/catalog/",
            GcPoint::Blocks => "delete team-a/blocks/",
        });
        let mut task = tokio::spawn(async move { gc::collect(&own, &tenant()).await });
        let finished = tokio::select! {
            () = gate.arrived() => None,
            result = &mut task => Some(result.unwrap().unwrap()),
        };
        if let Some(report) = finished {
            self.collected(&report).await;
        } else {
            self.disturb();
            self.collectors.push(Collector { gate, task });
        }
    }

    /// Asserts, after a complete garbage collection run, that every overdue block was deleted.
    async fn collected(&mut self, report: &gc::GcReport) {
        let now = self.clock.now_ms();
        let skew = SKEW_MS[2] - SKEW_MS[0];
        let newest = self.fresh().refresh(&tenant()).await.unwrap();
        if newest.version() == 0 {
            // Garbage collection never deletes the blocks of a tenant without a catalog (invariant
            // C-9).
            return;
        }
        for block in &report.stranded {
            let (partition, window_end, cut) = (block.partition, block.range.end, block.cut);
            let is_committed = newest.has_cut(CutKey { partition, window_end, cut }).await.unwrap();
            assert!(!is_committed, "{} has a committed cut", block.id);
            // The block is kept for as long as its cut is missing.
            self.dead.get_mut(&block.id).into_iter().for_each(|dead| dead.runs = 0);
        }
        let there = self.block_dirs().await;
        for (id, dead) in &mut self.dead {
            if now.saturating_sub(dead.last_ms) >= GRACE_MS + skew {
                (dead.runs, dead.last_ms) = (dead.runs + 1, now);
            }
            // Allow several runs. The first run only records that the block was replaced. A later
            // run can delete the block only when that record is older than
            // `catalog.deletion_delay`.
            let replaced = dead.runs > 3 && !dead.disturbed;
            let age = now - id.timestamp_ms() as i64;
            let orphan = dead.runs > 3 && age >= ORPHAN_MS + skew;
            let left = there.contains(&id.to_string());
            assert!(
                !(left && (replaced || orphan)),
                "dead block {id} was not deleted, age {age} ms"
            );
        }
        for receipt in self.fresh().receipts(&tenant(), usize::MAX).await.unwrap() {
            let (gone, taken) = (receipt.files_removed_ms.is_some(), &self.deleted[&receipt.id]);
            for (id, contents) in self.contents.iter().filter(|_| gone) {
                let left = there.contains(&id.to_string()) && !contents.is_disjoint(taken);
                assert!(!left, "block {id} holds samples that {receipt:?} reports as gone");
            }
        }
    }

    async fn block_dirs(&self) -> BTreeSet<String> {
        let listing = self.bucket.list_dir(&paths::blocks(&tenant())).await.unwrap();
        listing.dirs.into_iter().collect()
    }

    pub fn fresh(&self) -> Catalog {
        catalog(&self.bucket, &self.clock)
    }

    fn expected(&self) -> BTreeSet<Ulid> {
        self.live.keys().copied().collect()
    }

    async fn listed(&self, by: &Catalog) -> BTreeSet<Ulid> {
        let newest = by.refresh(&tenant()).await.unwrap();
        let all = newest.all_blocks().await.unwrap();
        let ids: BTreeSet<Ulid> = all.iter().map(|b| b.id).collect();
        assert_eq!(ids.len(), all.len(), "a block is listed twice");
        ids
    }

    /// Asserts that the bucket matches the model.
    pub async fn check(&self) {
        for process in [&self.processes[0], &self.fresh()] {
            assert_eq!(self.listed(process).await, self.expected());
        }
        let differs = |cut: &&CutKey| !self.ambiguous.contains(cut);
        let readable = self.readable().await;
        let differ: Vec<_> = readable.symmetric_difference(&self.kept).filter(differs).collect();
        assert!(differ.is_empty(), "readability of {differ:?} differs from the model");
        let files =
            self.bucket.list(&paths::blocks(&tenant())).await.unwrap().into_iter().map(|o| o.path);
        let files: BTreeSet<_> = files.collect();
        let is_whole = |id: Ulid| {
            let file = |name| files.contains(&paths::block_file(&tenant(), id, name));
            ["block.json", "series.parquet", "samples.parquet"].into_iter().all(file)
        };
        for id in self.live.keys() {
            assert!(is_whole(*id), "live block {id} lost files");
        }
        let now = self.clock.now_ms();
        for (_, entry) in &self.waiting {
            let age = now - entry.id.timestamp_ms() as i64;
            assert!(
                age >= 11 * HOUR_MS || is_whole(entry.id),
                "uncommitted block {} lost files",
                entry.id
            );
        }
        for (pin, ids) in &self.pins {
            let Ok(snapshot) = pin.snapshot() else { continue };
            let listed = snapshot.all_blocks().await.unwrap();
            assert_eq!(&listed.iter().map(|b| b.id).collect::<BTreeSet<_>>(), ids);
            for id in ids {
                assert!(is_whole(*id), "pinned block {id} lost files");
            }
        }
    }

    /// Runs all paused committers and collectors to completion.
    pub async fn resume_all(&mut self) {
        while !self.collectors.is_empty() {
            self.run(Step::ResumeCollector(0)).await;
        }
        while !self.paused_committers.is_empty() {
            self.run(Step::Resume(0)).await;
        }
        self.check().await;
    }

    /// Completes all pending work, then asserts that only live objects remain.
    pub async fn finish(&mut self) {
        self.resume_all().await;
        let mut rounds = 0;
        while let Some(change) = self.erase(1).await {
            rounds += 1;
            assert!(rounds < 100, "deletions are still active: {change:?}");
            self.commit(1, change).await;
            self.check().await;
        }
        for _ in 0..2 {
            self.run(Step::Build(0)).await;
            let (key, entry) = self.waiting.pop().unwrap();
            self.commit(0, Change::ship(key, vec![entry])).await;
            self.run(Step::AdvanceTime(26 * HOUR_MS)).await;
            self.run(Step::Collect(1)).await;
        }
        // Discard the blocks whose cuts were never committed, as retention eventually does.
        for block in gc::collect(&self.processes[1], &tenant()).await.unwrap().stranded {
            self.processes[1].discard_stranded(&tenant(), &block).await.unwrap();
        }
        // Even without further commits, the objects replaced by the last commit are deleted.
        for _ in 0..2 {
            self.run(Step::AdvanceTime(2 * HOUR_MS)).await;
            self.run(Step::Collect(1)).await;
        }
        self.check().await;
        let live: BTreeSet<String> = self.live.keys().map(ToString::to_string).collect();
        assert_eq!(self.block_dirs().await, live);
        let receipts = self.fresh().receipts(&tenant(), usize::MAX).await.unwrap();
        assert!(receipts.iter().all(|receipt| receipt.files_removed_ms.is_some()), "{receipts:?}");
        let all: Vec<_> = self.bucket.list(&paths::catalog(&tenant())).await.unwrap();
        let count = |part: &str| all.iter().filter(|o| o.path.as_str().contains(part)).count();
        assert_eq!(count("catalog/0000"), 1, "manifests: {all:?}");
        let newest = self.fresh().refresh(&tenant()).await.unwrap();
        assert!(count("/leaf/") >= newest.leaves(TimeRange::ALL).count());
        assert!(count("/leaf/") <= 4, "leaves: {all:?}");
    }

    /// Returns the cuts that were uploaded but never committed.
    pub fn uncommitted(&self) -> BTreeSet<CutKey> {
        let all = self.contents.values().flatten();
        all.filter(|cut| !self.committed.contains(cut)).copied().collect()
    }

    /// Crashes all paused committers and collectors.
    pub async fn end(&mut self) {
        while !self.paused_committers.is_empty() {
            self.run(Step::Crash(0)).await;
        }
        while !self.collectors.is_empty() {
            self.run(Step::CrashCollector(0)).await;
        }
        (self.waiting, self.pins) = (Vec::new(), Vec::new());
    }

    /// Starts new processes and resets the model to the catalog's current content.
    pub async fn restart(&mut self) {
        self.processes = self.clocks.iter().map(|clock| catalog(&self.bucket, clock)).collect();
        self.dead = BTreeMap::new();
        let newest = self.fresh().refresh(&tenant()).await.unwrap();
        let all = newest.all_blocks().await.unwrap();
        self.live = all.into_iter().map(|b| (b.id, b)).collect();
        self.kept = self.readable().await;
    }
}

/// Removes and returns the element at `which` modulo the length, unless the list is empty.
fn take<T>(list: &mut Vec<T>, which: usize) -> Option<T> {
    if list.is_empty() { None } else { Some(list.remove(which % list.len())) }
}
