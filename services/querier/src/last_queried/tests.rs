//! Tests for the record of queried selectors, with several queriers that share a bucket.

use prometheus::Registry;
use tempfile::TempDir;
use varve_bucket::{BucketConfig, paths};
use varve_model::{METRIC_NAME, MatchOp};
use varve_runtime::ManualClock;

use super::*;

struct Fixture {
    bucket: Bucket,
    clock: Arc<ManualClock>,
    _dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let url = format!("file://{}", dir.path().display());
        let bucket = Bucket::open(&url, &BucketConfig::default(), &Registry::new()).unwrap();
        Self { bucket, clock: Arc::new(ManualClock::new(1_000)), _dir: dir }
    }

    fn querier(&self) -> LastQueried {
        LastQueried::new(self.bucket.clone(), Arc::default(), self.clock.clone())
    }

    async fn object_count(&self) -> usize {
        self.bucket.list(&paths::queried(&TenantId::anonymous())).await.unwrap().len()
    }

    /// Reads the log through a new querier.
    async fn log(&self) -> SelectorLog {
        self.querier().read(&TenantId::anonymous()).await.unwrap()
    }
}

async fn query(querier: &LastQueried, metric: &str) {
    querier.record_selector(&TenantId::anonymous(), &[Matcher::equal(METRIC_NAME, metric)]);
    querier.flush().await;
}

#[tokio::test]
async fn concurrent_merges_keep_all_selectors() {
    let fixture = Fixture::new();
    let run = async |name: &str| {
        let querier = fixture.querier();
        for index in 0..40 {
            query(&querier, &format!("{name}{index}")).await;
        }
    };
    tokio::join!(run("a"), run("b"), run("c"));
    fixture.clock.advance(Duration::from_secs(1));
    let log = fixture.log().await;
    assert_eq!((log.selectors().count(), log.complete_since()), (120, 1_000));
    assert!(fixture.object_count().await < 40);
    let other = fixture.querier().read(&TenantId::new("other").unwrap()).await.unwrap();
    assert_eq!(other.selectors().count(), 0);
}

#[tokio::test]
async fn repeated_selector_is_written_once_per_hour() {
    let fixture = Fixture::new();
    let querier = fixture.querier();
    for _ in 0..7 {
        query(&querier, "up").await;
        fixture.clock.advance(Duration::from_secs(600));
    }
    assert_eq!(fixture.object_count().await, 2);
    let selectors: Vec<_> = fixture.log().await.selectors().collect();
    assert_eq!(selectors, [(vec![Matcher::equal(METRIC_NAME, "up")], 3_601_000)]);
}

#[tokio::test]
async fn oversized_selector_counts_for_all_metrics() {
    let fixture = Fixture::new();
    let querier = fixture.querier();
    let names: Vec<_> = (0..2_000).map(|index| format!("metric_{index}")).collect();
    let matcher = Matcher::new(MatchOp::Regex, METRIC_NAME, &names.join("|")).unwrap();
    querier.record_selector(&TenantId::anonymous(), &[matcher]);
    querier.flush().await;
    assert_eq!(fixture.log().await.selectors().collect::<Vec<_>>(), [(Vec::new(), 1_000)]);
}

#[tokio::test]
async fn dropped_or_damaged_records_shorten_the_complete_period() {
    let fixture = Fixture::new();
    let querier = fixture.querier();
    for metric in ["a", "b", "c"] {
        fixture.clock.advance(Duration::from_secs(1));
        query(&querier, metric).await;
    }
    let mut log = fixture.log().await;
    log.truncate(500);
    assert_eq!((log.selectors().count(), log.complete_since()), (2, 2_000));

    let damaged = paths::queried(&TenantId::anonymous()).join("damaged.json");
    fixture.bucket.put(&damaged, "{".into()).await.unwrap();
    let modified_ms = fixture.bucket.head(&damaged).await.unwrap().modified_ms;
    let log = fixture.log().await;
    assert_eq!((log.selectors().count(), log.complete_since()), (3, modified_ms));
}
