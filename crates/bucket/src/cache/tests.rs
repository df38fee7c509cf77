//! Tests for the block file cache: which requests it makes, and that it stays correct across
//! restarts.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use proptest::prelude::*;
use varve_block::{BlockEntry, BlockFiles};
use varve_model::{ErrorKind, TenantId};
use varve_runtime::config::ByteSize;
use varve_testkit::FaultyStore;

use super::*;
use crate::{BucketConfig, Metrics, paths};

const PAGE: u64 = 4096;
const SIZE: u64 = 10 * PAGE + 123;

struct Fixture {
    store: FaultyStore,
    bucket: Bucket,
    bytes: Vec<u8>,
    entry: BlockEntry,
}

fn tenant() -> TenantId {
    TenantId::anonymous()
}

/// Returns the entry of a block with a single file, `f`.
fn entry() -> BlockEntry {
    let json = r#"{"id":"01ARZ3NDEKTSV4RRFFQ69G5FAV","range":{"start":0,"end":7200000},
        "min_time":1,"max_time":2,"min_hash":0,"max_hash":9,"level":0,"resolution":0,
        "sources":[],"term":0,"index":0,"partition":0,"cut":0,"created_ms":0,"series":0,
        "version":4,"born":0,"samples":0,"min_name":"","max_name":"",
        "files":{"f":{"size":41083,"footer_len":0,"footer_crc32c":0}}}"#;
    serde_json::from_str(json).unwrap()
}

async fn rig() -> Fixture {
    let store = FaultyStore::new(Arc::new(InMemory::new()));
    let config = BucketConfig { max_retries: 0, ..BucketConfig::default() };
    let bucket = Bucket::from_store(Arc::new(store.clone()), &config, Metrics::default());
    let bytes: Vec<u8> = (0..SIZE).map(|n| (n * 7 % 251) as u8).collect();
    let entry = entry();
    let path = paths::block_file(&tenant(), entry.id, "f");
    store.put(path.inner(), bytes.clone().into()).await.unwrap();
    store.take_log();
    Fixture { store, bucket, bytes, entry }
}

async fn cache(bucket: &Bucket, config: CacheConfig) -> FileCache {
    FileCache::open(bucket.clone(), config).await.unwrap()
}

fn small() -> CacheConfig {
    CacheConfig {
        page_size: ByteSize(PAGE),
        max_fetch_size: ByteSize(4 * PAGE),
        ..CacheConfig::default()
    }
}

#[tokio::test]
async fn adjacent_pages_are_fetched_in_one_request() {
    let rig = rig().await;
    let files = cache(&rig.bucket, small()).await.files(&tenant(), &rig.entry);
    let read = async |range: Range<u64>| {
        let got = files.read("f", range.clone()).await.unwrap();
        assert_eq!(got, rig.bytes[range.start as usize..range.end as usize], "{range:?}");
        rig.store.take_log().len()
    };
    assert_eq!(read(5000..5010).await, 1);
    assert_eq!(read(4096..8192).await, 0);
    // Pages 0, 2 and 3 are missing around page 1.
    assert_eq!(read(0..4 * PAGE).await, 2);
    // Seven pages are missing, and one request fetches at most four.
    assert_eq!(read(4 * PAGE..SIZE).await, 2);
    assert_eq!(read(0..SIZE).await, 0);
    assert_eq!(read(SIZE..SIZE).await, 0);
    assert!(rig.bucket.metrics().cache_fetched_bytes.get() == SIZE);
}

#[tokio::test]
async fn concurrent_readers_share_one_fetch() {
    let rig = rig().await;
    let files = cache(&rig.bucket, small()).await.files(&tenant(), &rig.entry);
    let mut gate = rig.store.hold_call("get ");
    let first = tokio::spawn({
        let files = files.clone();
        async move { files.read("f", 0..SIZE).await }
    });
    gate.arrived().await;
    let others = (0..20u64).map(|n| {
        let files = files.clone();
        async move { files.read("f", n * 1000..n * 1000 + 5000).await.unwrap() }
    });
    let (_, got) = tokio::join!(
        async {
            // Cancel the reader that started the fetch.
            tokio::task::yield_now().await;
            first.abort();
            gate.open();
        },
        futures::future::join_all(others)
    );
    for (n, bytes) in got.iter().enumerate() {
        assert_eq!(bytes, &rig.bytes[n * 1000..n * 1000 + 5000]);
    }
    assert_eq!(rig.store.take_log().len(), 3);
}

