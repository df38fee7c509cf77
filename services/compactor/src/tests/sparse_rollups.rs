//! Tests that rollups are built only if they are smaller than their raw samples.

use super::*;

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;

/// A number of series, their scrape interval, and whether their values vary.
type Group = (i64, i64, bool);

/// Returns the default rollup settings of a tenant.
fn defaults() -> Retention {
    Retention { hour_rollups_after: 2 * HOUR, min_density: 15, ..Retention::default() }
}

impl Fixture {
    /// Ships the first `windows` of each day, long after these days. Each day has its own series.
    async fn with_scrapes(days: i64, windows: i64, groups: &[Group]) -> Self {
        let fixture = Self::new();
        fixture.clock.advance(Duration::from_secs(100 * 86_400));
        for day in 0..days {
            fixture.ship_scrapes(day, windows, groups).await;
        }
        fixture
    }

    async fn ship_scrapes(&self, day: i64, windows: i64, groups: &[Group]) {
        for window_end in (1..=windows).map(|window| day * DAY_MS + window * WINDOW_MS) {
            let cut = CutKey { partition: 0, window_end, cut: 0 };
            let fill = |writer: &mut BlockWriter| scrape(writer, day, window_end, groups);
            self.ship_with(cut, HashRange::ALL, fill).await;
        }
    }

    /// Returns the total size of the blocks of a resolution.
    async fn size_of_resolution(&self, resolution: i64) -> u64 {
        let blocks = self.blocks().await;
        blocks.iter().filter(|b| b.resolution == resolution).map(BlockEntry::size).sum()
    }
}

/// Writes one window of samples, with a few milliseconds of jitter.
fn scrape(writer: &mut BlockWriter, day: i64, window_end: i64, groups: &[Group]) {
    for (group, &(series, interval, varies)) in groups.iter().enumerate() {
        for number in 0..series {
            let mut samples = FloatSamples::default();
            for i in 0..WINDOW_MS / interval {
                let time = window_end - WINDOW_MS + SECOND + i * interval + i * i % 5;
                let noise = (time / SECOND + number * 131).pow(2) % 9973;
                samples.push(time, if varies { noise as f64 / 100.0 } else { 1.0 }, 0);
            }
            let labels = up(&format!("{day}-{group}-{number:04}"));
            writer.push(&labels, samples, Default::default(), &[]).unwrap();
        }
    }
}

#[tokio::test]
async fn early_rollups_are_smaller_than_raw_samples_or_not_built() {
    let cases: [(&[Group], bool); 7] = [
        (&[(200, MINUTE, true)], true),
        (&[(200, 2 * MINUTE, true)], true),
        (&[(200, 5 * MINUTE, true)], false),
        (&[(200, 15 * MINUTE, true)], false),
        (&[(200, 2 * HOUR, true)], false),
        (&[(100, 15 * SECOND, true), (100, 15 * MINUTE, true)], true),
        (&[(50, 15 * SECOND, false), (150, 15 * MINUTE, true)], false),
    ];
    for (groups, is_built) in cases {
        let fixture = Fixture::with_scrapes(1, 12, groups).await;
        let compactor = fixture.compactor_with("one", defaults(), Config::default());
        compactor.compact(None, false).await.unwrap();
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        let raw = fixture.size_of_resolution(0).await;
        let rollups = fixture.size_of_resolution(HOUR).await;
        assert!(rollups < raw, "{groups:?}: {rollups} bytes for {raw} raw bytes");
        assert_eq!(rollups > 0, is_built, "{groups:?}");
    }
}

#[tokio::test]
async fn raw_retention_replaces_samples_only_with_smaller_rollups() {
    // Each case has the scrape interval, `rollup_5m_retention` and the remaining resolutions.
    let cases: [(i64, i64, &[i64]); 6] = [
        (15 * SECOND, 0, &[5 * MINUTE, HOUR]),
        (MINUTE, 0, &[0, HOUR]),
        (MINUTE, 2 * DAY_MS, &[HOUR]),
        (5 * MINUTE, 0, &[0]),
        (5 * MINUTE, 2 * DAY_MS, &[0]),
        (2 * HOUR, 0, &[0]),
    ];
    for (interval, five_minutes, expected) in cases {
        let fixture = Fixture::with_scrapes(1, 12, &[(100, interval, true)]).await;
        let merging = fixture.compactor_with("merging", Retention::default(), without_weeks());
        merging.compact(None, false).await.unwrap();
        let raw = fixture.size_of_resolution(0).await;

        let retention = Retention { raw: DAY_MS, five_minutes, ..defaults() };
        let compactor = fixture.compactor_with("one", retention, without_weeks());
        compactor.compact(None, false).await.unwrap();
        assert_eq!(compactor.compact(None, false).await, Ok(BTreeMap::new()));
        assert_eq!(compactor.problems(), []);
        let blocks = fixture.blocks().await;
        let mut resolutions: Vec<i64> = blocks.iter().map(|block| block.resolution).collect();
        resolutions.sort_unstable();
        assert_eq!(resolutions, expected, "{interval}");
        let rollups: u64 = blocks.iter().filter(|b| b.resolution != 0).map(BlockEntry::size).sum();
        assert!(rollups < raw, "{interval}: {rollups} bytes for {raw} raw bytes");
    }
}

