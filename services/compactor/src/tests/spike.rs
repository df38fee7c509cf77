//! Tests of days whose labels or metadata exceed `compactor.max_label_memory`, and of the reports
//! about days that cannot be rolled up.

use futures::TryStreamExt;
use varve_block::block_order;
use varve_bucket::catalog::Cause;
use varve_model::rollup::RollupNeeds;

use super::*;
use crate::compaction::{OutputSpec, target_like};
use crate::plan::Job;
use crate::tenant_run::{TenantRun, Trigger};

/// Returns a fixture whose first days are past the retention of [`expiring_compactor`].
fn aged_fixture() -> Fixture {
    let fixture = Fixture::new();
    fixture.clock.advance(Duration::from_secs(3 * 86_400));
    fixture
}

/// Returns a compactor that keeps raw samples for one day.
fn expiring_compactor(fixture: &Fixture, label_bytes: u64) -> Compactor {
    let config = Config { max_label_memory: ByteSize(label_bytes), ..without_weeks() };
    fixture.compactor_with("one", Retention { raw: DAY_MS, ..Retention::default() }, config)
}

/// Returns the number of samples of each series in the rollups of `resolution`.
async fn rolled_up_samples(fixture: &Fixture, resolution: i64) -> BTreeMap<Labels, u32> {
    let (compactor, mut counts) = (fixture.compactor("reader"), BTreeMap::new());
    for block in fixture.blocks().await.iter().filter(|block| block.resolution == resolution) {
        let reader = compactor.reader(&TenantId::anonymous(), block);
        let batches = reader.select_rollups(Vec::new(), TimeRange::ALL, RollupNeeds::ALL);
        for series in batches.try_concat().await.unwrap() {
            let windows = series.decode(TimeRange::ALL).unwrap().windows;
            *counts.entry(series.labels).or_default() += windows.floats.iter().sum::<u32>();
        }
    }
    counts
}

/// Joins the rollups of `resolution` in only the lower half of the hashes, as if the labels of the
/// upper half exceeded the limit.
async fn join_lower_half(fixture: &Fixture, compactor: &Compactor, resolution: i64) {
    let (tenant, filter) = (TenantId::anonymous(), Retention::default().filter(0));
    let compact = async |job: Job| {
        let output = OutputSpec::new(vec![target_like(&job.blocks[0])], &filter);
        let mut run = TenantRun::new(Trigger::Interval);
        assert!(compactor.compact_blocks(&tenant, &job, output, &mut run).await.unwrap());
    };
    for block in fixture.blocks().await.into_iter().filter(|block| block.resolution == resolution) {
        compact(Job { parts: 2, ..Job::rewrite(block) }).await;
    }
    let mut lower = fixture.blocks().await;
    lower.retain(|block| block.resolution == resolution && block.min_hash == 0);
    compact(Job::new(lower, HashRange::of(0, 1))).await;
}

/// Creates two days that have only partly joined rollups. Returns their series.
async fn ship_partly_joined_days(fixture: &Fixture, compactor: &Compactor) -> Vec<Labels> {
    let mut series: Vec<Labels> = (0..20).map(|i| up(&format!("env-{i}"))).collect();
    series.sort_by(block_order);
    for window_end in [WINDOW_MS, DAY_MS + WINDOW_MS] {
        fixture.ship_range(window_end, HashRange::ALL, &series).await;
    }
    compactor.compact(None, false).await.unwrap();
    for resolution in [300_000, 3_600_000] {
        join_lower_half(fixture, compactor, resolution).await;
    }
    assert_eq!(fixture.blocks().await.len(), 6);
    series
}

/// Asserts that the status and the metrics report one failed job, whose error contains `cause`.
fn assert_reported(compactor: &Compactor, cause: &str) {
    let problems = compactor.problems();
    assert!(problems.iter().any(|problem| problem.summary.contains(cause)), "{problems:?}");
    assert_eq!(compactor.metrics.failed_jobs.get(), 1);
}

#[tokio::test]
async fn day_with_72_unmergeable_blocks_is_rolled_up_and_expires() {
    let fixture = aged_fixture();
    // The series are in one narrow hash range, so that the other ranges need few passes.
    let narrow = HashRange::of(0, 5);
    let spike = (0..10_000).map(|i| up(&format!("{i:01000}")));
    let mut spike = spike.filter(|labels| narrow.contains(labels.hash64()));
    let mut expected = BTreeMap::from([(up("prod"), 13 * 99)]);
    for window in 1..=12 {
        for cut in 0..6 {
            let mut series: Vec<Labels> = spike.by_ref().take(2).collect();
            expected.extend(series.iter().map(|labels| (labels.clone(), 99)));
            // All cuts of a window have the same samples of this series. They must count once.
            series.push(up("prod"));
            series.sort_by(block_order);
            let cut = CutKey { partition: 0, window_end: window * WINDOW_MS, cut };
            fixture.ship_cut(cut, HashRange::ALL, &series, &[]).await;
        }
    }
    fixture.ship_range(DAY_MS + WINDOW_MS, HashRange::ALL, &[up("prod")]).await;

    let compactor = expiring_compactor(&fixture, 256 << 10);
    compactor.compact(None, false).await.unwrap();
    assert_eq!(compactor.metrics.compactions.with_label_values(&["skipped"]).get(), 2);
    assert!(fixture.blocks().await.iter().all(|block| block.resolution != 0));
    for resolution in [300_000, 3_600_000] {
        assert_eq!(rolled_up_samples(&fixture, resolution).await, expected);
    }
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    assert_eq!(compactor.problems(), []);
}