#[tokio::test]
async fn errors_are_returned_and_not_cached() {
    let rig = rig().await;
    let files = cache(&rig.bucket, small()).await.files(&tenant(), &rig.entry);
    rig.store.outage(true);
    let error = files.read("f", 0..10).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    rig.store.outage(false);
    assert_eq!(files.read("f", 0..10).await.unwrap(), rig.bytes[..10]);
    let check = async |file: &str, range: Range<u64>, kind: ErrorKind| {
        assert_eq!(files.read(file, range).await.unwrap_err().kind(), kind);
    };
    check("g", 0..1, ErrorKind::NotFound).await;
    check("f", 0..SIZE + 1, ErrorKind::Corrupt).await;
    #[expect(
        clippy::reversed_empty_ranges,
        reason = "the test passes an invalid range on purpose"
    )]
    check("f", 9..3, ErrorKind::Corrupt).await;
    // The object is shorter than the size in its entry.
    let path = paths::block_file(&tenant(), rig.entry.id, "f");
    rig.store.put(path.inner(), vec![0; 100].into()).await.unwrap();
    check("f", 5 * PAGE..5 * PAGE + 1, ErrorKind::Corrupt).await;
    check("f", SIZE - 1..SIZE, ErrorKind::Corrupt).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wipe_leaves_no_page_of_the_tenant_and_the_cache_stays_usable() {
    let (rig, dir) = (rig().await, tempfile::tempdir().unwrap());
    let disk_dir = Some(dir.path().to_owned());
    let config = CacheConfig { disk_dir, disk_size: ByteSize(16 << 20), ..small() };
    let cache = cache(&rig.bucket, config).await;
    let files = cache.files(&tenant(), &rig.entry);
    let is_on_disk = || {
        let paths = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut contents = paths.map(|path| std::fs::read(path).unwrap());
        contents.any(|content| content.windows(16).any(|bytes| bytes == &rig.bytes[..16]))
    };
    for _ in 0..2 {
        assert_eq!(files.read("f", 0..SIZE).await.unwrap(), rig.bytes);
        assert_eq!(rig.store.take_log().len(), 3, "all pages are fetched");
        cache.0.pages.storage().wait().await;
        assert!(is_on_disk());
        cache.wipe(&[tenant()]).await.unwrap();
        assert!(!is_on_disk());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_cache_survives_restart() {
    let rig = rig().await;
    let dir = tempfile::tempdir().unwrap();
    let config = CacheConfig {
        memory_size: ByteSize(1 << 20),
        disk_dir: Some(dir.path().join("a/b")),
        disk_size: ByteSize(64 << 20),
        ..small()
    };
    let first = cache(&rig.bucket, config.clone()).await;
    first.files(&tenant(), &rig.entry).read("f", 0..SIZE).await.unwrap();
    first.close().await;
    drop(first);
    rig.store.outage(true);
    let second = cache(&rig.bucket, config).await;
    let got = second.files(&tenant(), &rig.entry).read("f", 0..SIZE).await.unwrap();
    assert_eq!(got, rig.bytes);
    assert!(rig.bucket.metrics().cache_pages.with_label_values(&["disk"]).get() > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn warmed_footer_survives_a_crash_and_a_discarded_footer_is_fetched_again() {
    let mut rig = rig().await;
    rig.entry.files.values_mut().for_each(|file| file.footer_len = 100);
    let (dir, footer) = (tempfile::tempdir().unwrap(), SIZE - 100..SIZE);
    let disk_dir = Some(dir.path().to_owned());
    let config = CacheConfig { disk_dir, disk_size: ByteSize(64 << 20), ..small() };
    let first = cache(&rig.bucket, config.clone()).await;
    first.warm_up(&tenant(), std::slice::from_ref(&rig.entry), PAGE).await.unwrap();
    std::mem::forget(first);
    assert_eq!(rig.store.take_log().len(), 1);
    let files = cache(&rig.bucket, config).await.files(&tenant(), &rig.entry);
    for requests in [0, 1, 1, 1] {
        assert_eq!(
            files.read("f", footer.clone()).await.unwrap(),
            rig.bytes[SIZE as usize - 100..]
        );
        assert_eq!(rig.store.take_log().len(), requests);
        files.discard("f", footer.clone());
    }
}

#[tokio::test]
async fn small_file_is_fetched_whole() {
    let rig = rig().await;
    let config = CacheConfig { page_size: ByteSize(3 * PAGE), ..CacheConfig::default() };
    let files = cache(&rig.bucket, config).await.files(&tenant(), &rig.entry);
    assert_eq!(files.read("f", SIZE - 9..SIZE).await.unwrap(), rig.bytes[SIZE as usize - 9..]);
    assert_eq!(files.read("f", 0..SIZE).await.unwrap(), rig.bytes);
    assert_eq!(rig.store.take_log().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn queued_fetch_of_a_canceled_reader_makes_no_request() {
    let rig = rig().await;
    let config = CacheConfig { max_concurrent_fetches: 1, ..small() };
    let files = cache(&rig.bucket, config).await.files(&tenant(), &rig.entry);
    rig.store.delay(Duration::from_secs(2));
    let canceled = tokio::time::timeout(Duration::from_secs(1), files.read("f", 0..SIZE));
    assert!(canceled.await.is_err());
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(rig.store.take_log().len(), 1);
    assert_eq!(files.read("f", 0..SIZE).await.unwrap(), rig.bytes);
    assert_eq!(rig.store.take_log().len(), 2);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn random_concurrent_reads_return_correct_bytes(
        reads in prop::collection::vec((0..=SIZE, 0..=SIZE), 1..20),
        fetch in 1..6u64,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let rig = rig().await;
            // Use so little memory that pages are evicted.
            let config = CacheConfig {
                memory_size: ByteSize(40_000),
                max_fetch_size: ByteSize(fetch * PAGE),
                ..small()
            };
            let files = cache(&rig.bucket, config).await.files(&tenant(), &rig.entry);
            let all = reads.iter().map(|(a, b)| {
                let (files, range) = (files.clone(), *a.min(b)..*a.max(b));
                async move { (range.clone(), files.read("f", range).await.unwrap()) }
            });
            for (range, got) in futures::future::join_all(all).await {
                assert_eq!(got, rig.bytes[range.start as usize..range.end as usize]);
            }
        });
    }
}
