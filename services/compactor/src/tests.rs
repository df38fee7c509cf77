//! Compactors over a bucket in memory that can fail, with real blocks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use prometheus::Registry;
use tempfile::TempDir;
use ulid::Ulid;
use varve_block::{BlockEntry, BlockSpec, BlockWriter};
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig, Change, CutKey, paths};
use varve_model::{FloatSamples, Labels, MatchOp, Matcher, TenantId, TimeRange, WINDOW_MS};
use varve_runtime::config::ByteSize;
use varve_runtime::{Clock, ManualClock, random_bytes};
use varve_testkit::FaultyStore;

use crate::plan::DAY_MS;
use crate::{Compactor, Config, Deps, Retention, Retentions};

impl Retentions for Retention {
    fn of(&self, _: &TenantId) -> Retention {
        self.clone()
    }
}

struct Rig {
    store: FaultyStore,
    clock: Arc<ManualClock>,
    dir: TempDir,
}

impl Rig {
    /// It is noon of the second day.
    fn new() -> Self {
        let store = FaultyStore::new(Arc::new(InMemory::new()));
        let clock = Arc::new(ManualClock::new(DAY_MS + DAY_MS / 2));
        Self { store, clock, dir: TempDir::new().unwrap() }
    }

    /// Gives up a request after a second.
    fn catalog(&self) -> Catalog {
        let config = BucketConfig { timeout_seconds: 0, max_retries: 0, ..Default::default() };
        let bucket = Bucket::from_store(Arc::new(self.store.clone()), &config, Default::default());
        Catalog::open(bucket, self.clock.clone(), CatalogConfig::default()).unwrap()
    }

    fn compactor(&self, name: &str) -> Compactor {
        self.keeping(name, Retention::default(), Config::default())
    }

    fn keeping(&self, name: &str, retention: Retention, config: Config) -> Compactor {
        let deps = Deps {
            catalog: Arc::new(self.catalog()),
            clock: self.clock.clone(),
            retentions: Arc::new(retention),
            scratch: self.dir.path().join(name),
            registry: Registry::new(),
        };
        crate::start(config, deps).unwrap()
    }

    /// Ships a block of the window that ends then.
    async fn ship(&self, window_end: i64) {
        let tenant = TenantId::anonymous();
        let id = Ulid::from_parts(self.clock.now_ms() as u64, u128::from_le_bytes(random_bytes()));
        let seen = self.catalog().refresh(&tenant).await.unwrap().version();
        let range = TimeRange::window(window_end);
        let spec = BlockSpec { seen, ..BlockSpec::new(id, tenant.clone(), range) };
        let dir = self.dir.path().join(id.to_string());
        std::fs::create_dir(&dir).unwrap();
        let mut writer = BlockWriter::create(&dir, BlockSpec { index: 1, ..spec }).unwrap();
        let mut samples = FloatSamples::default();
        (1..100).for_each(|i| samples.push(window_end - WINDOW_MS + i * 1000, i as f64, 0));
        for env in ["dev", "prod", "test"] {
            let up = Labels::from_pairs([("__name__", "up"), ("env", env)]).unwrap();
            writer.push(&up, samples.clone(), Default::default(), &[]).unwrap();
        }
        let block = writer.finish().unwrap();
        let catalog = self.catalog();
        for (name, file) in &block.files {
            let path = paths::block_file(&tenant, id, name);
            catalog.bucket().put_file(&path, file).await.unwrap();
        }
        let cut = CutKey { partition: 0, window_end, cut: 0 };
        catalog.commit(&tenant, Change::ship(cut, vec![block.entry])).await.unwrap();
    }

    /// Deletes the samples of the series of an environment.
    async fn delete(&self, env: &str, range: TimeRange) {
        let selectors = vec![vec![Matcher::equal("env", env)]];
        self.catalog().delete(&TenantId::anonymous(), selectors, range).await.unwrap();
    }

    /// How many deletions are in force.
    async fn deletions(&self) -> usize {
        self.catalog().refresh(&TenantId::anonymous()).await.unwrap().deletions().len()
    }

    async fn blocks(&self) -> Vec<BlockEntry> {
        let newest = self.catalog().refresh(&TenantId::anonymous()).await.unwrap();
        newest.all_blocks().await.unwrap()
    }

    /// How many times 99 samples each block has, of all its series.
    async fn samples(&self) -> Vec<u64> {
        self.blocks().await.iter().map(|b| b.samples / 99).collect()
    }
}

