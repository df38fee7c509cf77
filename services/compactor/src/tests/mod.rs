//! Tests for the compactor with real blocks in an in-memory bucket that can inject faults.

mod early_rollups;
mod fleet;
mod late_shipping;
mod long_runs;
mod merged_rollups;
mod retention_delay;
mod scrub;
mod sparse_rollups;
mod spike;
mod stranded;
mod weeks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use object_store::memory::InMemory;
use prometheus::Registry;
use tempfile::TempDir;
use ulid::Ulid;
use varve_block::{BlockEntry, BlockSpec, BlockWriter};
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig, Change, CutKey, paths};
use varve_model::{
    DAY_MS, FloatSamples, HashRange, Labels, MatchOp, Matcher, Metadata, TenantId, TimeRange,
    WINDOW_MS, format,
};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::{Clock, ManualClock, random_bytes};
use varve_testkit::FaultyStore;

use crate::{Compactor, Config, Deps, Membership, Retention, RetentionSource};

impl RetentionSource for Retention {
    fn retention(&self, _: &TenantId) -> Retention {
        self.clone()
    }

    fn all(&self) -> (Retention, Vec<(TenantId, Retention)>) {
        (self.clone(), Vec::new())
    }
}

fn up(env: &str) -> Labels {
    Labels::from_pairs([("__name__", "up"), ("env", env)]).unwrap()
}

/// Returns a configuration under which raw blocks stay in days.
fn without_weeks() -> Config {
    Config { merge_weeks_after: HumanDuration::default(), ..Config::default() }
}

struct Fixture {
    store: FaultyStore,
    clock: Arc<ManualClock>,
    dir: TempDir,
}

impl Fixture {
    /// Starts the clock at noon of the second day, with the format of a new cluster.
    fn new() -> Self {
        format::activate(format::NEWEST);
        let store = FaultyStore::new(Arc::new(InMemory::new()));
        let clock = Arc::new(ManualClock::new(DAY_MS + DAY_MS / 2));
        Self { store, clock, dir: TempDir::new().unwrap() }
    }

    /// Returns a catalog whose requests time out quickly and are not retried.
    fn catalog(&self) -> Catalog {
        let config = BucketConfig {
            timeout: HumanDuration::default(),
            max_retries: 0,
            ..Default::default()
        };
        let bucket = Bucket::from_store(Arc::new(self.store.clone()), &config, Default::default());
        Catalog::open(bucket, self.clock.clone(), CatalogConfig::default()).unwrap()
    }

    fn compactor(&self, name: &str) -> Compactor {
        self.compactor_with(name, Retention::default(), Config::default())
    }

    fn compactor_with(&self, name: &str, retention: Retention, config: Config) -> Compactor {
        self.member(name, Membership::ALONE, retention, config)
    }

    /// Returns a compactor that applies `retention` without a delay.
    fn member(
        &self,
        name: &str,
        membership: Membership,
        retention: Retention,
        config: Config,
    ) -> Compactor {
        let config = Config { retention_delay: HumanDuration::default(), ..config };
        self.start(name, membership, retention, config)
    }

    fn start(
        &self,
        name: &str,
        membership: Membership,
        retention: Retention,
        config: Config,
    ) -> Compactor {
        let deps = Deps {
            node: name.to_owned(),
            membership: Arc::new(move || membership),
            catalog: Arc::new(self.catalog()),
            clock: self.clock.clone(),
            retentions: Arc::new(retention),
            ship: Arc::new(|_, _| std::future::ready(Ok(())).boxed()),
            lost_periods: Arc::new(|_| Vec::new()),
            scratch: self.dir.path().join(name),
            registry: Registry::new(),
        };
        crate::start(config, deps).unwrap()
    }

    /// Ships a block for the window that ends at `window_end`.
    async fn ship(&self, window_end: i64) {
        self.ship_range(window_end, HashRange::ALL, &["dev", "prod", "test"].map(up)).await;
    }

    /// Ships the block of a partition, with the sorted `series` that are in its range.
    async fn ship_range(&self, window_end: i64, hashes: HashRange, series: &[Labels]) {
        let cut = CutKey { partition: hashes.index(), window_end, cut: 0 };
        self.ship_cut(cut, hashes, series, &[]).await;
    }

