//! Tests of the one-hour rollups that are built while their raw samples are still kept.

use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_model::TimeRanges;

use super::*;

const HOUR_MS: i64 = 3_600_000;
/// The number of days with samples. They start at the epoch, so they fill two weeks.
const DAYS: i64 = 14;
/// The current day, which is after the first 13 weeks.
const TODAY: i64 = 100;

fn early() -> Retention {
    Retention { hour_rollups_after: 2 * HOUR_MS, ..Retention::default() }
}

/// Returns the retention period that has ended for the first `days` days.
fn period_after(days: i64) -> i64 {
    (TODAY - days) * DAY_MS
}

impl Fixture {
    /// Creates [`DAYS`] days of samples, with one joined rollup.
    async fn with_early_rollups(config: Config) -> Self {
        let fixture = Self::new();
        fixture.clock.advance(Duration::from_millis(((TODAY - 1) * DAY_MS) as u64));
        for day in 0..DAYS {
            fixture.ship(day * DAY_MS + WINDOW_MS).await;
        }
        fixture.settle(early(), config).await;
        assert_eq!(fixture.hour_days(true).await, [(0, DAYS)]);
        assert_eq!(fixture.blocks().await.iter().filter(|b| b.resolution != 0).count(), 1);
        fixture
    }

    /// Runs a compactor until it changes nothing. After each run, checks that the rollups that
    /// replace raw samples have their moments.
    async fn settle(&self, retention: Retention, config: Config) {
        let compactor = self.compactor_with("one", retention, config);
        for _ in 0..5 {
            let changes = compactor.compact(None, false).await.unwrap();
            let horizon = self.horizon_day().await;
            let lacking = self.hour_days(true).await;
            assert!(lacking.iter().all(|days| days.0 >= horizon), "{lacking:?} before {horizon}");
            if changes.is_empty() {
                return;
            }
        }
        panic!("compaction does not terminate");
    }

    /// Returns the number of days whose raw samples have expired.
    async fn horizon_day(&self) -> i64 {
        self.catalog().refresh(&TenantId::anonymous()).await.unwrap().raw_horizon().max(0) / DAY_MS
    }

    /// Returns the runs of days that have one-hour rollups with or without moments.
    async fn hour_days(&self, lacks_moments: bool) -> Vec<(i64, i64)> {
        self.days_of(|b| b.resolution == HOUR_MS && b.lacks_moments == lacks_moments).await
    }

    /// Returns the runs of days between the first and last sample of each selected block.
    async fn days_of(&self, is_selected: impl Fn(&BlockEntry) -> bool) -> Vec<(i64, i64)> {
        let days = |b: &BlockEntry| TimeRange::new(b.min_time / DAY_MS, b.max_time / DAY_MS + 1);
        let blocks = self.blocks().await;
        let all: TimeRanges = blocks.iter().filter(|b| is_selected(b)).map(days).collect();
        all.as_slice().iter().map(|days| (days.start, days.end)).collect()
    }
}

#[tokio::test]
async fn moments_are_added_before_raw_samples_expire() {
    let fixture = Fixture::with_early_rollups(Config::default()).await;
    rebuild_catalog(&fixture.catalog(), &TenantId::anonymous()).await.unwrap();
    assert_eq!(fixture.hour_days(true).await, [(0, DAYS)]);

    // Raw samples are removed one day after their retention ends.
    fixture.settle(Retention { raw: period_after(9), ..early() }, Config::default()).await;
    assert_eq!(fixture.days_of(|b| b.resolution == 0).await, [(8, DAYS)]);
    assert_eq!(fixture.hour_days(false).await, [(0, 9)]);
    assert_eq!(fixture.hour_days(true).await, [(9, DAYS)]);

    // A longer retention must not cause a join that drops the moments.
    fixture.settle(early(), Config::default()).await;
    assert_eq!(fixture.hour_days(false).await, [(0, 9)]);
}

