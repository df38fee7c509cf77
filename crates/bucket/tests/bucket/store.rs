//! Tests for the bucket's retries, timeouts and metrics when the object store fails.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::memory::InMemory;
use prometheus::Registry;
use varve_bucket::{Bucket, BucketConfig, CopySource, Metrics, ObjectPath, PutOutcome};
use varve_model::ErrorKind;
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_testkit::FaultyStore;

struct Fixture {
    store: FaultyStore,
    bucket: Bucket,
    registry: Registry,
}

fn rig(max_retries: u32, timeout_seconds: u64) -> Fixture {
    let store = FaultyStore::new(Arc::new(InMemory::new()));
    let registry = Registry::new();
    let config = BucketConfig {
        max_retries,
        timeout: HumanDuration::from_secs(timeout_seconds),
        min_backoff: HumanDuration::from_millis(1),
        max_backoff: HumanDuration::from_millis(2),
        part_size: ByteSize(5 << 20),
        ..BucketConfig::default()
    };
    let metrics = Metrics::new(&registry);
    let bucket = Bucket::from_store(Arc::new(store.clone()), &config, metrics);
    Fixture { store, bucket, registry }
}

impl Fixture {
    /// Returns the sum of the counters or histogram counts named `name` that have all of `labels`
    /// as label values.
    fn count(&self, name: &str, labels: &[&str]) -> u64 {
        let families = self.registry.gather();
        let of_name = families.iter().filter(|f| f.name() == name);
        let metrics = of_name.flat_map(|f| f.get_metric());
        let chosen = metrics
            .filter(|m| labels.iter().all(|l| m.get_label().iter().any(|p| p.value() == *l)));
        chosen
            .map(|m| m.get_counter().get_value() as u64 + m.get_histogram().get_sample_count())
            .sum()
    }
}

fn path(name: &str) -> ObjectPath {
    ObjectPath::from_parts(["dir", name])
}

#[tokio::test]
async fn transient_failures_are_retried_and_counted() {
    let rig = rig(3, 30);
    rig.store.fail_every(2);
    for n in 0..10 {
        let p = path(&n.to_string());
        rig.bucket.put(&p, Bytes::from(vec![b'x'; 100])).await.unwrap();
        assert_eq!(rig.bucket.get_range(&p, 10..30).await.unwrap().len(), 20);
    }
    let count = |name: &str, labels: &[&str]| rig.count(name, labels);
    assert_eq!(count("varve_bucket_operations_total", &["put"]), 10);
    assert_eq!(count("varve_bucket_operation_duration_seconds", &["put"]), 10);
    assert_eq!(count("varve_bucket_bytes_total", &["put"]), 1000);
    assert_eq!(count("varve_bucket_bytes_total", &["get_range"]), 200);
    assert_eq!(count("varve_bucket_operation_errors_total", &[]), 0);
    assert_eq!(count("varve_bucket_operation_retries_total", &[]), 19);

    rig.store.outage(true);
    let error = rig.bucket.get(&path("0"), 100).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.to_string().contains("4 attempts"), "{error}");
    assert_eq!(count("varve_bucket_operation_errors_total", &["get", "unavailable"]), 1);
    rig.store.outage(false);
    rig.store.fail_every(0);
    // Permanent errors are not retried.
    rig.store.take_log();
    assert!(rig.bucket.get(&path("none"), 100).await.unwrap_err().is_not_found());
    assert_eq!(rig.store.take_log().len(), 1);
    assert_eq!(count("varve_bucket_operation_errors_total", &["get", "not_found"]), 1);
}

