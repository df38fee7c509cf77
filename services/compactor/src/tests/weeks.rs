//! Tests of week blocks: merging, rollups, late samples, deletions and retention.

use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_model::WEEK_MS;

use super::*;

/// The current day. The time is noon.
const TODAY: i64 = 100;

fn hourly() -> Retention {
    Retention { hour_rollups_after: WINDOW_MS, ..Retention::default() }
}

impl Fixture {
    /// Ships the first window of each of the given days, long after these days.
    async fn with_old_days(days: impl IntoIterator<Item = i64>) -> Self {
        let fixture = Self::new();
        fixture.pass_days(TODAY - 1);
        for day in days {
            fixture.ship(day * DAY_MS + WINDOW_MS).await;
        }
        fixture
    }

    fn pass_days(&self, days: i64) {
        self.clock.advance(Duration::from_millis((days * DAY_MS) as u64));
    }

    /// Returns the first day, the number of days and the samples of each block of a resolution. The
    /// samples are in units of one series in one window.
    async fn layout(&self, resolution: i64) -> Vec<(i64, i64, u64)> {
        let describe = |block: &BlockEntry| {
            let TimeRange { start, end } = block.range.whole(DAY_MS);
            (start / DAY_MS, (end - start) / DAY_MS, block.samples / 99)
        };
        let blocks = self.blocks().await;
        let mut all: Vec<_> =
            blocks.iter().filter(|b| b.resolution == resolution).map(describe).collect();
        all.sort_unstable();
        all
    }

    /// Asserts that each raw block has a one-hour rollup that includes all of its samples.
    async fn assert_rolled_up(&self) {
        let blocks = self.blocks().await;
        for raw in blocks.iter().filter(|block| block.resolution == 0) {
            let includes = |rollup: &BlockEntry| {
                rollup.resolution == 3_600_000
                    && (rollup.range.start < raw.min_time && raw.max_time <= rollup.range.end)
                    && rollup.source_version >= raw.data_version
            };
            assert!(blocks.iter().any(includes), "{raw:?}");
        }
    }
}

/// Runs all due work, checks that none is left, and returns the number of new blocks.
async fn compact(compactor: &Compactor) -> usize {
    let summaries = compactor.compact(None, false).await.unwrap();
    assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
    summaries.values().map(|summary| summary.created.len()).sum()
}

#[tokio::test]
async fn old_weeks_are_merged_one_per_periodic_run() {
    // The last week has not ended yet, and the second week has a single day.
    let fixture = Fixture::with_old_days([0, 1, 6, 9, 98, 99]).await;
    let disabled = fixture.compactor_with("off", Retention::default(), without_weeks());
    assert_eq!(compact(&disabled).await, 0);

    let compactor = fixture.compactor("one");
    compactor.compact_share().await.unwrap();
    assert_eq!(fixture.layout(0).await[2..4], [(6, 1, 3), (7, 7, 3)]);
    compactor.compact_share().await.unwrap();
    let merged = [(0, 7, 9), (7, 7, 3), (98, 1, 3), (99, 1, 3)];
    assert_eq!((fixture.layout(0).await, compact(&compactor).await), (merged.to_vec(), 0));
    rebuild_catalog(&fixture.catalog(), &TenantId::anonymous()).await.unwrap();
    assert_eq!(fixture.layout(0).await, merged);
}

#[tokio::test]
async fn merging_a_week_keeps_its_rollups_valid() {
    let fixture = Fixture::with_old_days(0..7).await;
    // The run creates seven daily rollups, the joined rollup and the week block.
    assert_eq!(compact(&fixture.compactor_with("one", hourly(), Config::default())).await, 9);
    assert_eq!(fixture.layout(0).await, [(0, 7, 21)]);
    fixture.assert_rolled_up().await;
    rebuild_catalog(&fixture.catalog(), &TenantId::anonymous()).await.unwrap();
    fixture.assert_rolled_up().await;
}

#[tokio::test]
async fn week_with_gaps_is_rolled_up_again_after_late_samples_and_deletions() {
    let fixture = Fixture::with_old_days([0, 3, 5, 7, 8]).await;
    let compactor = fixture.compactor_with("one", hourly(), Config::default());
    compact(&compactor).await;
    fixture.assert_rolled_up().await;

    fixture.ship(DAY_MS + WINDOW_MS).await;
    compact(&compactor).await;
    assert_eq!(fixture.layout(0).await, [(0, 7, 12), (7, 7, 6)]);
    fixture.assert_rolled_up().await;

    fixture.delete("dev", TimeRange::aligned(3 * DAY_MS + 1, DAY_MS)).await;
    compactor.erase(&TenantId::anonymous()).await.unwrap();
    assert_eq!(fixture.layout(0).await, [(0, 7, 11), (7, 7, 6)]);
    assert_eq!(fixture.deletions().await, 0);
    fixture.assert_rolled_up().await;
}