#[tokio::test]
async fn sparse_day_does_not_stop_the_expiry_of_later_days() {
    let sparse = [(20, 15 * MINUTE, true)];
    let fixture = Fixture::with_scrapes(1, 12, &sparse).await;
    fixture.ship_scrapes(1, 12, &[(50, 15 * SECOND, true)]).await;
    fixture.ship_scrapes(2, 12, &sparse).await;
    let retention = Retention { raw: DAY_MS, ..defaults() };
    let compactor = fixture.compactor_with("one", retention, without_weeks());
    compactor.compact(None, false).await.unwrap();
    let raw = fixture.blocks().await.into_iter().filter(|block| block.resolution == 0);
    assert_eq!(raw.map(|block| block.samples).sum::<u64>(), 20 * 96);
    let newest = fixture.catalog().refresh(&TenantId::anonymous()).await.unwrap();
    assert_eq!(newest.raw_horizon(), 2 * DAY_MS);
}

#[tokio::test]
async fn five_minute_rollups_depend_on_the_scrape_interval_and_not_on_churn() {
    for (interval, is_built) in [(15 * SECOND, true), (30 * SECOND, false)] {
        let fixture = Fixture::with_scrapes(7, 1, &[(20, interval, true)]).await;
        fixture.compactor("merging").compact(None, false).await.unwrap();
        assert!(fixture.blocks().await.iter().all(BlockEntry::is_raw_week));

        let retention = Retention { rollups_after: DAY_MS, ..defaults() };
        let compactor = fixture.compactor_with("one", retention, Config::default());
        compactor.compact(None, false).await.unwrap();
        assert_eq!(fixture.size_of_resolution(5 * MINUTE).await > 0, is_built, "{interval}");
        assert!(fixture.size_of_resolution(HOUR).await > 0);
    }
}

#[tokio::test]
async fn series_that_rarely_change_get_no_larger_rollups() {
    // Each case has the number of series, and the number of samples after which a value increases.
    // The trial of 600 series reads half of them.
    for (series, period) in [(100_i64, i64::MAX), (600, i64::MAX), (100, 50)] {
        let fixture = Fixture::new();
        fixture.clock.advance(Duration::from_secs(100 * 86_400));
        for window_end in (1..=4).map(|window| window * WINDOW_MS) {
            let fill = |writer: &mut BlockWriter| {
                for number in 0..series {
                    let mut samples = FloatSamples::default();
                    for minute in 0..WINDOW_MS / MINUTE {
                        let time = window_end - WINDOW_MS + SECOND + minute * MINUTE;
                        samples.push(time, ((time / MINUTE + number) / period) as f64, 0);
                    }
                    let labels = up(&format!("{number:04}"));
                    writer.push(&labels, samples, Default::default(), &[]).unwrap();
                }
            };
            let cut = CutKey { partition: 0, window_end, cut: 0 };
            fixture.ship_with(cut, HashRange::ALL, fill).await;
        }
        let merging = fixture.compactor_with("merging", Retention::default(), without_weeks());
        merging.compact(None, false).await.unwrap();
        let raw = fixture.size_of_resolution(0).await;

        let expiring = Retention { raw: DAY_MS, five_minutes: 2 * DAY_MS, ..defaults() };
        for retention in [defaults(), expiring] {
            let compactor = fixture.compactor_with("one", retention, without_weeks());
            compactor.compact(None, false).await.unwrap();
            assert_eq!(compactor.problems(), []);
            let rollups = fixture.size_of_resolution(HOUR).await;
            assert!(rollups < raw, "{series}, {period}: {rollups} bytes for {raw} raw bytes");
        }
    }
}

#[tokio::test]
async fn constant_series_get_a_rollup_if_it_is_smaller() {
    // The jitter of the timestamps takes more space than the values.
    let fixture = Fixture::new();
    fixture.clock.advance(Duration::from_secs(100 * 86_400));
    let fill = |writer: &mut BlockWriter| {
        for number in 0..100_i64 {
            let (mut samples, mut random) = (FloatSamples::default(), number + 1);
            for i in 0..WINDOW_MS / (15 * SECOND) {
                random = random * 48_271 % 2_147_483_647;
                samples.push(SECOND + i * 15 * SECOND + random % 5, 1.0, 0);
            }
            writer.push(&up(&format!("{number:04}")), samples, Default::default(), &[]).unwrap();
        }
    };
    let cut = CutKey { partition: 0, window_end: WINDOW_MS, cut: 0 };
    fixture.ship_with(cut, HashRange::ALL, fill).await;
    let compactor = fixture.compactor_with("one", defaults(), without_weeks());
    compactor.compact(None, false).await.unwrap();
    let raw = fixture.size_of_resolution(0).await;
    let rollups = fixture.size_of_resolution(HOUR).await;
    assert!((1..raw).contains(&rollups), "{rollups} bytes for {raw} raw bytes");
}