#[tokio::test]
async fn slow_response_returns_timeout() {
    let rig = rig(1, 1);
    rig.store.delay(Duration::from_secs(60));
    let error = rig.bucket.head(&path("x")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    assert!(error.to_string().contains("within 1 s, 2 attempts"), "{error}");
}

#[tokio::test]
async fn put_if_absent_recognizes_own_write_after_lost_response() {
    let rig = rig(3, 30);
    // The first put takes effect but reports an error, so the retry finds an existing object.
    rig.store.lose_every(2);
    rig.bucket.put(&path("even"), Bytes::new()).await.unwrap();
    let outcome = rig.bucket.put_if_absent(&path("mine"), "mine".into()).await.unwrap();
    assert_eq!(outcome, PutOutcome::Created);
    // If the existing object belongs to another writer, the retry reports `Exists`.
    for content in ["longer than mine", "mime", ""] {
        rig.store.lose_every(0);
        let p = path(&format!("theirs-{content}"));
        rig.bucket.put(&p, content.into()).await.unwrap();
        rig.store.lose_every(1);
        rig.store.fail_every(1);
        let store = rig.store.clone();
        let heal = tokio::spawn(async move {
            while store.take_log().is_empty() {
                tokio::task::yield_now().await;
            }
            store.fail_every(0);
            store.lose_every(0);
        });
        let outcome = rig.bucket.put_if_absent(&p, "mine".into()).await.unwrap();
        assert_eq!(outcome, PutOutcome::Exists, "{content:?}");
        heal.await.unwrap();
    }
    // If no attempt gets a response, the outcome is unknown and the error is `Unavailable`.
    rig.store.lose_every(1);
    rig.store.outage(true);
    let error = rig.bucket.put_if_absent(&path("unknown"), "mine".into()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

#[tokio::test]
async fn deletes_and_uploads_are_retried() {
    let rig = rig(5, 30);
    rig.bucket.put(&path("x"), "x".into()).await.unwrap();
    rig.store.lose_every(2);
    // The delete takes effect but reports an error, so the retry finds no object.
    rig.bucket.delete(&path("x")).await.unwrap();
    assert!(rig.bucket.head(&path("x")).await.unwrap_err().is_not_found());
    rig.store.lose_every(0);

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("f");
    let bytes: Vec<u8> = (0..12 << 20).map(|n| (n % 253) as u8).collect();
    std::fs::write(&file, &bytes).unwrap();
    rig.store.take_log();
    rig.store.fail_every(2);
    rig.bucket.put(&path("odd"), Bytes::new()).await.unwrap();
    assert_eq!(rig.bucket.put_file(&path("f"), &file).await.unwrap(), bytes.len() as u64);
    rig.store.fail_every(0);
    assert!(rig.store.take_log().iter().filter(|l| l.starts_with("upload")).count() >= 1);
    assert!(rig.bucket.get(&path("f"), 20 << 20).await.unwrap() == bytes);
}

#[tokio::test]
async fn copy_is_visible_only_if_the_source_is_intact() {
    let (source, path) = (rig(2, 60).bucket, ObjectPath::from_parts(["file"]));
    // The larger object needs three parts.
    for size in [1000, 11 << 20] {
        let bytes: Bytes = (0..size).map(|n| (n % 251) as u8).collect();
        source.put(&path, bytes.clone()).await.unwrap();
        let crc32c = crc32c::crc32c(&bytes);
        let intact = CopySource { bucket: &source, path: &path, size, crc32c: Some(crc32c) };
        let absent = ObjectPath::from_parts(["absent"]);
        let damaged = [
            (CopySource { crc32c: Some(!crc32c), ..intact }, ErrorKind::Corrupt),
            (CopySource { size: size + 1, ..intact }, ErrorKind::Corrupt),
            (CopySource { path: &absent, ..intact }, ErrorKind::NotFound),
        ];
        let destination = rig(2, 60).bucket;
        for (source, kind) in damaged {
            assert_eq!(destination.copy(source, &path).await.unwrap_err().kind(), kind);
            assert!(destination.head(&path).await.unwrap_err().is_not_found());
        }
        destination.copy(intact, &path).await.unwrap();
        assert!(destination.get(&path, size).await.unwrap() == bytes);
    }
}