#[tokio::test]
async fn moments_are_added_before_the_size_limit_removes_raw_samples() {
    for can_roll_up in [true, false] {
        let fixture = Fixture::with_early_rollups(without_weeks()).await;
        let size: u64 = fixture.blocks().await.iter().map(BlockEntry::size).sum();
        let config = Config { max_bucket_size: ByteSize(size - 1), ..Config::default() };
        fixture.settle(if can_roll_up { early() } else { Retention::default() }, config).await;
        let blocks = fixture.blocks().await;
        assert!(blocks.iter().map(BlockEntry::size).sum::<u64>() < size);

        let raw = fixture.days_of(|b| b.resolution == 0).await;
        let first_raw = raw.first().map_or(DAYS, |days| days.0);
        assert!(first_raw > 0, "{raw:?}");
        let lacking = fixture.hour_days(true).await;
        assert!(lacking.iter().all(|days| days.0 >= first_raw), "{lacking:?} {raw:?}");
        assert_eq!(fixture.hour_days(false).await.is_empty(), !can_roll_up);
    }
}

#[tokio::test]
async fn joined_rollups_expire_on_the_same_day_as_raw_samples() {
    let fixture = Fixture::with_early_rollups(Config::default()).await;
    let rules = vec![(vec![Matcher::equal("env", "dev")], period_after(9))];
    let retention = Retention { rules, others: period_after(2), ..early() };
    fixture.settle(retention, Config::default()).await;
    for resolution in [0, HOUR_MS] {
        let with = |series| move |b: &BlockEntry| b.resolution == resolution && b.series == series;
        // The third day's samples are in the morning, so they have expired at noon.
        assert_eq!(fixture.days_of(with(2)).await, [(3, 9)], "{resolution}");
        assert_eq!(fixture.days_of(with(3)).await, [(9, DAYS)], "{resolution}");
    }
}

/// A rollup that lacks a quarantined block's samples would hide that they are missing.
#[tokio::test]
async fn day_with_a_quarantined_block_is_rolled_up_only_when_it_expires() {
    for has_early_rollup in [false, true] {
        let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
        for window in [1, 2] {
            fixture.ship(window * WINDOW_MS).await;
        }
        let damaged = fixture.blocks().await.remove(0);
        let compaction_delay = HumanDuration::from_secs(100 * 86_400);
        let config = Config { compaction_delay, ..Config::default() };
        if has_early_rollup {
            fixture.settle(early(), config.clone()).await;
        }
        let file = paths::block_file(&tenant, damaged.id, "series.parquet");
        fixture.catalog().bucket().delete(&file).await.unwrap();
        fixture.catalog().quarantine(&tenant, &damaged, "a file is missing").await.unwrap();
        fixture.settle(early(), config.clone()).await;
        assert_eq!(fixture.hour_days(true).await.is_empty(), !has_early_rollup);

        fixture.clock.advance(Duration::from_secs(3 * 86_400));
        let compactor = fixture.compactor_with("one", Retention { raw: DAY_MS, ..early() }, config);
        compactor.compact(None, false).await.unwrap();
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        assert_eq!(fixture.horizon_day().await, 1);
        // An early rollup is the only remaining copy of the damaged block's samples.
        assert_eq!(fixture.hour_days(has_early_rollup).await, [(0, 1)]);
        let hours = fixture.blocks().await.into_iter().filter(|b| b.resolution == HOUR_MS);
        let first_sample = hours.map(|block| block.min_time).min().unwrap();
        assert_eq!(first_sample <= WINDOW_MS, has_early_rollup);
    }
}

/// The first run after an upgrade must not spend days on the rollups of a long history.
#[tokio::test]
async fn periodic_run_rolls_up_two_weeks_and_all_expiring_days() {
    let fixture = Fixture::new();
    fixture.clock.advance(Duration::from_millis(((TODAY - 1) * DAY_MS) as u64));
    for day in (0..2).chain(21..42) {
        fixture.ship(day * DAY_MS + WINDOW_MS).await;
    }
    let retention = Retention { raw: period_after(3), ..early() };
    let compactor = fixture.compactor_with("one", retention, without_weeks());
    for first_day in [28, 21] {
        compactor.compact_share().await.unwrap();
        assert_eq!(fixture.hour_days(true).await, [(first_day, 42)]);
        assert_eq!(fixture.horizon_day().await, 2);
    }
}