#[tokio::test]
async fn week_is_split_once_and_then_expires_day_by_day() {
    // With either retention, the first day expires tomorrow.
    let keep = (TODAY + 1) * DAY_MS;
    let raw = Retention { raw: keep - 2 * DAY_MS, ..hourly() };
    for retention in [Retention { others: keep, ..Retention::default() }, raw] {
        let fixture = Fixture::with_old_days(0..7).await;
        compact(&fixture.compactor("merging")).await;
        let compactor = fixture.compactor_with("one", retention, Config::default());
        let mut seen = Vec::new();
        for expired in 1..=7 {
            fixture.pass_days(1);
            compactor.compact(None, false).await.unwrap();
            let remaining: Vec<_> = (expired..7).map(|day| (day, 1, 3)).collect();
            assert_eq!(fixture.layout(0).await, remaining);
            let blocks = fixture.blocks().await;
            seen.extend(blocks.iter().filter(|block| block.resolution == 0).map(|block| block.id));
        }
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), 6, "a day was rewritten");
    }
}

#[tokio::test]
async fn week_is_merged_again_after_a_retention_rule_has_passed_it() {
    let fixture = Fixture::with_old_days([0, 6, 7]).await;
    compact(&fixture.compactor("merging")).await;
    let with_rule = |env: &str, expired_days: i64| {
        let rules = vec![(vec![Matcher::equal("env", env)], (TODAY - expired_days) * DAY_MS)];
        fixture.compactor_with(env, Retention { rules, ..Retention::default() }, Config::default())
    };
    let compactor = with_rule("dev", 2);
    compact(&compactor).await;
    assert_eq!(fixture.layout(0).await, [(0, 1, 2), (6, 1, 3), (7, 7, 3)]);
    fixture.pass_days(5);
    compact(&compactor).await;
    assert_eq!(fixture.layout(0).await, [(0, 7, 4), (7, 1, 3)]);
    // A new rule rewrites the weeks that it has already passed.
    compact(&with_rule("test", 20)).await;
    assert_eq!(fixture.layout(0).await, [(0, 7, 2), (7, 7, 2)]);
}

#[tokio::test]
async fn size_limit_removes_single_days_of_a_week() {
    let fixture = Fixture::with_old_days([]).await;
    let series: Vec<Labels> = (0..50).map(|i| up(&format!("{i:02}"))).collect();
    // The first day is the largest, and has series of its own.
    let more: Vec<Labels> = (0..3000_u64).map(|i| up(&format!("{:08}", i * i * 7))).collect();
    for (day, series) in [(0, &more), (6, &series), (7, &series)] {
        fixture.ship_range(day * DAY_MS + WINDOW_MS, HashRange::ALL, series).await;
    }
    compact(&fixture.compactor("merging")).await;
    let small_day = fixture.blocks().await[1].size();
    let config = Config { max_bucket_size: ByteSize(small_day * 5 / 2), ..Config::default() };
    compact(&fixture.compactor_with("one", Retention::default(), config)).await;
    assert_eq!(fixture.layout(0).await, [(6, 1, 50), (7, 7, 50)]);
}

#[tokio::test]
async fn size_limit_removes_a_whole_week_only_if_its_split_keeps_failing() {
    let fixture = Fixture::with_old_days([0, 6, 7]).await;
    compact(&fixture.compactor("merging")).await;
    let size: u64 = fixture.blocks().await.iter().map(BlockEntry::size).sum();
    let config = Config { max_bucket_size: ByteSize(size - 1), ..Config::default() };
    let compactor = fixture.compactor_with("one", Retention::default(), config);
    std::fs::remove_dir_all(&compactor.scratch).unwrap();
    for _ in 0..3 {
        let error = compactor.compact(None, false).await.unwrap_err();
        assert!(error.to_string().contains("compactor.max_bucket_size"), "{error}");
        assert_eq!(fixture.layout(0).await, [(0, 7, 6), (7, 7, 3)]);
    }
    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.layout(0).await, [(7, 7, 3)]);
}

#[tokio::test]
async fn three_compactors_share_the_hash_ranges_of_a_week() {
    let fixture = Fixture::with_old_days([]).await;
    let series: Vec<Labels> = (0..40).map(|i| up(&format!("{i:02}"))).collect();
    for hashes in HashRange::ALL.split(2) {
        for end in [WINDOW_MS, WEEK_MS] {
            fixture.ship_range(end, hashes, &series).await;
        }
    }
    let size = fixture.blocks().await.iter().map(BlockEntry::size).max().unwrap();
    let config = Config { max_block_size: ByteSize(3 * size), ..Config::default() };
    for index in 0..3 {
        let membership = Membership { index, count: 3 };
        let compactor = fixture.member("one", membership, Retention::default(), config.clone());
        let summaries = compactor.compact_share().await.unwrap();
        assert!((1..=2).contains(&summaries[&TenantId::anonymous()].created.len()));
    }
    let blocks = fixture.blocks().await;
    assert!(blocks.len() == 4 && blocks.iter().all(BlockEntry::is_raw_week), "{blocks:?}");
}
