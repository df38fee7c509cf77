//! Tests of the rollups that merges build, and of days that have rollups in only some hash ranges.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use varve_bucket::catalog::Cause;
use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_model::rollup::{Rollup, RollupNeeds};

use super::fleet::{SERIES, count, rollups, run_until_idle};
use super::*;

const HOUR_MS: i64 = 3_600_000;
const SCRAPE_INTERVAL_MS: i64 = 15_000;

impl Fixture {
    /// Ships `series` series with noisy values, in one block per partition.
    async fn ship_noise(&self, window: i64, cut: u64, series: i64, partition_bits: u32) {
        let window_end = window * WINDOW_MS;
        for hashes in HashRange::ALL.split(partition_bits) {
            let fill = |writer: &mut BlockWriter| {
                let all = (0..series).map(|number| (number, up(&format!("{number:04}"))));
                for (number, labels) in all.filter(|(_, labels)| hashes.contains(labels.hash64())) {
                    let mut samples = FloatSamples::default();
                    for i in 1..=WINDOW_MS / SCRAPE_INTERVAL_MS {
                        let time = window_end - WINDOW_MS + i * SCRAPE_INTERVAL_MS;
                        samples.push(time, ((time * (number + 1)) as f64 + cut as f64).sin(), 0);
                    }
                    writer.push(&labels, samples, Default::default(), &[]).unwrap();
                }
            };
            self.ship_with(CutKey { partition: hashes.index(), window_end, cut }, hashes, fill)
                .await;
        }
    }

    /// Returns `count` compactors that share their jobs.
    fn members(&self, count: usize, retention: &Retention, config: &Config) -> Vec<Compactor> {
        let member = |index: usize| {
            let membership = Membership { index, count };
            self.member(&index.to_string(), membership, retention.clone(), config.clone())
        };
        (0..count).map(member).collect()
    }

    /// Makes `compactor` export its bucket metrics to `registry`.
    fn observe(&self, compactor: &mut Compactor, registry: &Registry) {
        let (store, metrics) = (Arc::new(self.store.clone()), varve_bucket::Metrics::new(registry));
        let bucket = Bucket::from_store(store, &BucketConfig::default(), metrics);
        let catalog = Catalog::open(bucket, self.clock.clone(), CatalogConfig::default());
        compactor.catalog = Arc::new(catalog.unwrap());
    }

    /// Returns the contents of all rollups, by resolution and series.
    async fn rollup_contents(&self) -> BTreeMap<(i64, Labels), Rollup> {
        let (compactor, mut contents) = (self.compactor("reader"), BTreeMap::new());
        for block in self.blocks().await.iter().filter(|block| block.resolution != 0) {
            let reader = compactor.reader(&TenantId::anonymous(), block);
            let batches = reader.select_rollups(Vec::new(), TimeRange::ALL, RollupNeeds::ALL);
            for series in batches.try_concat().await.unwrap() {
                let rollup = series.decode(TimeRange::ALL).unwrap();
                assert!(contents.insert((block.resolution, series.labels), rollup).is_none());
            }
        }
        contents
    }

    /// Returns the number of commits that have added the current one-hour rollups.
    async fn hour_rollup_commits(&self) -> usize {
        let hours = self.of_resolution(HOUR_MS).await;
        hours.iter().map(|block| block.data_version).collect::<BTreeSet<_>>().len()
    }

    /// Removes the rollups that match `is_selected` from the catalog.
    async fn remove_rollups(&self, is_selected: impl Fn(&BlockEntry) -> bool) {
        let mut blocks = self.blocks().await;
        blocks.retain(|block| block.resolution != 0 && is_selected(block));
        let change = Change::remove(Cause::Retention, &blocks);
        self.catalog().commit(&TenantId::anonymous(), change).await.unwrap();
    }

    /// Creates two merged days of four partitions. The first day lacks the rollups of the last
    /// partition. Returns the configuration that divides the days.
    async fn with_partial_rollups() -> (Self, Config) {
        let fixture = Self::new();
        fixture.clock.advance(Duration::from_secs(86_400));
        for day in 0..2 {
            fixture.ship_day(day, 2, HashRange::ALL.split(2)).await;
        }
        let config = fixture.config_for(3).await;
        let compactor = fixture.compactor_with("first", rollups(), config.clone());
        compactor.compact(None, false).await.unwrap();
        fixture
            .remove_rollups(|block| block.range.end <= DAY_MS && block.max_hash == u64::MAX)
            .await;
        assert_eq!(fixture.of_resolution(HOUR_MS).await.len(), 7);
        (fixture, config)
    }
}

