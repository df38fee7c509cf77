//! Tests of the one-hour rollups that are built while their raw samples are still kept.

use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_model::{Error, ErrorKind, SeriesFilter, TimeRanges};

use super::*;
use crate::compaction::{OutputSpec, target_like};
use crate::plan::Job;
use crate::tenant_run::{TenantRun, Trigger};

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
        assert_eq!(fixture.hour_days(false).await, [(0, DAYS)]);
        assert_eq!(fixture.blocks().await.iter().filter(|b| b.resolution != 0).count(), 1);
        fixture
    }

    /// Rewrites the one-hour rollups without their moments, as release 0.1.0 builds them.
    async fn remove_moments(&self) {
        let (compactor, tenant) = (self.compactor("old"), TenantId::anonymous());
        let (all, mut run) = (SeriesFilter::default(), TenantRun::new(Trigger::Interval));
        for block in self.blocks().await.into_iter().filter(|b| b.resolution == HOUR_MS) {
            let output = OutputSpec::new(vec![target_like(&block)], &all);
            let job = Job::rewrite(BlockEntry { lacks_moments: true, ..block });
            assert!(compactor.compact_blocks(&tenant, &job, output, &mut run).await.unwrap());
        }
    }

    /// Runs a compactor until it changes nothing.
    async fn settle(&self, retention: Retention, config: Config) {
        let compactor = self.compactor_with("one", retention, config);
        for _ in 0..5 {
            if compactor.compact(None, false).await.unwrap().is_empty() {
                return;
            }
        }
        panic!("compaction does not terminate");
    }

    /// Returns a configuration whose size limit the blocks exceed by one byte.
    async fn exceeded_limit(&self) -> Config {
        let size: u64 = self.blocks().await.iter().map(BlockEntry::size).sum();
        Config { max_bucket_size: ByteSize(size - 1), ..without_weeks() }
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
async fn rollups_are_not_rebuilt_when_raw_samples_expire() {
    let fixture = Fixture::with_early_rollups(Config::default()).await;
    let rollup = fixture.blocks().await.into_iter().find(|b| b.resolution == HOUR_MS).unwrap();
    // Raw samples are removed one day after their retention ends.
    fixture.settle(Retention { raw: period_after(9), ..early() }, Config::default()).await;
    assert_eq!(fixture.days_of(|b| b.resolution == 0).await, [(8, DAYS)]);
    assert_eq!(fixture.days_of(|b| b.id == rollup.id).await, [(0, DAYS)]);
}

#[tokio::test]
async fn rollups_without_moments_are_rebuilt_before_raw_samples_expire() {
    let expiring = Retention { raw: period_after(9), ..Retention::default() };
    for (retention, horizon, complete) in [(early(), 0, DAYS), (expiring, 8, 9)] {
        let fixture = Fixture::with_early_rollups(Config::default()).await;
        fixture.remove_moments().await;
        rebuild_catalog(&fixture.catalog(), &TenantId::anonymous()).await.unwrap();
        assert_eq!(fixture.hour_days(true).await, [(0, DAYS)]);

        fixture.settle(retention, Config::default()).await;
        assert_eq!(fixture.horizon_day().await, horizon);
        assert_eq!(fixture.hour_days(false).await, [(0, complete)]);
    }
}

/// The compactor builds no rollups here, so it cannot add missing moments.
#[tokio::test]
async fn size_limit_removes_one_raw_day_and_keeps_its_joined_rollup() {
    for lacks_moments in [false, true] {
        let fixture = Fixture::with_early_rollups(without_weeks()).await;
        if lacks_moments {
            fixture.remove_moments().await;
        }
        fixture.settle(Retention::default(), fixture.exceeded_limit().await).await;
        assert_eq!(fixture.days_of(|b| b.resolution == 0).await, [(1, DAYS)]);
        assert_eq!(fixture.hour_days(lacks_moments).await, [(0, DAYS)]);
        assert_eq!(fixture.horizon_day().await, 1);
    }
}

#[tokio::test]
async fn size_limit_never_replaces_late_samples_with_an_outdated_rollup() {
    let fixture = Fixture::with_early_rollups(without_weeks()).await;
    fixture.ship(2 * WINDOW_MS).await;
    let compactor = fixture.compactor_with("one", early(), fixture.exceeded_limit().await);
    std::fs::remove_dir_all(&compactor.scratch).unwrap();
    for _ in 0..3 {
        let error = compactor.compact(None, false).await.unwrap_err();
        assert!(error.to_string().contains("failed to update the rollups"), "{error}");
        assert_eq!(fixture.days_of(|b| b.resolution == 0).await, [(0, DAYS)]);
    }
    compactor.compact(None, false).await.unwrap_err();
    assert_eq!(fixture.hour_days(false).await, []);
    assert_eq!(fixture.horizon_day().await, 0);
    assert_eq!(fixture.days_of(|b| b.min_time > DAY_MS).await, [(1, DAYS)]);
}

#[tokio::test]
async fn size_limit_waits_for_the_late_samples_of_ingesters() {
    let fixture = Fixture::with_early_rollups(without_weeks()).await;
    let mut compactor = fixture.compactor_with("one", early(), fixture.exceeded_limit().await);
    compactor.ship = Arc::new(|_, range| {
        assert_eq!(range.end, DAY_MS);
        std::future::ready(Err(Error::new(ErrorKind::Unavailable, "ingester is down"))).boxed()
    });
    let error = compactor.compact(None, false).await.unwrap_err();
    assert!(error.to_string().contains("ingester is down"), "{error}");
    assert_eq!(fixture.horizon_day().await, 0);
}

#[tokio::test]
async fn size_limit_does_not_rewrite_current_rollups() {
    let fixture = Fixture::with_early_rollups(without_weeks()).await;
    let compactor = fixture.compactor_with("one", early(), fixture.exceeded_limit().await);
    let summaries = compactor.compact(None, false).await.unwrap();
    let summary = &summaries[&TenantId::anonymous()];
    assert_eq!((summary.created.len(), summary.expired.len()), (0, 1));
}

#[tokio::test]
async fn size_limit_splits_a_joined_rollup_instead_of_removing_all_of_it() {
    let fixture = Fixture::with_early_rollups(without_weeks()).await;
    let raw: Vec<BlockEntry> =
        fixture.blocks().await.into_iter().filter(|block| block.resolution == 0).collect();
    let change = Change::expire_raw(DAYS * DAY_MS, &raw);
    fixture.catalog().commit(&TenantId::anonymous(), change).await.unwrap();

    let config = fixture.exceeded_limit().await;
    fixture.settle(early(), config.clone()).await;
    let size: u64 = fixture.blocks().await.iter().map(BlockEntry::size).sum();
    assert!(size <= config.max_bucket_size.0);
    assert_eq!(fixture.hour_days(false).await.last().map(|days| days.1), Some(DAYS));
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
    for (has_early_rollup, lacks_moments) in [(false, false), (true, false), (true, true)] {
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
        if lacks_moments {
            fixture.remove_moments().await;
        }
        let file = paths::block_file(&tenant, damaged.id, "series.parquet");
        fixture.catalog().bucket().delete(&file).await.unwrap();
        fixture.catalog().quarantine(&tenant, &damaged, "a file is missing").await.unwrap();
        fixture.settle(early(), config.clone()).await;
        assert_eq!(fixture.hour_days(lacks_moments).await.is_empty(), !has_early_rollup);

        fixture.clock.advance(Duration::from_secs(3 * 86_400));
        let compactor = fixture.compactor_with("one", Retention { raw: DAY_MS, ..early() }, config);
        compactor.compact(None, false).await.unwrap();
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        assert_eq!(fixture.horizon_day().await, 1);
        // An early rollup is the only remaining copy of the damaged block's samples.
        assert_eq!(fixture.hour_days(lacks_moments).await, [(0, 1)]);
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
        assert_eq!(fixture.hour_days(false).await, [(0, 2), (first_day, 42)]);
        assert_eq!(fixture.horizon_day().await, 2);
    }
}