#[tokio::test]
async fn raw_block_is_backfilled_into_partly_joined_rollups() {
    let fixture = aged_fixture();
    let compactor = expiring_compactor(&fixture, 64 << 20);
    let series = ship_partly_joined_days(&fixture, &compactor).await;
    fixture.ship_range(2 * WINDOW_MS, HashRange::ALL, &series).await;
    compactor.compact(None, false).await.unwrap();
    assert!(fixture.blocks().await.iter().all(|block| block.resolution != 0));
    let expected: BTreeMap<Labels, u32> =
        series.into_iter().map(|labels| (labels, 3 * 99)).collect();
    for resolution in [300_000, 3_600_000] {
        assert_eq!(rolled_up_samples(&fixture, resolution).await, expected);
    }
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
}

#[tokio::test]
async fn backfill_that_overlaps_other_days_is_reported_and_keeps_its_raw_samples() {
    let fixture = aged_fixture();
    let compactor = expiring_compactor(&fixture, 64 << 20);
    let series = ship_partly_joined_days(&fixture, &compactor).await;
    let mut upper = fixture.blocks().await;
    upper.retain(|block| block.range.end <= DAY_MS);
    let removal = Change::remove(Cause::Retention, &upper);
    fixture.catalog().commit(&TenantId::anonymous(), removal).await.unwrap();
    fixture.ship_range(2 * WINDOW_MS, HashRange::ALL, &series).await;

    let before = fixture.blocks().await;
    compactor.compact(None, false).await.unwrap_err();
    assert_reported(&compactor, "rollups of the day before 1970-01-02T00:00:00Z");
    assert_eq!(fixture.blocks().await, before);
}

#[tokio::test]
async fn metadata_above_the_limit_is_merged_and_rolled_up_completely() {
    let (fixture, mut expected) = (aged_fixture(), Vec::new());
    // The blocks share some families, and have different help texts for half of them.
    for (window, families) in [(1, 100..400), (2, 0..300)] {
        let entry = |family: i64| {
            let help = format!("text {}", family % 2 * window).into();
            (format!("family_{family:03}"), Metadata { help, ..Metadata::default() })
        };
        let metadata: Vec<(String, Metadata)> = families.map(entry).collect();
        let cut = CutKey { partition: 0, window_end: window * WINDOW_MS, cut: 0 };
        fixture.ship_cut(cut, HashRange::ALL, &[up("prod")], &metadata).await;
        expected.extend(metadata);
    }
    expected.sort();
    expected.dedup();

    let compactor = expiring_compactor(&fixture, 64 << 10);
    compactor.compact(None, false).await.unwrap();
    assert_eq!(compactor.metrics.compactions.with_label_values(&["skipped"]).get(), 0);
    let blocks = fixture.blocks().await;
    assert_eq!(blocks.len(), 2);
    for block in &blocks {
        assert_ne!(block.resolution, 0);
        let metadata = compactor.reader(&TenantId::anonymous(), block).metadata().await;
        assert_eq!(metadata.unwrap(), expected);
    }
}

#[tokio::test]
async fn rollup_that_fits_in_no_hash_range_is_reported_and_keeps_its_raw_samples() {
    let fixture = aged_fixture();
    fixture.ship(WINDOW_MS).await;
    let (compactor, shipped) = (expiring_compactor(&fixture, 1), fixture.blocks().await);
    compactor.compact(None, false).await.unwrap_err();
    assert_reported(&compactor, "compactor.max_label_memory");
    assert_eq!(fixture.blocks().await, shipped);
}

/// The rollup lacks the late samples, but is the only copy of the quarantined block's samples.
#[tokio::test]
async fn day_whose_rollup_cannot_be_rebuilt_is_reported() {
    let (fixture, tenant) = (aged_fixture(), TenantId::anonymous());
    fixture.ship(WINDOW_MS).await;
    let damaged = fixture.blocks().await.remove(0);
    let early = Retention { hour_rollups_after: WINDOW_MS, ..Retention::default() };
    fixture.compactor_with("one", early, without_weeks()).compact(None, false).await.unwrap();
    let file = paths::block_file(&tenant, damaged.id, "series.parquet");
    fixture.catalog().bucket().delete(&file).await.unwrap();
    fixture.catalog().quarantine(&tenant, &damaged, "a file is missing").await.unwrap();
    fixture.ship(2 * WINDOW_MS).await;

    let compactor = expiring_compactor(&fixture, 64 << 20);
    compactor.compact(None, false).await.unwrap();
    assert_reported(&compactor, "raw_retention to the samples after 1970-01-01T00:00:00Z");
}
