//! Tests of days that are divided by hash range, and of several compactors that share their jobs.

use varve_bucket::catalog::rebuild::rebuild_catalog;

use super::*;
use crate::ownership::TAKEOVER_RUNS;
use crate::plan::Job;

pub(super) const SERIES: u64 = 200;

impl Fixture {
    /// Ships `windows` windows of each of the given partitions of a day.
    pub(super) async fn ship_day(
        &self,
        day: i64,
        windows: i64,
        partitions: impl Iterator<Item = HashRange>,
    ) {
        let series: Vec<Labels> = (0..SERIES).map(|i| up(&format!("{i:03}"))).collect();
        for hashes in partitions {
            for window in 1..=windows {
                self.ship_range(day * DAY_MS + window * WINDOW_MS, hashes, &series).await;
            }
        }
    }

    /// Returns a configuration under which `count` of the current blocks fill one compacted block.
    pub(super) async fn config_for(&self, count: u64) -> Config {
        let size = self.blocks().await.iter().map(BlockEntry::size).max().unwrap();
        Config { max_block_size: ByteSize(size * count), ..without_weeks() }
    }

    /// Returns the blocks of a resolution, sorted by time and hash range.
    pub(super) async fn of_resolution(&self, resolution: i64) -> Vec<BlockEntry> {
        let mut blocks = self.blocks().await;
        blocks.retain(|block| block.resolution == resolution);
        blocks.sort_by_key(|block| (block.range, block.min_hash));
        blocks
    }

    /// Asserts that the rollups have one time range, cover each hash once, and have `series`
    /// series.
    pub(super) async fn assert_rollups(&self, series: u64) {
        for resolution in [300_000, 3_600_000] {
            let blocks = self.of_resolution(resolution).await;
            let mut next = 0;
            for block in &blocks {
                assert_eq!((block.min_hash, block.range), (next, blocks[0].range), "{blocks:?}");
                next = block.max_hash.wrapping_add(1);
            }
            assert_eq!((next, blocks.iter().map(|block| block.series).sum()), (0, series));
        }
    }
}

pub(super) fn rollups() -> Retention {
    Retention { rollups_after: DAY_MS / 4, ..Retention::default() }
}

fn without_merges() -> Config {
    Config { compaction_delay: HumanDuration::from_secs(100 * 86_400), ..Config::default() }
}

pub(super) fn count(compactor: &Compactor, outcome: &str) -> u64 {
    compactor.metrics.compactions.with_label_values(&[outcome]).get()
}

/// Runs all compactors concurrently until none of them changes anything.
pub(super) async fn run_until_idle(compactors: &[Compactor]) {
    for _ in 0..10 {
        let runs = futures::future::try_join_all(compactors.iter().map(Compactor::compact_share));
        if runs.await.unwrap().iter().all(BTreeMap::is_empty) {
            return;
        }
    }
    panic!("compaction does not terminate");
}

#[tokio::test]
async fn three_compactors_share_merges_rollups_joins_and_deletions() {
    let fixture = Fixture::new();
    fixture.clock.advance(Duration::from_secs(8 * 86_400));
    for day in 0..2 {
        fixture.ship_day(day, 2, HashRange::ALL.split(2)).await;
    }
    let config = Config { erase_delay: HumanDuration::default(), ..fixture.config_for(3).await };
    let compactors = [0, 1, 2].map(|index| {
        let membership = Membership { index, count: 3 };
        fixture.member(&index.to_string(), membership, rollups(), config.clone())
    });
    run_until_idle(&compactors).await;
    let raw = fixture.of_resolution(0).await;
    assert_eq!(raw.iter().map(|block| block.level).collect::<Vec<_>>(), [1; 8]);
    fixture.assert_rollups(SERIES).await;
    assert!(compactors.iter().all(|compactor| count(compactor, "ok") >= 2));
    assert!(compactors.iter().all(|compactor| count(compactor, "conflict") == 0));

    // The deletion removes the rollups of one hash range, which must be built again.
    fixture.delete("007", TimeRange::ALL).await;
    run_until_idle(&compactors).await;
    assert_eq!(fixture.deletions().await, 0);
    fixture.assert_rollups(SERIES - 1).await;
}

#[tokio::test]
async fn jobs_of_an_inactive_compactor_are_taken_over_or_run_on_request() {
    for is_request in [false, true] {
        let fixture = Fixture::new();
        fixture.ship_day(0, 2, HashRange::ALL.split(2)).await;
        let (membership, config) = (Membership { index: 0, count: 2 }, fixture.config_for(3).await);
        let compactor = fixture.member("one", membership, Retention::default(), config);
        for _ in 0..TAKEOVER_RUNS {
            compactor.compact_share().await.unwrap();
        }
        assert_eq!(fixture.blocks().await.len(), 6);
        if is_request {
            compactor.compact(None, false).await.unwrap();
        } else {
            compactor.compact_share().await.unwrap();
        }
        assert_eq!(fixture.blocks().await.len(), 4);
    }
}