    /// Ships a block like [`Self::ship_range`], for any cut of a window and with metric metadata.
    async fn ship_cut(
        &self,
        cut: CutKey,
        hashes: HashRange,
        series: &[Labels],
        metadata: &[(String, Metadata)],
    ) {
        let mut samples = FloatSamples::default();
        (1..100).for_each(|i| samples.push(cut.window_end - WINDOW_MS + i * 1000, i as f64, 0));
        self.ship_with(cut, hashes, |writer| {
            for labels in series.iter().filter(|labels| hashes.contains(labels.hash64())) {
                writer.push(labels, samples.clone(), Default::default(), &[]).unwrap();
            }
            for (metric, metadata) in metadata {
                writer.metadata(metric, metadata);
            }
        })
        .await;
    }

    /// Ships a block with the contents that `fill` writes.
    async fn ship_with(&self, cut: CutKey, hashes: HashRange, fill: impl FnOnce(&mut BlockWriter)) {
        let change = Change::ship(cut, vec![self.upload(cut, hashes, fill).await]);
        self.catalog().commit(&TenantId::anonymous(), change).await.unwrap();
    }

    /// Uploads a block like [`Self::ship_with`], but does not commit it.
    async fn upload(
        &self,
        cut: CutKey,
        hashes: HashRange,
        fill: impl FnOnce(&mut BlockWriter),
    ) -> BlockEntry {
        let (tenant, window_end) = (TenantId::anonymous(), cut.window_end);
        let id = Ulid::from_parts(self.clock.now_ms() as u64, u128::from_le_bytes(random_bytes()));
        let source_version = self.catalog().refresh(&tenant).await.unwrap().version();
        let range = TimeRange::window(window_end);
        let spec = BlockSpec::new(id, tenant.clone(), range);
        let spec = BlockSpec { source_version, partition: cut.partition, cut: cut.cut, ..spec };
        let dir = self.dir.path().join(id.to_string());
        std::fs::create_dir(&dir).unwrap();
        let mut writer = BlockWriter::create(
            &dir,
            BlockSpec { index: 1, min_hash: hashes.first(), max_hash: hashes.last(), ..spec },
        )
        .unwrap();
        fill(&mut writer);
        let block = writer.finish().unwrap();
        let catalog = self.catalog();
        for (name, file) in &block.files {
            let path = paths::block_file(&tenant, id, name);
            catalog.bucket().put_file(&path, file).await.unwrap();
        }
        block.entry
    }

    /// Deletes the samples of the series with this `env` label.
    async fn delete(&self, env: &str, range: TimeRange) {
        let selectors = vec![vec![Matcher::equal("env", env)]];
        self.catalog().delete(&TenantId::anonymous(), selectors, range).await.unwrap();
    }

    /// Returns the number of pending deletions.
    async fn deletions(&self) -> usize {
        self.catalog().refresh(&TenantId::anonymous()).await.unwrap().deletions().len()
    }

    async fn blocks(&self) -> Vec<BlockEntry> {
        let newest = self.catalog().refresh(&TenantId::anonymous()).await.unwrap();
        newest.all_blocks().await.unwrap()
    }

    /// Returns the sample count of each block, in units of 99 (one series in one window).
    async fn samples(&self) -> Vec<u64> {
        self.blocks().await.iter().map(|b| b.samples / 99).collect()
    }
}

#[tokio::test]
async fn day_is_compacted_after_it_ends() {
    let fixture = Fixture::new();
    for window in [1, 2, 13, 14, 15] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let compactor = fixture.compactor("one");
    let summary = compactor.compact(None, false).await.unwrap();
    let summary = &summary[&TenantId::anonymous()];
    assert_eq!((summary.replaced.len(), summary.created.len()), (2, 1));
    assert_eq!(fixture.samples().await, [6, 3, 3, 3]);
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    // Force a compaction, ship another block, and let the day end.
    compactor.compact(Some(TenantId::anonymous()), true).await.unwrap();
    assert_eq!(fixture.samples().await, [6, 9]);
    fixture.ship(24 * WINDOW_MS).await;
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    fixture.clock.advance(Duration::from_secs(14 * 3600));
    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.samples().await, [6, 12]);
    assert_eq!(fixture.blocks().await[1].level, 2);
}