#[tokio::test]
async fn a_day_is_compacted_when_it_is_over() {
    let rig = Rig::new();
    for window in [1, 2, 13, 14, 15] {
        rig.ship(window * WINDOW_MS).await;
    }
    let compactor = rig.compactor("one");
    let done = compactor.compact(None, false).await.unwrap();
    let done = &done[&TenantId::anonymous()];
    assert_eq!((done.replaced.len(), done.created.len()), (2, 1));
    assert_eq!(rig.samples().await, [6, 3, 3, 3]);
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    // Somebody asks for it, then more comes, and the day ends.
    compactor.compact(Some(TenantId::anonymous()), true).await.unwrap();
    assert_eq!(rig.samples().await, [6, 9]);
    rig.ship(24 * WINDOW_MS).await;
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    rig.clock.advance(Duration::from_secs(13 * 3600));
    compactor.compact(None, false).await.unwrap();
    assert_eq!(rig.samples().await, [6, 12]);
    assert_eq!(rig.blocks().await[1].level, 2);
}

/// A block that cannot be reached may be whole: nothing is set aside, other
/// days go on, and the next round finds it.
#[tokio::test]
async fn what_cannot_be_reached_is_tried_again() {
    let rig = Rig::new();
    for window in [1, 2, 13, 14] {
        rig.ship(window * WINDOW_MS).await;
    }
    let compactor = rig.compactor("one");
    let mut gate = rig.store.hold_call("anonymous/blocks/");
    let error = compactor.compact(None, true).await.unwrap_err();
    gate.arrived().await;
    assert!(error.kind.is_retryable(), "{error}");
    assert_eq!(rig.blocks().await.len(), 3);
    compactor.compact(None, true).await.unwrap();
    assert_eq!(rig.samples().await, [6, 6]);
    assert!(rig.blocks().await.iter().all(|b| b.set_aside.is_none()));
}

/// Of two that compact the same blocks one has worked for nothing.
#[tokio::test]
async fn who_is_late_loses_and_harms_nothing() {
    for place in ["put anonymous/blocks/", "put anonymous/catalog/0000"] {
        let rig = Rig::new();
        for window in 1..4 {
            rig.ship(window * WINDOW_MS).await;
        }
        let (slow, fast) = (rig.compactor("slow"), rig.compactor("fast"));
        let mut gate = rig.store.hold_call(place);
        let late = tokio::spawn(async move { slow.compact(None, false).await });
        gate.arrived().await;
        fast.compact(None, false).await.unwrap();
        let made = rig.blocks().await;
        gate.open();
        let late = late.await.unwrap().unwrap();
        assert!(late.is_empty(), "{late:?}");
        assert_eq!((rig.blocks().await, made.len()), (made, 1), "{place}");
    }
}

/// Series that their rule keeps for less than others leave a day when it is past
/// that, and the day goes with the last of them.
#[tokio::test]
async fn series_go_by_their_own_rule() {
    let rig = Rig::new();
    for window in [1, 2, 13] {
        rig.ship(window * WINDOW_MS).await;
    }
    let is = |env: &str| vec![Matcher::new(MatchOp::Equal, "env", env).unwrap()];
    let rules = vec![(is("dev"), 2 * DAY_MS), (is("test"), 9 * DAY_MS)];
    let retention = Retention { rules, others: 4 * DAY_MS, ..Retention::default() };
    let compactor = rig.keeping("one", retention, Config::default());
    let mut seen = Vec::new();
    for _ in 0..11 {
        compactor.compact(None, false).await.unwrap();
        seen.push(rig.samples().await);
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        rig.clock.advance(Duration::from_millis(DAY_MS as u64));
    }
    // From noon of the second day on; the first day has two windows. When the last
    // rule ends a block, it does so by the time of its last sample.
    let expected: [&[u64]; 11] =
        [&[6, 3], &[6, 3], &[4, 3], &[4, 2], &[2, 2], &[2, 1], &[2, 1], &[2, 1], &[1], &[], &[]];
    assert_eq!(seen, expected);
}

/// Series leave the rollups of a day as they leave its raw samples.
#[tokio::test]
async fn rules_hold_for_rollups_that_are_there() {
    let rig = Rig::new();
    for window in [1, 2] {
        rig.ship(window * WINDOW_MS).await;
    }
    let dev = vec![Matcher::new(MatchOp::Equal, "env", "dev").unwrap()];
    let (rules, rollups_after) = (vec![(dev, 2 * DAY_MS)], DAY_MS / 4);
    let retention = Retention { rules, rollups_after, ..Retention::default() };
    let compactor = rig.keeping("one", retention, Config::default());
    for series in [3, 2] {
        compactor.compact(None, false).await.unwrap();
        let blocks = rig.blocks().await;
        let all: Vec<(i64, u64)> = blocks.iter().map(|b| (b.resolution, b.series)).collect();
        assert_eq!(BTreeMap::from_iter(all), [0, 300_000, 3_600_000].map(|r| (r, series)).into());
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        rig.clock.advance(Duration::from_millis(2 * DAY_MS as u64));
    }
}