/// One partition has shipped nothing, and its range must still be covered by the rollups, also
/// in a rebuilt catalog.
#[tokio::test]
async fn day_with_more_than_64_blocks_and_a_gap_gets_complete_rollups() {
    let fixture = Fixture::new();
    let series: Vec<Labels> = (0..1500).map(|i| up(&format!("{i:04}"))).collect();
    for hashes in HashRange::ALL.split(7).skip(1).take(66) {
        fixture.ship_range(WINDOW_MS, hashes, &series).await;
    }
    let shipped = fixture.blocks().await.iter().map(|block| block.series).sum();
    let compactor = fixture.compactor_with("one", rollups(), without_merges());
    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.of_resolution(0).await.len(), 66);
    fixture.assert_rollups(shipped).await;
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    rebuild_catalog(&fixture.catalog(), &TenantId::anonymous()).await.unwrap();
    fixture.assert_rollups(shipped).await;
}

#[tokio::test]
async fn failed_job_is_reported_and_blocks_neither_other_jobs_nor_rollups() {
    let fixture = Fixture::new();
    fixture.ship_day(0, 2, HashRange::ALL.split(2)).await;
    let compactor = fixture.compactor_with("one", rollups(), fixture.config_for(3).await);
    let _gate = fixture.store.hold_call("anonymous/blocks/");
    compactor.compact(None, false).await.unwrap_err();
    assert_eq!(fixture.of_resolution(0).await.len(), 5);
    fixture.assert_rollups(SERIES).await;
    let summary = &compactor.problems()[0].summary;
    assert!(summary.starts_with("1 compaction job(s) of tenant anonymous failed"), "{summary}");
    assert_eq!(compactor.metrics.failed_jobs.get(), 1);

    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.of_resolution(0).await.len(), 4);
    assert_eq!((compactor.problems(), compactor.metrics.failed_jobs.get()), (Vec::new(), 0));
}

/// The owner of a rollup removes it in order to apply a deletion, and relies on the raw samples.
#[tokio::test]
async fn rollup_survives_deletion_while_another_compactor_expires_its_raw_samples() {
    let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
    fixture.ship_day(0, 1, HashRange::ALL.split(1)).await;
    let retention = Retention { raw: 3 * DAY_MS, ..rollups() };
    let other = fixture.compactor_with("other", retention.clone(), without_merges());
    other.compact(None, false).await.unwrap();
    fixture.clock.advance(Duration::from_secs(4 * 86_400));
    fixture.delete("007", TimeRange::ALL).await;

    let job = Job::rewrite(fixture.of_resolution(300_000).await.remove(0));
    let mut members = (0..8).map(|index| Membership { index, count: 8 });
    let membership = members.find(|member| member.distance(&tenant, &job) == 0).unwrap();
    let config = Config { erase_delay: HumanDuration::default(), ..without_merges() };
    let owner = fixture.member("owner", membership, retention, config);
    let mut gate = fixture.store.hold_call("put anonymous/catalog/0000");
    let erasing = tokio::spawn(async move { drop(owner.compact_share().await) });
    gate.arrived().await;
    other.compact(None, false).await.unwrap();
    assert_eq!(fixture.of_resolution(0).await, []);
    gate.open();
    erasing.await.unwrap();

    other.erase(&tenant).await.unwrap();
    assert_eq!(fixture.deletions().await, 0);
    assert_eq!(fixture.blocks().await.len(), 2);
    fixture.assert_rollups(SERIES - 1).await;
}

#[tokio::test]
async fn five_minute_rollups_stay_while_an_hour_rollup_of_one_range_is_quarantined() {
    let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
    fixture.ship_day(0, 2, HashRange::ALL.split(2)).await;
    let (raw, five_minutes, hour) = (3 * DAY_MS, 6 * DAY_MS, 30 * DAY_MS);
    let retention = Retention { raw, five_minutes, hour, ..rollups() };
    let compactor = fixture.compactor_with("one", retention, fixture.config_for(3).await);
    fixture.clock.advance(Duration::from_secs(4 * 86_400));
    compactor.compact(None, false).await.unwrap();
    let hours = fixture.of_resolution(3_600_000).await;
    assert!(hours.len() > 1 && fixture.of_resolution(0).await.is_empty(), "{hours:?}");

    let file = paths::block_file(&tenant, hours[0].id, "series.parquet");
    fixture.catalog().bucket().delete(&file).await.unwrap();
    fixture.catalog().quarantine(&tenant, &hours[0], "a file is missing").await.unwrap();
    fixture.clock.advance(Duration::from_secs(3 * 86_400));
    compactor.compact(None, false).await.unwrap();
    let kept = fixture.of_resolution(300_000).await;
    assert_eq!(kept.iter().map(|block| block.series).sum::<u64>(), SERIES);
}

#[tokio::test]
async fn max_bucket_size_removes_all_hash_ranges_of_a_period_together() {
    let fixture = Fixture::new();
    fixture.ship_day(0, 2, HashRange::ALL.split(2)).await;
    let blocks = fixture.of_resolution(0).await;
    let max_bucket_size = ByteSize(blocks.iter().map(BlockEntry::size).sum::<u64>() - 1);
    let config = Config { max_bucket_size, ..without_merges() };
    let compactor = fixture.compactor_with("one", Retention::default(), config);
    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.of_resolution(0).await, blocks[4..]);
}