/// Returns the bytes of block files that were fetched from the bucket.
fn fetched_bytes(registry: &Registry) -> f64 {
    let families = registry.gather();
    let bytes = families.iter().filter(|family| family.name() == "varve_bucket_bytes_total");
    let metrics = bytes.flat_map(|family| family.get_metric());
    let ranges = metrics.filter(|metric| metric.get_label()[0].value() == "get_range");
    ranges.map(|metric| metric.get_counter().get_value()).sum()
}

#[tokio::test]
async fn day_is_fetched_once_for_its_merges_and_rollups() {
    for (partition_bits, series, count) in [(0, 60, 1), (2, 240, 2)] {
        let fixture = Fixture::new();
        // The rollups become due in the same run as the merges.
        fixture.clock.set(DAY_MS + HOUR_MS);
        for window in 1..=12 {
            fixture.ship_noise(window, 0, series, partition_bits).await;
        }
        let shipped: u64 = fixture.blocks().await.iter().map(BlockEntry::size).sum();
        let retention =
            Retention { hour_rollups_after: 2 * HOUR_MS, min_density: 15, ..Retention::default() };
        let mut compactors = fixture.members(count, &retention, &fixture.config_for(24).await);
        let registries: Vec<Registry> = (0..count).map(|_| Registry::new()).collect();
        for (compactor, registry) in compactors.iter_mut().zip(&registries) {
            fixture.observe(compactor, registry);
        }
        run_until_idle(&compactors).await;
        fixture.clock.set(DAY_MS + 2 * HOUR_MS);
        run_until_idle(&compactors).await;

        let hours = fixture.of_resolution(HOUR_MS).await;
        assert_eq!(hours.iter().map(|block| block.series).sum::<u64>(), series as u64);
        let shares = registries.iter().map(|registry| fetched_bytes(registry) / shipped as f64);
        let shares: Vec<f64> = shares.collect();
        assert!(shares.iter().sum::<f64>() <= 1.1, "{shares:?}");
        assert!(shares.iter().all(|share| share * count as f64 > 0.8), "{shares:?}");
    }
}

/// The sources have conflicting samples, as the two senders of an HA pair can cause, and a pending
/// deletion. Late samples then replace the first rollups.
#[tokio::test]
async fn rollups_of_a_merge_equal_the_rollups_of_the_merged_blocks() {
    let fixture = Fixture::new();
    for (window, cut) in [(1, 0), (2, 0), (2, 1)] {
        fixture.ship_noise(window, cut, 20, 1).await;
    }
    fixture.delete("0007", TimeRange::new(1_000_000, 9_000_000)).await;
    let compactor = fixture.compactor_with("one", rollups(), fixture.config_for(8).await);
    let jobs = || compactor.metrics.compaction_seconds.get_sample_count();
    for late_window in [None, Some(3)] {
        if let Some(window) = late_window {
            fixture.ship_noise(window, 0, 20, 1).await;
        }
        let before = jobs();
        compactor.compact(None, false).await.unwrap();
        assert_eq!((jobs() - before, fixture.blocks().await.len()), (2, 6));
        fixture.assert_rollups(20).await;
        let of_merges = fixture.rollup_contents().await;
        rebuild_catalog(&fixture.catalog(), &TenantId::anonymous()).await.unwrap();
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));

        fixture.remove_rollups(|_| true).await;
        compactor.compact(None, false).await.unwrap();
        assert!(fixture.rollup_contents().await == of_merges);
    }
}

#[tokio::test]
async fn rollups_of_stored_blocks_are_divided_by_hash_range() {
    let fixture = Fixture::new();
    fixture.ship_day(0, 2, HashRange::ALL.split(2)).await;
    let config = fixture.config_for(3).await;
    run_until_idle(&fixture.members(1, &Retention::default(), &config)).await;

    let compactors = fixture.members(2, &rollups(), &config);
    run_until_idle(&compactors).await;
    fixture.assert_rollups(SERIES).await;
    for compactor in &compactors {
        assert_eq!((count(compactor, "ok"), count(compactor, "conflict")), (2, 0));
    }
}