/// Each resolution has a limit of its own, and a finer one waits for the coarser ones.
#[tokio::test]
async fn resolutions_go_one_after_the_other() {
    let rig = Rig::new();
    rig.ship(WINDOW_MS).await;
    let (raw, five_minutes, hour) = (3 * DAY_MS, 6 * DAY_MS, 9 * DAY_MS);
    let retention = Retention { raw, five_minutes, hour, ..Retention::default() };
    let compactor = rig.keeping("one", retention, Config::default());
    let mut seen = Vec::new();
    for _ in 0..10 {
        compactor.compact(None, false).await.unwrap();
        let mut all: Vec<i64> = rig.blocks().await.iter().map(|b| b.resolution / 60_000).collect();
        all.sort_unstable();
        seen.push(all);
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        rig.clock.advance(Duration::from_millis(DAY_MS as u64));
    }
    let expected: [&[i64]; 10] =
        [&[0], &[0], &[0], &[0, 5, 60], &[5, 60], &[5, 60], &[60], &[60], &[60], &[]];
    assert_eq!(seen, expected);
}

#[tokio::test]
async fn the_oldest_blocks_make_room() {
    let rig = Rig::new();
    for window in [1, 13, 14, 15] {
        rig.ship(window * WINDOW_MS).await;
    }
    let blocks = rig.blocks().await;
    let most = blocks[2].size() + blocks[3].size();
    let config = Config { max_bucket_size: ByteSize(most), ..Config::default() };
    let compactor = rig.keeping("one", Retention::default(), config);
    let done = compactor.compact(None, false).await.unwrap();
    let dropped: Vec<Ulid> = blocks[..2].iter().map(|b| b.id).collect();
    assert_eq!(done[&TenantId::anonymous()].expired, dropped);
    assert_eq!(rig.blocks().await, blocks[2..]);
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
}

/// A day gets rollups, new ones when late samples were compacted with it, and
/// loses its raw samples when they are past their time.
#[tokio::test]
async fn rollups_follow_raw_samples_and_take_their_place() {
    let rig = Rig::new();
    for window in [1, 2, 13] {
        rig.ship(window * WINDOW_MS).await;
    }
    let (raw, rollups_after) = (3 * DAY_MS, DAY_MS / 4);
    let retention = Retention { raw, rollups_after, ..Retention::default() };
    let compactor = rig.keeping("one", retention, Config::default());
    // The resolutions of the first day's blocks, and the version that rollups know.
    let first_day = async || {
        assert!(compactor.compact(None, false).await.is_ok());
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        let blocks = rig.blocks().await.into_iter().filter(|b| b.range.end <= DAY_MS);
        let mut all: Vec<(i64, u64)> = blocks.map(|b| (b.resolution, b.seen)).collect();
        all.sort_unstable();
        (all.iter().map(|b| b.0).collect::<Vec<i64>>(), all.last().map_or(0, |b| b.1))
    };
    let (resolutions, seen) = first_day().await;
    assert_eq!(resolutions, [0, 300_000, 3_600_000]);
    rig.ship(3 * WINDOW_MS).await;
    let (resolutions, seen_late) = first_day().await;
    assert_eq!(resolutions, [0, 300_000, 3_600_000]);
    assert!(seen_late > seen, "{seen_late}");
    // What was taken in its last moment has a day to be shipped.
    rig.clock.advance(Duration::from_millis(3 * DAY_MS as u64));
    assert_eq!(first_day().await.0, [0, 300_000, 3_600_000]);
    rig.clock.advance(Duration::from_millis(DAY_MS as u64));
    let (resolutions, seen) = first_day().await;
    assert_eq!(resolutions, [300_000, 3_600_000]);
    // What comes after that is filled into the rollups, which stand for no newer version.
    rig.ship(4 * WINDOW_MS).await;
    assert_eq!(first_day().await, (vec![300_000, 3_600_000], seen));
}

