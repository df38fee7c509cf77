//! Tests of the delay before a shortened retention takes effect.

use super::*;
use crate::skip_retention_delay;

const HOUR: Duration = Duration::from_secs(3600);

fn days(count: i64) -> Retention {
    Retention { others: count * DAY_MS, ..Retention::default() }
}

impl Fixture {
    /// Creates one block with three series that is ten days old.
    async fn with_old_block() -> Self {
        let fixture = Self::new();
        fixture.ship(WINDOW_MS).await;
        fixture.clock.advance(9 * 24 * HOUR);
        fixture
    }

    /// Starts a compactor with the default delay, which publishes its settings and runs once.
    async fn run_delayed(&self, name: &str, retention: Retention, max_size: u64) -> Compactor {
        let config = Config { max_bucket_size: ByteSize(max_size), ..without_weeks() };
        let compactor = self.start(name, Membership::ALONE, retention, config);
        // A run can precede the publication.
        compactor.compact(None, true).await.unwrap();
        compactor.publish().await.unwrap();
        compactor.compact(None, true).await.unwrap();
        compactor
    }

    async fn raw_series(&self) -> u64 {
        self.blocks().await.iter().filter(|b| b.resolution == 0).map(|b| b.series).sum()
    }
}

#[tokio::test]
async fn every_setting_that_removes_data_is_delayed_across_restarts() {
    let rules = vec![(vec![Matcher::equal("env", "dev")], 2 * DAY_MS)];
    let changes = [
        (days(2), 0, 0),
        (Retention { raw: 2 * DAY_MS, ..days(30) }, 0, 0),
        (Retention { rules, ..days(30) }, 0, 2),
        (days(30), 1, 0),
    ];
    for (retention, max_size, remaining) in changes {
        for has_earlier_settings in [false, true] {
            let fixture = Fixture::with_old_block().await;
            if has_earlier_settings {
                fixture.run_delayed("one", days(30), 0).await;
            }
            for _ in 0..2 {
                let compactor = fixture.run_delayed("one", retention.clone(), max_size).await;
                assert_eq!(fixture.raw_series().await, 3, "{retention:?}");
                let summary = &compactor.problems()[0].summary;
                assert!(summary.contains("takes effect at 1970-01-12T12:00:00Z"), "{summary}");
                fixture.clock.advance(13 * HOUR);
            }
            let compactor = fixture.run_delayed("one", retention.clone(), max_size).await;
            assert_eq!(fixture.raw_series().await, remaining, "{retention:?}");
            assert_eq!(compactor.problems(), []);
        }
    }
}

#[tokio::test]
async fn first_settings_that_remove_nothing_are_not_delayed() {
    for fixture in [Fixture::new(), Fixture::with_old_block().await] {
        assert_eq!(fixture.run_delayed("one", days(30), 1 << 30).await.problems(), []);
    }
}

#[tokio::test]
async fn upgrade_with_unchanged_settings_is_not_delayed() {
    let fixture = Fixture::with_old_block().await;
    let published = serde_json::json!({
        "node": "release 0.1.0",
        "max_bucket_size": 0,
        "default": {"rules": [], "others": 2 * DAY_MS, "raw": 0, "five_minutes": 0, "hour": 0},
        "tenants": {},
    });
    let path = paths::retention_of("release 0.1.0");
    fixture.catalog().bucket().put(&path, published.to_string().into()).await.unwrap();
    assert_eq!(fixture.run_delayed("one", days(2), 0).await.problems(), []);
    assert_eq!(fixture.raw_series().await, 0);
}

#[tokio::test]
async fn reverted_change_is_not_pending_and_its_repetition_gets_a_new_delay() {
    let fixture = Fixture::with_old_block().await;
    fixture.run_delayed("one", days(2), 0).await;
    fixture.clock.advance(20 * HOUR);
    assert_eq!(fixture.run_delayed("one", days(0), 0).await.problems(), []);
    fixture.run_delayed("one", days(2), 0).await;
    fixture.clock.advance(20 * HOUR);
    fixture.run_delayed("one", days(2), 0).await;
    assert_eq!(fixture.raw_series().await, 3);
}

#[tokio::test]
async fn delay_starts_when_the_last_compactor_has_changed() {
    let fixture = Fixture::with_old_block().await;
    fixture.run_delayed("one", days(0), 0).await;
    fixture.run_delayed("two", days(2), 0).await;
    fixture.clock.advance(48 * HOUR);
    fixture.run_delayed("one", days(2), 0).await;
    fixture.run_delayed("two", days(2), 0).await;
    assert_eq!(fixture.raw_series().await, 3);
    fixture.clock.advance(24 * HOUR);
    fixture.run_delayed("two", days(2), 0).await;
    assert_eq!(fixture.raw_series().await, 0);
}

#[tokio::test]
async fn skipped_delay_does_not_override_another_compactor_unless_it_has_stopped() {
    let fixture = Fixture::with_old_block().await;
    fixture.run_delayed("old", days(0), 0).await;
    let (compactor, catalog) = (fixture.run_delayed("new", days(2), 0).await, fixture.catalog());
    let skipped = skip_retention_delay(catalog.bucket(), &[]).await.unwrap();
    assert_eq!(skipped.longer_compactors, ["old"]);
    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.raw_series().await, 3);

    skip_retention_delay(catalog.bucket(), &["typo".to_owned()]).await.unwrap_err();
    skip_retention_delay(catalog.bucket(), &["old".to_owned()]).await.unwrap();
    compactor.compact(None, false).await.unwrap();
    assert_eq!(fixture.raw_series().await, 0);
}

#[tokio::test(start_paused = true)]
async fn disagreement_ends_soon_after_the_last_compactor_has_changed() {
    for (lag_s, max_delay_s) in [(2, 5), (40, 40), (1000, 65)] {
        let fixture = Fixture::new();
        let start = |name, period| fixture.compactor_with(name, days(period), Config::default());
        start("two", 30).publish().await.unwrap();
        let first = start("one", 60);
        let change_second = async {
            tokio::time::sleep(Duration::from_secs(lag_s)).await;
            assert!(first.problems()[0].summary.contains("one and two disagree"));
            start("two", 60).publish().await.unwrap();
            tokio::time::sleep(Duration::from_secs(max_delay_s)).await;
            assert_eq!(first.problems(), [], "{lag_s}");
        };
        tokio::select! {
            () = first.publish_periodically() => {}
            () = change_second => {}
        }
    }
}