/// A block that cannot be read because of a temporary bucket error may be intact, so it is not
/// quarantined. Other days are still compacted, and the next run compacts the block.
#[tokio::test]
async fn unreachable_block_is_retried_not_quarantined() {
    let fixture = Fixture::new();
    for window in [1, 2, 13, 14] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let compactor = fixture.compactor("one");
    let mut gate = fixture.store.hold_call("anonymous/blocks/");
    let error = compactor.compact(None, true).await.unwrap_err();
    gate.arrived().await;
    assert!(error.kind.is_retryable(), "{error}");
    assert_eq!(fixture.blocks().await.len(), 3);
    compactor.compact(None, true).await.unwrap();
    assert_eq!(fixture.samples().await, [6, 6]);
    assert!(fixture.blocks().await.iter().all(|b| b.quarantine_reason.is_none()));
}

/// When two compactors compact the same blocks, the slower one changes nothing.
#[tokio::test]
async fn concurrent_compaction_of_the_same_blocks_commits_once() {
    for request in ["put anonymous/blocks/", "put anonymous/catalog/0000"] {
        let fixture = Fixture::new();
        for window in 1..4 {
            fixture.ship(window * WINDOW_MS).await;
        }
        let (slow, fast) = (fixture.compactor("slow"), fixture.compactor("fast"));
        let mut gate = fixture.store.hold_call(request);
        let late = tokio::spawn(async move { slow.compact(None, false).await });
        gate.arrived().await;
        fast.compact(None, false).await.unwrap();
        let compacted = fixture.blocks().await;
        gate.open();
        let late = late.await.unwrap().unwrap();
        assert!(late.is_empty(), "{late:?}");
        assert_eq!((fixture.blocks().await, compacted.len()), (compacted, 1), "{request}");
    }
}

/// A series is dropped from a day's block when the series' own retention expires. The block is
/// removed when its last series expires.
#[tokio::test]
async fn series_expire_by_their_own_retention_rule() {
    let fixture = Fixture::new();
    for window in [1, 2, 13] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let is = |env: &str| vec![Matcher::new(MatchOp::Equal, "env", env).unwrap()];
    let rules = vec![(is("dev"), 2 * DAY_MS), (is("test"), 9 * DAY_MS)];
    let retention = Retention { rules, others: 4 * DAY_MS, ..Retention::default() };
    let compactor = fixture.compactor_with("one", retention, Config::default());
    let mut seen = Vec::new();
    for _ in 0..11 {
        compactor.compact(None, false).await.unwrap();
        seen.push(fixture.samples().await);
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        fixture.clock.advance(Duration::from_millis(DAY_MS as u64));
    }
    // The expected sample counts, one entry per day, starting at noon of the second day. The first
    // day has data in two windows. The rule with the longest retention removes a whole block based
    // on the time of its last sample.
    let expected: [&[u64]; 11] =
        [&[6, 3], &[6, 3], &[4, 3], &[4, 2], &[2, 2], &[2, 1], &[2, 1], &[2, 1], &[1], &[], &[]];
    assert_eq!(seen, expected);
}

/// Retention rules drop series from existing rollups as they do from raw blocks.
#[tokio::test]
async fn retention_rules_apply_to_existing_rollups() {
    let fixture = Fixture::new();
    for window in [1, 2] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let dev = vec![Matcher::new(MatchOp::Equal, "env", "dev").unwrap()];
    let (rules, rollups_after) = (vec![(dev, 2 * DAY_MS)], DAY_MS / 4);
    let retention = Retention { rules, rollups_after, ..Retention::default() };
    let compactor = fixture.compactor_with("one", retention, Config::default());
    for series in [3, 2] {
        compactor.compact(None, false).await.unwrap();
        let blocks = fixture.blocks().await;
        let all: Vec<(i64, u64)> = blocks.iter().map(|b| (b.resolution, b.series)).collect();
        assert_eq!(BTreeMap::from_iter(all), [0, 300_000, 3_600_000].map(|r| (r, series)).into());
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        fixture.clock.advance(Duration::from_millis(2 * DAY_MS as u64));
    }
}