/// The limit is enough for the labels of one output block, but not for three.
#[tokio::test]
async fn merge_drops_its_rollups_instead_of_dividing_its_output() {
    let fixture = Fixture::new();
    let series: Vec<Labels> = (0..200).map(|i| up(&format!("{i:01000}"))).collect();
    for window in [1, 2] {
        fixture.ship_range(window * WINDOW_MS, HashRange::ALL, &series).await;
    }
    let config = Config { max_label_memory: ByteSize(3 << 20), ..without_weeks() };
    let compactor = fixture.compactor_with("one", rollups(), config);
    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.of_resolution(0).await.len(), 1);
    assert_eq!(compactor.metrics.compaction_seconds.get_sample_count(), 2);
    fixture.assert_rollups(200).await;
}

/// Queries use rollups only for the times that all hash ranges cover.
#[tokio::test]
async fn partitions_with_different_windows_get_rollups_of_one_time_range() {
    let fixture = Fixture::new();
    fixture.ship_day(0, 2, HashRange::ALL.split(1).take(1)).await;
    fixture.ship_day(0, 3, HashRange::ALL.split(1).skip(1)).await;
    run_until_idle(&fixture.members(2, &rollups(), &fixture.config_for(4).await)).await;
    assert_eq!(fixture.of_resolution(HOUR_MS).await.len(), 2);
    fixture.assert_rollups(SERIES).await;
}

#[tokio::test]
async fn samples_shipped_during_a_merge_are_late_for_its_rollups() {
    let fixture = Fixture::new();
    for window in [1, 2] {
        fixture.ship(window * WINDOW_MS).await;
    }
    let compactor = fixture.compactor_with("one", rollups(), Config::default());
    let mut gate = fixture.store.hold_call("put anonymous/blocks/");
    let run = tokio::spawn(async move { compactor.compact(None, false).await });
    gate.arrived().await;
    fixture.ship(3 * WINDOW_MS).await;
    gate.open();
    run.await.unwrap().unwrap();
    let late = fixture.of_resolution(0).await.pop().unwrap();
    let rollup = fixture.of_resolution(HOUR_MS).await.remove(0);
    assert!(rollup.max_time < late.min_time && rollup.source_version < late.data_version);
}

#[tokio::test]
async fn rollups_are_built_again_after_a_crash_before_either_commit() {
    for completed_commits in [0, 1] {
        let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
        for window in [1, 2] {
            fixture.ship(window * WINDOW_MS).await;
        }
        let compactor = fixture.compactor_with("one", rollups(), Config::default());
        let gates =
            (0..=completed_commits).map(|_| fixture.store.hold_call("put anonymous/catalog/0000"));
        let mut gates: Vec<_> = gates.collect();
        let run = tokio::spawn(async move { compactor.compact(None, false).await });
        for gate in &mut gates[..completed_commits] {
            gate.arrived().await;
            gate.open();
        }
        gates[completed_commits].arrived().await;
        run.abort();
        run.await.unwrap_err();

        rebuild_catalog(&fixture.catalog(), &tenant).await.unwrap();
        assert_eq!(fixture.samples().await, [&[3, 3][..], &[6]][completed_commits]);
        fixture
            .compactor_with("one", rollups(), Config::default())
            .compact(None, false)
            .await
            .unwrap();
        fixture.assert_rollups(3).await;
    }
}

#[tokio::test]
async fn missing_hash_range_is_rolled_up_before_its_raw_samples_are_removed() {
    for is_size_limit in [false, true] {
        let (fixture, mut config) = Fixture::with_partial_rollups().await;
        let mut retention = rollups();
        if is_size_limit {
            let size: u64 = fixture.blocks().await.iter().map(BlockEntry::size).sum();
            config.max_bucket_size = ByteSize(size - 1);
        } else {
            retention.raw = DAY_MS / 4;
        }
        // The compactor that does not own the missing range runs first.
        let owns_gap = |compactor: &Compactor, gap: &BlockEntry| {
            let job = crate::plan::Job::rewrite(gap.clone());
            compactor.ownership.membership().distance(&TenantId::anonymous(), &job) == 0
        };
        let gap = fixture.of_resolution(0).await.remove(3);
        let mut compactors = fixture.members(2, &retention, &config);
        compactors.sort_by_key(|compactor| owns_gap(compactor, &gap));
        for compactor in &compactors {
            compactor.compact_share().await.unwrap();
            let mut blocks = fixture.blocks().await;
            blocks.retain(|block| block.range.end <= DAY_MS);
            let series = |r| blocks.iter().filter(|b| b.resolution == r).map(|b| b.series).sum();
            assert!([series(0), series(HOUR_MS)].contains(&SERIES), "{is_size_limit}");
        }
        assert!(fixture.of_resolution(0).await.iter().all(|block| block.range.end > DAY_MS));
    }
}