/// Deleted samples leave the blocks after a while, or at once when somebody asks for
/// it; what was sent since stays.
#[tokio::test]
async fn deleted_samples_leave_the_blocks() {
    let rig = Rig::new();
    for window in [1, 2, 13] {
        rig.ship(window * WINDOW_MS).await;
    }
    let (compactor, tenant) = (rig.compactor("one"), TenantId::anonymous());
    compactor.compact(None, false).await.unwrap();
    assert_eq!(rig.samples().await, [6, 3]);
    rig.delete("dev", TimeRange::ALL).await;
    rig.ship(14 * WINDOW_MS).await;
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    assert_eq!((rig.samples().await, rig.deletions().await), (vec![6, 3, 3], 1));
    rig.clock.advance(Duration::from_secs(6 * 3600));
    let done = compactor.compact(None, false).await.unwrap();
    assert_eq!(done[&tenant].replaced.len(), 2);
    assert_eq!((rig.samples().await, rig.deletions().await), (vec![4, 2, 3], 0));
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    for env in ["prod", "test"] {
        rig.delete(env, TimeRange::ALL).await;
    }
    let done = compactor.erase(&tenant).await.unwrap();
    assert_eq!((done.replaced.len(), done.created.len()), (3, 1));
    assert_eq!((rig.samples().await, rig.deletions().await), (vec![1], 0));
}

/// Blocks in which nothing is deleted are not written again, and those that cannot be
/// read hold up no others.
#[tokio::test]
async fn deletions_leave_other_blocks_alone() {
    let rig = Rig::new();
    for window in 13..16 {
        rig.ship(window * WINDOW_MS).await;
    }
    let (compactor, tenant) = (rig.compactor("one"), TenantId::anonymous());
    let blocks = rig.blocks().await;
    rig.delete("stage", TimeRange::ALL).await;
    rig.delete("dev", TimeRange::window(12 * WINDOW_MS)).await;
    assert_eq!(compactor.erase(&tenant).await, Ok(Default::default()));
    assert_eq!(rig.deletions().await, 0);
    let ids = |blocks: &[BlockEntry]| blocks.iter().map(|b| b.id).collect::<Vec<_>>();
    assert_eq!(ids(&rig.blocks().await), ids(&blocks));

    let file = paths::block_file(&tenant, blocks[0].id, "series.parquet");
    rig.catalog().bucket().delete(&file).await.unwrap();
    rig.clock.advance(Duration::from_secs(1));
    rig.delete("dev", TimeRange::ALL).await;
    let done = compactor.erase(&tenant).await.unwrap();
    assert_eq!((done.set_aside.len(), done.created.len()), (1, 2));
    assert_eq!((rig.samples().await, rig.deletions().await), (vec![3, 2, 2], 1));
    let receipts = rig.catalog().receipts(&tenant, 1).await.unwrap();
    assert_eq!(receipts[0].unreadable, [blocks[0].id]);
}

/// What is deleted while a day is compacted is deleted of the new block, too.
#[tokio::test]
async fn a_deletion_overtakes_a_compaction() {
    let rig = Rig::new();
    for window in [1, 2] {
        rig.ship(window * WINDOW_MS).await;
    }
    let (compactor, tenant) = (Arc::new(rig.compactor("one")), TenantId::anonymous());
    let mut gate = rig.store.hold_call("put anonymous/blocks/");
    let working = tokio::spawn({
        let compactor = Arc::clone(&compactor);
        async move { compactor.compact(None, false).await }
    });
    gate.arrived().await;
    rig.delete("dev", TimeRange::ALL).await;
    gate.open();
    working.await.unwrap().unwrap();
    assert_eq!((rig.samples().await, rig.deletions().await), (vec![6], 1));
    compactor.erase(&tenant).await.unwrap();
    assert_eq!((rig.samples().await, rig.deletions().await), (vec![4], 0));
}

/// Rollups are made anew from raw samples that are left; without any they lose what
/// was deleted.
#[tokio::test]
async fn deleted_samples_leave_rollups() {
    let rig = Rig::new();
    for window in [1, 2] {
        rig.ship(window * WINDOW_MS).await;
    }
    let retention =
        Retention { raw: 3 * DAY_MS, rollups_after: DAY_MS / 4, ..Retention::default() };
    let (compactor, tenant) =
        (rig.keeping("one", retention, Config::default()), TenantId::anonymous());
    let series = async || rig.blocks().await.iter().map(|b| b.series).collect::<Vec<u64>>();
    compactor.compact(None, false).await.unwrap();
    assert_eq!(series().await, [3, 3, 3]);
    rig.delete("dev", TimeRange::ALL).await;
    compactor.erase(&tenant).await.unwrap();
    assert_eq!((series().await, rig.deletions().await), (vec![2, 2, 2], 0));
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    rig.clock.advance(Duration::from_millis(4 * DAY_MS as u64));
    compactor.compact(None, false).await.unwrap();
    assert_eq!(series().await, [2, 2]);
    rig.delete("prod", TimeRange::ALL).await;
    compactor.erase(&tenant).await.unwrap();
    assert_eq!((series().await, rig.deletions().await), (vec![1, 1], 0));
}