/// Raw samples, 5-minute rollups and 1-hour rollups each have their own retention period. Finer
/// data is not removed until the coarser rollups exist.
#[tokio::test]
async fn each_resolution_expires_by_its_own_retention() {
    let fixture = Fixture::new();
    fixture.ship(WINDOW_MS).await;
    let (raw, five_minutes, hour) = (3 * DAY_MS, 6 * DAY_MS, 9 * DAY_MS);
    let retention = Retention { raw, five_minutes, hour, ..Retention::default() };
    let compactor = fixture.compactor_with("one", retention, Config::default());
    let mut seen = Vec::new();
    for _ in 0..10 {
        compactor.compact(None, false).await.unwrap();
        let mut all: Vec<i64> =
            fixture.blocks().await.iter().map(|b| b.resolution / 60_000).collect();
        all.sort_unstable();
        seen.push(all);
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        fixture.clock.advance(Duration::from_millis(DAY_MS as u64));
    }
    let expected: [&[i64]; 10] =
        [&[0], &[0], &[0], &[0, 5, 60], &[5, 60], &[5, 60], &[60], &[60], &[60], &[]];
    assert_eq!(seen, expected);
}

#[tokio::test]
async fn max_bucket_size_removes_the_oldest_blocks() {
    let fixture = Fixture::new();
    for window in [1, 13, 14, 15] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let blocks = fixture.blocks().await;
    let max_size = blocks[2].size() + blocks[3].size();
    let config = Config { max_bucket_size: ByteSize(max_size), ..Config::default() };
    let compactor = fixture.compactor_with("one", Retention::default(), config);
    let summary = compactor.compact(None, false).await.unwrap();
    let dropped: Vec<Ulid> = blocks[..2].iter().map(|b| b.id).collect();
    assert_eq!(summary[&TenantId::anonymous()].expired, dropped);
    assert_eq!(fixture.blocks().await, blocks[2..]);
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
}

/// Follows one day through its lifecycle. The day is rolled up, and is rolled up again after late
/// samples are compacted. Finally its raw samples expire and only the rollups remain.
#[tokio::test]
async fn rollups_track_late_samples_and_outlive_raw_samples() {
    let fixture = Fixture::new();
    for window in [1, 2, 13] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let (raw, rollups_after) = (3 * DAY_MS, DAY_MS / 4);
    let retention = Retention { raw, rollups_after, ..Retention::default() };
    let compactor = fixture.compactor_with("one", retention, Config::default());
    // Returns the resolutions of the first day's blocks and the source version of the rollups.
    let first_day = async || {
        assert!(compactor.compact(None, false).await.is_ok());
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        let blocks = fixture.blocks().await.into_iter().filter(|b| b.range.end <= DAY_MS);
        let mut all: Vec<(i64, u64)> = blocks.map(|b| (b.resolution, b.source_version)).collect();
        all.sort_unstable();
        (all.iter().map(|b| b.0).collect::<Vec<i64>>(), all.last().map_or(0, |b| b.1))
    };
    let (resolutions, seen) = first_day().await;
    assert_eq!(resolutions, [0, 300_000, 3_600_000]);
    fixture.ship(3 * WINDOW_MS).await;
    let (resolutions, seen_late) = first_day().await;
    assert_eq!(resolutions, [0, 300_000, 3_600_000]);
    assert!(seen_late > seen, "{seen_late}");
    // Raw samples are kept one more day, so that the last accepted ones can be shipped.
    fixture.clock.advance(Duration::from_millis(3 * DAY_MS as u64));
    assert_eq!(first_day().await.0, [0, 300_000, 3_600_000]);
    fixture.clock.advance(Duration::from_millis(DAY_MS as u64));
    let (resolutions, seen) = first_day().await;
    assert_eq!(resolutions, [300_000, 3_600_000]);
    // Later samples are backfilled into the rollups, whose source version does not change.
    fixture.ship(4 * WINDOW_MS).await;
    assert_eq!(first_day().await, (vec![300_000, 3_600_000], seen));
}

/// Deleted samples are erased after the delay, or immediately on request. Samples written after the
/// deletion remain.
#[tokio::test]
async fn deleted_samples_are_erased_from_blocks() {
    let fixture = Fixture::new();
    for window in [1, 2, 13] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let (compactor, tenant) = (fixture.compactor("one"), TenantId::anonymous());
    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.samples().await, [6, 3]);
    fixture.delete("dev", TimeRange::ALL).await;
    fixture.ship(14 * WINDOW_MS).await;
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    assert_eq!((fixture.samples().await, fixture.deletions().await), (vec![6, 3, 3], 1));
    fixture.clock.advance(Duration::from_secs(6 * 3600));
    let summary = compactor.compact(None, false).await.unwrap();
    assert_eq!(summary[&tenant].replaced.len(), 2);
    assert_eq!((fixture.samples().await, fixture.deletions().await), (vec![4, 2, 3], 0));
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    for env in ["prod", "test"] {
        fixture.delete(env, TimeRange::ALL).await;
    }
    let summary = compactor.erase(&tenant).await.unwrap();
    assert_eq!((summary.replaced.len(), summary.created.len()), (3, 1));
    assert_eq!((fixture.samples().await, fixture.deletions().await), (vec![1], 0));
}