#[tokio::test]
async fn size_limit_removes_a_partial_rollup_that_cannot_be_completed() {
    let (fixture, mut config) = Fixture::with_partial_rollups().await;
    let size: u64 = fixture.blocks().await.iter().map(BlockEntry::size).sum();
    config.max_bucket_size = ByteSize(size - 1);
    let without_rollups = fixture.compactor_with("one", Retention::default(), config);
    without_rollups.compact(None, false).await.unwrap();
    let mut blocks = fixture.blocks().await;
    blocks.retain(|block| block.range.end <= DAY_MS);
    assert!(blocks.is_empty(), "{blocks:?}");
    assert_eq!(fixture.of_resolution(HOUR_MS).await.len(), 4);
}

/// A rollup that covers the block's hashes would hide that its samples are missing.
#[tokio::test]
async fn hash_range_with_a_quarantined_block_stays_a_gap_until_its_day_expires() {
    let ((fixture, config), tenant) =
        (Fixture::with_partial_rollups().await, TenantId::anonymous());
    for has_intact_block in [false, true] {
        let damaged = fixture.of_resolution(0).await.remove(3);
        if has_intact_block {
            let (hashes, window_end) = (HashRange::of(u64::MAX, 2), 3 * WINDOW_MS);
            let series: Vec<Labels> = (0..50).map(|i| up(&format!("{i:03}"))).collect();
            fixture.ship_range(window_end, hashes, &series).await;
        } else {
            let file = paths::block_file(&tenant, damaged.id, "series.parquet");
            fixture.catalog().bucket().delete(&file).await.unwrap();
            fixture.catalog().quarantine(&tenant, &damaged, "a file is missing").await.unwrap();
        }
        fixture.clock.advance(Duration::from_secs(10 * 86_400));
        let compactor = fixture.compactor_with("one", rollups(), config.clone());
        compactor.compact(None, false).await.unwrap();
        let mut hours = fixture.of_resolution(HOUR_MS).await;
        hours.retain(|block| block.range.start < DAY_MS);
        assert!(hours.iter().all(|block| block.max_hash < damaged.min_hash), "{hours:?}");
    }

    let compactor = fixture.compactor_with("one", Retention { raw: DAY_MS, ..rollups() }, config);
    compactor.compact(None, false).await.unwrap();
    let raw = fixture.of_resolution(0).await;
    assert!(raw.iter().all(|block| block.quarantine_reason.is_some()), "{raw:?}");
}

/// Rollups that are built during the quarantine would lack the block's samples.
#[tokio::test]
async fn released_block_counts_as_new_if_only_other_hash_ranges_had_rollups() {
    let ((fixture, _), tenant) = (Fixture::with_partial_rollups().await, TenantId::anonymous());
    for (index, is_new) in [(0, false), (3, true)] {
        let block = fixture.of_resolution(0).await.remove(index);
        fixture.catalog().quarantine(&tenant, &block, "a read failed").await.unwrap();
        fixture.catalog().release(&tenant, &block).await.unwrap();
        let released = fixture.of_resolution(0).await.remove(index);
        assert_eq!(released.data_version > block.data_version, is_new);
    }
}

/// The day is older than the raw horizon, so a first rollup would turn the rest into a backfill.
#[tokio::test]
async fn import_before_the_raw_horizon_is_rolled_up_in_one_job() {
    let fixture = Fixture::new();
    fixture.clock.advance(Duration::from_secs(3 * 86_400));
    let horizon = Change::expire_raw(DAY_MS, []);
    fixture.catalog().commit(&TenantId::anonymous(), horizon).await.unwrap();
    fixture.ship_day(0, 2, HashRange::ALL.split(2)).await;
    let retention = Retention { raw: DAY_MS, ..rollups() };
    let compactor = fixture.compactor_with("one", retention, fixture.config_for(3).await);
    compactor.compact(None, false).await.unwrap();
    fixture.assert_rollups(SERIES).await;
    assert_eq!(fixture.hour_rollup_commits().await, 1);
}

