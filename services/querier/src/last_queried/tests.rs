//! Tests for the record of queried selectors, with several queriers that share a bucket.

use std::fs;

use prometheus::Registry;
use tempfile::TempDir;
use varve_bucket::{BucketConfig, paths};
use varve_model::{METRIC_NAME, Matcher};
use varve_promql::engine::EngineOptions;
use varve_promql::parse::{Options, parse_expr};
use varve_promql::source::SourceLabel;
use varve_runtime::ManualClock;

use super::pending_file::PendingLogs;
use super::*;

struct Fixture {
    bucket: Bucket,
    clock: Arc<ManualClock>,
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let url = format!("file://{}", dir.path().display());
        let bucket = Bucket::open(&url, &BucketConfig::default(), &Registry::new()).unwrap();
        Self { bucket, clock: Arc::new(ManualClock::new(1_000)), dir }
    }

    fn querier(&self) -> LastQueried {
        let store = (self.bucket.clone(), self.dir.path().join("pending"));
        LastQueried::new(store, Arc::default(), self.clock.clone())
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
    querier.record(&TenantId::anonymous(), &[(METRIC_NAME, "=", metric)]);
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
    querier.record(&TenantId::anonymous(), &[(METRIC_NAME, "=~", &names.join("|"))]);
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

#[tokio::test]
async fn pending_selectors_survive_a_crash() {
    let fixture = Fixture::new();
    let querier = fixture.querier();
    querier.record(&TenantId::anonymous(), &[(METRIC_NAME, "=", "a")]);
    querier.save().await;
    drop(querier);

    let restarted = fixture.querier();
    restarted.flush().await;
    restarted.save().await;
    assert!(!restarted.file.exists());
    let selectors: Vec<_> = fixture.log().await.selectors().collect();
    assert_eq!(selectors, [(vec![Matcher::equal(METRIC_NAME, "a")], 1_000)]);
}

#[tokio::test]
async fn pending_file_is_rewritten_only_when_most_of_it_is_obsolete() {
    let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
    let querier = fixture.querier();
    let save = async |metric: &str| {
        querier.record(&tenant, &[(METRIC_NAME, "=", metric)]);
        querier.save().await;
        fs::read(&querier.file).unwrap()
    };
    (0..100).for_each(|n| querier.record(&tenant, &[("pod", "=", &n.to_string())]));
    let (before, after) = (save("a").await, save("b").await);
    assert!(after.starts_with(&before) && after.len() < before.len() + 200);

    // The bucket is unavailable, and the same selectors are recorded again in each hour.
    for _ in 0..5 {
        fixture.clock.advance(Duration::from_secs(3_600));
        (0..100).for_each(|n| querier.record(&tenant, &[("pod", "=", &n.to_string())]));
        assert!(save("a").await.len() < 3 * after.len());
        assert_eq!(fixture.log().await.last_used, querier.read(&tenant).await.unwrap().last_used);
    }
}

#[tokio::test]
async fn interrupted_or_failed_append_loses_no_other_selector() {
    let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
    let save = async |querier: &LastQueried, metric: &str| {
        querier.record(&tenant, &[(METRIC_NAME, "=", metric)]);
        querier.save().await;
    };
    let querier = fixture.querier();
    for metric in ["a", "b", "interrupted"] {
        save(&querier, metric).await;
    }
    let bytes = fs::read(&querier.file).unwrap();
    fs::write(&querier.file, &bytes[..bytes.len() - 10]).unwrap();

    let restarted = fixture.querier();
    save(&restarted, "c").await;
    assert_eq!(fixture.log().await.selectors().count(), 3);
    fs::remove_file(&restarted.file).unwrap();
    fs::create_dir(&restarted.file).unwrap();
    save(&restarted, "failed").await;
    fs::remove_dir(&restarted.file).unwrap();
    save(&restarted, "d").await;
    let log = fixture.log().await;
    assert_eq!((log.selectors().count(), log.complete_since()), (5, 1_000));
}

#[test]
fn observed_period_excludes_every_time_with_unknown_reads() {
    const HOUR: i64 = 3_600_000;
    let (tenant, name) = (TenantId::anonymous(), |name| [(METRIC_NAME, "=", name)]);
    let mut recorder = Recorder::new(0, Some(PendingLogs::new()));
    recorder.record(&tenant, &name("a"), 10, false);
    assert_eq!(recorder.pending(&tenant).observed_since(), None, "an older release may be running");
    recorder.record(&tenant, &name("a"), 20, true);
    recorder.record(&tenant, &name("b"), HOUR + 10, true);
    let mut log = recorder.pending(&tenant);
    let old = r#"{"started_ms":5,"dropped_until_ms":0,"last_used":[]}"#;
    log.merge(serde_json::from_str(old).unwrap());
    assert_eq!(log.observed_since(), Some(20));
    // A record also represents the later uses in its hour.
    assert_eq!([HOUR - 1, HOUR, 2 * HOUR].map(|time| log.used_since(time).count()), [2, 1, 0]);

    log.truncate(250);
    assert_eq!(log.observed_since(), Some(HOUR));
    let oversized = "x".repeat(20_000);
    recorder.record(&tenant, &[("job", "=", &oversized)], 2 * HOUR, true);
    assert_eq!(recorder.pending(&tenant).observed_since(), Some(3 * HOUR));

    let mut without_saved = Recorder::new(10, None);
    without_saved.record(&tenant, &name("a"), 20, true);
    assert_eq!(without_saved.pending(&tenant).observed_since(), Some(HOUR));
}

#[test]
fn selectors_are_reduced_to_matchers_on_stored_labels() {
    let added = [SourceLabel::new("region", "eu")];
    for (query, expected) in [
        (r#"a{job="x"}"#, "__name__=a"),
        (r#"{__name__=~".+",job="x"}"#, "job=x"),
        (r#"{__name__!="a",job="x"}"#, "__name__!=a,job=x"),
        (r#"{job=~".+"}"#, "job=~.+"),
        (r#"{region="eu",__tenant_id__="t",job="x"}"#, "job=x"),
        (r#"{original_region="x"}"#, "region=x"),
        ("info(a)", "__name__=a __name__=target_info"),
        (r#"{__name__=~".+"} or {__name__!="",job=~".*"} or {region="eu"}"#, ""),
    ] {
        let (expr, mut reads) = (parse_expr(query, &Options::all()).unwrap(), Vec::new());
        for_each_read(&expr, &EngineOptions::default(), |matchers| {
            reads.extend(terms(matchers, &added).map(|terms| {
                let texts = terms.iter().map(|(name, op, value)| format!("{name}{op}{value}"));
                texts.collect::<Vec<_>>().join(",")
            }));
        });
        assert_eq!(reads.join(" "), expected, "{query}");
    }
}