/// Blocks that a deletion does not affect are not rewritten. An unreadable block does not prevent
/// the other blocks from being processed.
#[tokio::test]
async fn deletions_do_not_rewrite_unaffected_blocks() {
    let fixture = Fixture::new();
    for window in 13..16 {
        fixture.ship(window * WINDOW_MS).await;
    }
    let (compactor, tenant) = (fixture.compactor("one"), TenantId::anonymous());
    let blocks = fixture.blocks().await;
    fixture.delete("stage", TimeRange::ALL).await;
    fixture.delete("dev", TimeRange::window(12 * WINDOW_MS)).await;
    assert_eq!(compactor.erase(&tenant).await, Ok(Default::default()));
    assert_eq!(fixture.deletions().await, 0);
    let ids = |blocks: &[BlockEntry]| blocks.iter().map(|b| b.id).collect::<Vec<_>>();
    assert_eq!(ids(&fixture.blocks().await), ids(&blocks));

    let file = paths::block_file(&tenant, blocks[0].id, "series.parquet");
    fixture.catalog().bucket().delete(&file).await.unwrap();
    fixture.clock.advance(Duration::from_secs(1));
    fixture.delete("dev", TimeRange::ALL).await;
    let summary = compactor.erase(&tenant).await.unwrap();
    assert_eq!((summary.quarantined.len(), summary.created.len()), (1, 2));
    assert_eq!((fixture.samples().await, fixture.deletions().await), (vec![3, 2, 2], 1));
    let receipts = fixture.catalog().receipts(&tenant, 1).await.unwrap();
    assert_eq!(receipts[0].unreadable, [blocks[0].id]);
}

/// A sender that keeps writing to a past day must not keep a run from ending.
#[tokio::test]
async fn block_shipped_during_a_run_waits_for_the_next_run() {
    let raw_expired = Retention { raw: DAY_MS, ..Retention::default() };
    for (retention, raw_blocks) in [(Retention::default(), 2), (raw_expired, 1)] {
        let fixture = Fixture::new();
        fixture.clock.advance(Duration::from_secs(10 * 86_400));
        let compactor = Arc::new(fixture.compactor_with("one", retention, Config::default()));
        fixture.ship(WINDOW_MS).await;
        compactor.compact(None, false).await.unwrap();

        fixture.ship(2 * WINDOW_MS).await;
        let mut gate = fixture.store.hold_call("put anonymous/blocks/");
        let run = tokio::spawn({
            let compactor = Arc::clone(&compactor);
            async move { compactor.compact(None, false).await }
        });
        gate.arrived().await;
        fixture.ship(3 * WINDOW_MS).await;
        gate.open();
        run.await.unwrap().unwrap();
        let count_raw =
            async || fixture.blocks().await.iter().filter(|b| b.resolution == 0).count();
        assert_eq!(count_raw().await, raw_blocks);
        compactor.compact(None, false).await.unwrap();
        assert_eq!(count_raw().await, raw_blocks - 1);
    }
}

/// A job stalls while it reads its sources, or after it has uploaded a part of its block.
#[tokio::test]
async fn long_job_commits_at_its_first_attempt() {
    for (call, hours) in
        [("anonymous/blocks/", 100), ("put anonymous/blocks/", 20), ("/block.json", 20)]
    {
        let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
        for window in [1, 2] {
            fixture.ship(window * WINDOW_MS).await;
        }
        let (compactor, catalog) = (fixture.compactor("one"), fixture.catalog());
        let mut gate = fixture.store.hold_call(call);
        let run = tokio::spawn(async move { compactor.compact(None, false).await });
        gate.arrived().await;
        fixture.clock.advance(Duration::from_secs(hours * 3600));
        varve_bucket::catalog::gc::collect(&catalog, &tenant).await.unwrap();
        gate.open();
        run.await.unwrap().unwrap();
        assert_eq!(fixture.samples().await, [6], "{call}");

        fixture.clock.advance(Duration::from_secs(48 * 3600));
        varve_bucket::catalog::gc::collect(&catalog, &tenant).await.unwrap();
        let block = fixture.blocks().await.remove(0);
        assert_eq!(catalog.find_damage(&tenant, &block).await, Ok(None));
        assert_eq!(catalog.rebuild_obstacle(&tenant, block.id).await.unwrap(), None);
    }
}