/// A compactor of release 0.1.0 must never find a day with only some of its rollups.
#[tokio::test]
async fn hash_ranges_are_committed_together_in_the_format_of_the_first_release() {
    for (is_first_format, commits) in [(true, 1), (false, 4)] {
        let fixture = Fixture::new();
        fixture.ship_day(0, 2, HashRange::ALL.split(2)).await;
        let mut compactors = fixture.members(2, &rollups(), &fixture.config_for(3).await);
        for compactor in &mut compactors {
            if is_first_format {
                compactor.cluster_format = || format::FIRST;
            }
            compactor.compact_share().await.unwrap();
        }
        run_until_idle(&compactors).await;
        fixture.assert_rollups(SERIES).await;
        assert_eq!(fixture.hour_rollup_commits().await, commits);
    }
}

#[tokio::test]
async fn other_hash_ranges_are_rolled_up_around_the_rollups_of_a_quarantined_block() {
    for (index, has_late_samples) in [(0, false), (1, true)] {
        let ((fixture, config), tenant) =
            (Fixture::with_partial_rollups().await, TenantId::anonymous());
        let first_day = async |resolution| {
            let mut blocks = fixture.of_resolution(resolution).await;
            blocks.retain(|block| block.range.end <= DAY_MS);
            blocks
        };
        let damaged = first_day(0).await.remove(index);
        fixture.remove_rollups(|b| b.range.end <= DAY_MS && b.min_hash != damaged.min_hash).await;
        let kept = [first_day(300_000).await.remove(0), first_day(HOUR_MS).await.remove(0)];
        let file = paths::block_file(&tenant, damaged.id, "series.parquet");
        fixture.catalog().bucket().delete(&file).await.unwrap();
        fixture.catalog().quarantine(&tenant, &damaged, "a file is missing").await.unwrap();
        if has_late_samples {
            let series: Vec<Labels> = (0..50).map(|i| up(&format!("{i:03}"))).collect();
            fixture.ship_range(3 * WINDOW_MS, HashRange::of(u64::MAX, 2), &series).await;
        }

        for retention in [rollups(), Retention { raw: DAY_MS / 4, ..rollups() }] {
            run_until_idle(&fixture.members(2, &retention, &config)).await;
            for kept in &kept {
                let blocks = first_day(kept.resolution).await;
                assert!(blocks.contains(kept), "{blocks:?}");
                assert_eq!(blocks.iter().map(|block| block.series).sum::<u64>(), SERIES);
            }
        }
        let raw = first_day(0).await;
        assert_eq!(raw.iter().map(|block| block.id).collect::<Vec<_>>(), [damaged.id]);
    }
}

#[tokio::test]
async fn late_block_that_overlaps_an_irreplaceable_rollup_blocks_expiry_without_repeated_jobs() {
    let ((fixture, config), tenant) =
        (Fixture::with_partial_rollups().await, TenantId::anonymous());
    let damaged = fixture.of_resolution(0).await.remove(0);
    let file = paths::block_file(&tenant, damaged.id, "series.parquet");
    fixture.catalog().bucket().delete(&file).await.unwrap();
    fixture.catalog().quarantine(&tenant, &damaged, "a file is missing").await.unwrap();
    let series: Vec<Labels> = (0..50).map(|i| up(&format!("{i:03}"))).collect();
    fixture.ship_range(3 * WINDOW_MS, HashRange::ALL, &series).await;

    let compactors = fixture.members(1, &Retention { raw: DAY_MS / 4, ..rollups() }, &config);
    let mut rollups = Vec::new();
    for _ in 0..4 {
        let _ = compactors[0].compact_share().await;
        rollups.push(fixture.of_resolution(HOUR_MS).await);
    }
    assert_eq!(rollups[2], rollups[3]);
    let raw = fixture.of_resolution(0).await;
    assert!(raw.iter().any(|b| b.range.end <= DAY_MS && b.quarantine_reason.is_none()), "{raw:?}");
}

/// Each day has two hash ranges. The gaps between the days prevent joins.
#[tokio::test]
async fn periodic_run_counts_only_its_hash_share_of_a_day_toward_its_limit() {
    for (count, built) in [(1, 2 * 14), (2, 16)] {
        let fixture = Fixture::new();
        fixture.clock.set(33 * DAY_MS);
        for day in 0..16 {
            fixture.ship_day(2 * day, 1, HashRange::ALL.split(1)).await;
        }
        let retention = Retention { hour_rollups_after: 2 * HOUR_MS, ..Retention::default() };
        let compactors = fixture.members(count, &retention, &fixture.config_for(3).await);
        compactors[0].compact_share().await.unwrap();
        assert_eq!(fixture.of_resolution(HOUR_MS).await.len(), built);
    }
}