/// A job builds two rollups, and the first one reaches `catalog.orphan_min_age` during the upload of
/// the second one.
#[tokio::test]
async fn uploaded_block_is_renewed_during_a_long_step() {
    let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
    fixture.ship(WINDOW_MS).await;
    let retention = Retention { rollups_after: DAY_MS / 4, ..Retention::default() };
    let mut compactor = fixture.compactor_with("one", retention, without_weeks());
    // The paused uploads must not time out.
    let config = BucketConfig { timeout: HumanDuration::from_secs(600), ..Default::default() };
    let bucket = Bucket::from_store(Arc::new(fixture.store.clone()), &config, Default::default());
    let catalog = Catalog::open(bucket, fixture.clock.clone(), CatalogConfig::default()).unwrap();
    let catalog = Arc::new(catalog);
    compactor.catalog = Arc::clone(&catalog);

    let mut first = fixture.store.hold("series.parquet");
    let mut second = fixture.store.hold("series.parquet");
    let run = tokio::spawn(async move { compactor.compact(None, false).await });
    first.arrived().await;
    fixture.clock.advance(Duration::from_secs(5 * 3600));
    first.open();
    second.arrived().await;
    // A renewal requests `block.json` after it has copied the other files.
    let mut renewal = fixture.store.hold_call("/block.json");
    fixture.clock.advance(Duration::from_secs(20 * 3600));
    tokio::time::timeout(Duration::from_secs(60), renewal.arrived()).await.unwrap();
    renewal.open();
    varve_bucket::catalog::gc::collect(&catalog, &tenant).await.unwrap();
    second.open();
    run.await.unwrap().unwrap();

    let blocks = fixture.blocks().await;
    assert_eq!(blocks.iter().filter(|block| block.resolution != 0).count(), 2);
    for block in &blocks {
        assert_eq!(catalog.find_damage(&tenant, block).await, Ok(None));
    }
}

/// A deletion during a compaction also applies to the new block.
#[tokio::test]
async fn deletion_during_compaction_applies_to_the_new_block() {
    let fixture = Fixture::new();
    for window in [1, 2] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let (compactor, tenant) = (Arc::new(fixture.compactor("one")), TenantId::anonymous());
    let mut gate = fixture.store.hold_call("put anonymous/blocks/");
    let working = tokio::spawn({
        let compactor = Arc::clone(&compactor);
        async move { compactor.compact(None, false).await }
    });
    gate.arrived().await;
    fixture.delete("dev", TimeRange::ALL).await;
    gate.open();
    working.await.unwrap().unwrap();
    assert_eq!((fixture.samples().await, fixture.deletions().await), (vec![6], 1));
    compactor.erase(&tenant).await.unwrap();
    assert_eq!((fixture.samples().await, fixture.deletions().await), (vec![4], 0));
}

/// After a deletion, rollups are rebuilt from the remaining raw samples. If the raw samples have
/// expired, the deleted series are removed from the rollups directly.
#[tokio::test]
async fn deleted_samples_are_erased_from_rollups() {
    let fixture = Fixture::new();
    for window in [1, 2] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let retention =
        Retention { raw: 3 * DAY_MS, rollups_after: DAY_MS / 4, ..Retention::default() };
    let (compactor, tenant) =
        (fixture.compactor_with("one", retention, Config::default()), TenantId::anonymous());
    let series = async || fixture.blocks().await.iter().map(|b| b.series).collect::<Vec<u64>>();
    compactor.compact(None, false).await.unwrap();
    assert_eq!(series().await, [3, 3, 3]);
    fixture.delete("dev", TimeRange::ALL).await;
    compactor.erase(&tenant).await.unwrap();
    assert_eq!((series().await, fixture.deletions().await), (vec![2, 2, 2], 0));
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    fixture.clock.advance(Duration::from_millis(4 * DAY_MS as u64));
    compactor.compact(None, false).await.unwrap();
    assert_eq!(series().await, [2, 2]);
    fixture.delete("prod", TimeRange::ALL).await;
    compactor.erase(&tenant).await.unwrap();
    assert_eq!((series().await, fixture.deletions().await), (vec![1, 1], 0));
}
