//! Tests for how many requests and bytes a block reader needs, and for how it reports object
//! storage errors.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use varve_block::{BlockError, BlockFiles, BlockReader, LocalFiles, ReaderPool};
use varve_model::{ErrorKind, HashRange, Matcher, TimeRange};

use crate::common;
use crate::common::{WINDOW, floats, labels, query, select, write};

/// A `BlockFiles` implementation that counts requests and bytes. The request with number `fail`
/// (counted from 1) returns an error.
struct CountingFiles {
    files: LocalFiles,
    requests: AtomicU64,
    bytes: AtomicU64,
    fail: u64,
}

impl CountingFiles {
    fn new(dir: &std::path::Path, fail: u64) -> Arc<Self> {
        let (requests, bytes) = Default::default();
        Arc::new(Self { files: LocalFiles::new(dir), requests, bytes, fail })
    }

    /// Returns the number of requests and bytes since the last call.
    fn take(&self) -> (u64, u64) {
        (self.requests.swap(0, Ordering::Relaxed), self.bytes.swap(0, Ordering::Relaxed))
    }
}

#[async_trait]
impl BlockFiles for CountingFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> varve_block::Result<Bytes> {
        if self.requests.fetch_add(1, Ordering::Relaxed) + 1 == self.fail {
            return Err(BlockError::read(file, ErrorKind::Unavailable, "slow down"));
        }
        self.bytes.fetch_add(range.end - range.start, Ordering::Relaxed);
        self.files.read(file, range).await
    }
}

/// Returns a pseudo-random, incompressible value.
fn noise(seed: i64) -> f64 {
    let x = (seed as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    f64::from_bits((x ^ (x >> 29)) >> 2)
}

#[test]
fn selective_reads_fetch_a_small_part_of_the_block() {
    let times: Vec<i64> = (1..30).map(|t| t * 200_000).collect();
    let mut inputs = Vec::new();
    for i in 0..40_000i64 {
        let (name, pod) = (format!("metric_{:03}", i / 400), format!("pod-{:04}", i % 400));
        let labels = labels(&[("__name__", &name), ("job", "x"), ("pod", &pod)]);
        inputs.push(floats(labels, &times, |t| noise(t * 40_000 + i)));
    }
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut inputs);
    let files = CountingFiles::new(dir.path(), 0);
    let reader = BlockReader::new(block.entry.clone(), files.clone());
    let size = block.entry.size();

    let one = [Matcher::equal("__name__", "metric_050"), Matcher::equal("pod", "pod-0007")];
    assert_eq!(select(&reader, &one, WINDOW).expect("select").len(), 1);
    let (requests, bytes) = files.take();
    assert!(size > 8 << 20, "block of {size} bytes is too small for this test");
    // The reader fetches three footers, and then pages of the series, samples and timestamps files.
    assert!(requests <= 8, "{requests} requests for one series");
    assert!(bytes < size / 3, "{bytes} of {size} bytes for one series");

    assert_eq!(select(&reader, &one[..1], WINDOW).expect("select").len(), 400);
    let (requests, bytes) = files.take();
    assert!(requests <= 5, "{requests} requests for one metric with cached footers");
    assert!(bytes < size / 4, "{bytes} of {size} bytes for one metric with cached footers");

    let none = [Matcher::equal("__name__", "metric_0500")];
    assert_eq!(select(&reader, &none, WINDOW).expect("select").len(), 0);
    let before = [Matcher::equal("__name__", "a")];
    assert_eq!(select(&reader, &before, WINDOW).expect("select").len(), 0);
    let early = TimeRange::new(0, 199_999);
    assert_eq!(select(&reader, &one, early).expect("select").len(), 0);
    let (_, bytes) = files.take();
    assert!(bytes < size / 8, "{bytes} of {size} bytes for empty selects");
}

#[test]
fn repeated_select_does_not_fetch_unused_timestamp_vectors() {
    // The two metrics of each pod share a vector of about 3 kB.
    // The selected pods use the first and the last vectors.
    let series = |i: i64| {
        let (name, pod) = (["a", "b"][i as usize % 2], i / 2);
        let jitter = |t: i64| (noise(t * 2000 + pod).to_bits() % 4000) as i64;
        let times: Vec<i64> = (1..1700).map(|t| t * 4096 + jitter(t)).collect();
        let (pod, is_selected) = (format!("{pod:04}"), !(150..1450).contains(&pod));
        let group = if is_selected { "selected" } else { "other" };
        floats(labels(&[("__name__", name), ("pod", &pod), ("zone", group)]), &times, |_| 1.0)
    };
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut (0..3200).map(series).collect::<Vec<_>>());
    let (pool, files) = (Arc::new(ReaderPool::new(1 << 30)), CountingFiles::new(dir.path(), 0));
    let reader = BlockReader::with_pool(pool, block.entry.clone(), files.clone());
    let fetched = || {
        let selected = select(&reader, &[Matcher::equal("zone", "selected")], WINDOW);
        assert_eq!(selected.expect("select").len(), 600);
        files.take().1
    };
    fetched();
    let bytes = fetched() + fetched();
    assert!(bytes < block.entry.size() / 4, "{bytes} of {} bytes", block.entry.size());
}

#[test]
fn store_errors_propagate_unchanged_and_end_the_stream() {
    let mut inputs: Vec<_> = (0..100)
        .map(|i| floats(labels(&[("__name__", "m"), ("i", &i.to_string())]), &[1, 2], |_| 1.0))
        .collect();
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut inputs);
    let mut fail = 1;
    loop {
        let reader = BlockReader::new(block.entry.clone(), CountingFiles::new(dir.path(), fail));
        let results: Vec<_> = common::run(reader.select(Vec::new(), WINDOW).collect());
        let Some(error) = results.iter().find_map(|r| r.as_ref().err()) else {
            break;
        };
        assert_eq!(error.kind(), ErrorKind::Unavailable, "request {fail}: {error}");
        assert!(error.to_string().ends_with("slow down"), "{error}");
        assert!(results.last().is_some_and(Result::is_err), "stream continued after the error");
        // The failure is not cached, so a retry succeeds.
        assert_eq!(query(&reader, &[], WINDOW).expect("query").len(), 100);
        fail += 1;
    }
    assert!(fail > 4, "only {fail} requests were made");
}

#[test]
fn readers_cache_only_the_pages_that_queries_need_within_their_budget() {
    let series = |i: usize| {
        let (name, pod) = (format!("metric_{:03}", i / 400), format!("pod-{:04}", i % 400));
        floats(labels(&[("__name__", &name), ("pod", &pod)]), &[1000], |_| i as f64)
    };
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut (0..40_000).map(series).collect::<Vec<_>>());
    let open = |pool: &Arc<ReaderPool>| {
        BlockReader::with_pool(
            Arc::clone(pool),
            block.entry.clone(),
            CountingFiles::new(dir.path(), 0),
        )
    };
    let count = |reader: &BlockReader, name: &str, value: &str| {
        select(reader, &[Matcher::equal(name, value)], WINDOW).expect("select").len()
    };

    let pool = Arc::new(ReaderPool::new(1 << 30));
    let reader = open(&pool);
    let memory_after = |name, value, expected| {
        (0..3).for_each(|_| assert_eq!(count(&reader, name, value), expected));
        pool.memory()
    };
    let footers = memory_after("__name__", "missing", 0);
    let one_metric = memory_after("__name__", "metric_050", 400) - footers;
    let all_metrics = memory_after("pod", "pod-0007", 100) - footers;
    assert!(
        footers < 200 << 10 && one_metric * 4 < all_metrics,
        "{footers} {one_metric} {all_metrics}"
    );
    drop(reader);
    pool.purge();
    assert_eq!(pool.memory(), 0);

    let limit = 2 * all_metrics;
    let pool = Arc::new(ReaderPool::new(limit));
    let readers: Vec<_> = (0..6).map(|_| open(&pool)).collect();
    for reader in readers.iter().cycle().take(12) {
        assert_eq!(count(reader, "pod", "pod-0007"), 100);
        assert!(pool.memory() <= limit, "{} of {limit} bytes", pool.memory());
    }
}

#[test]
fn scans_of_one_request_take_turns_while_the_budget_is_exhausted() {
    let series = |i: usize| floats(labels(&[("id", &format!("{i:0100}"))]), &[1000], |_| 1.0);
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut (0..10_000).map(series).collect::<Vec<_>>());
    for (limit, waits) in [(1 << 20, true), (16 << 20, false)] {
        let pool = Arc::new(ReaderPool::new(limit));
        let open = |_| {
            let files = CountingFiles::new(dir.path(), 0);
            BlockReader::with_pool(Arc::clone(&pool), block.entry.clone(), files)
        };
        let mut readers = [0, 1, 2].map(open);
        BlockReader::share_request(&mut readers[..2]);
        BlockReader::share_request(&mut readers[2..]);
        let [mut first, mut second, other] = readers.each_ref().map(|r| r.series(Vec::new(), 0));
        let count = |stream| {
            let batches: Vec<Vec<_>> =
                common::run(TryStreamExt::try_collect(stream)).expect("scan");
            batches.concat().len()
        };
        common::run(first.try_next()).expect("scan");
        assert!(pool.memory() > 1_000_000, "the dictionary is charged: {}", pool.memory());
        assert_eq!(second.try_next().now_or_never().is_none(), waits);
        assert_eq!(count(other), 10_000, "another request does not wait");
        drop(first);
        assert!(count(second) > 0);
        assert!(pool.memory() < 100_000, "{}", pool.memory());
    }
}

#[test]
fn shard_reads_each_page_about_once() {
    let series = |i: i64| {
        let (name, pod) = (format!("metric_{:03}", i / 400), format!("pod-{:04}", i % 400));
        floats(labels(&[("__name__", &name), ("pod", &pod)]), &[1000], |_| noise(i))
    };
    let mut inputs: Vec<_> = (0..40_000).map(series).collect();
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut inputs);
    // The reader scans the files without a budget, and caches their tables with one.
    for limit in [0, 1 << 30] {
        let (pool, files) = (Arc::new(ReaderPool::new(limit)), CountingFiles::new(dir.path(), 0));
        let reader = BlockReader::with_pool(pool, block.entry.clone(), files.clone());
        for (shard, range) in HashRange::ALL.split(4).take(5).enumerate() {
            let found = select(&reader.clone().within(range), &[], WINDOW).expect("select");
            let expected = inputs.iter().map(|i| &i.labels).filter(|l| range.contains(l.hash64()));
            assert!(found.iter().map(|s| &s.labels).eq(expected), "series of shard {range}");
            // The reader fetches a page each time that it decompresses the page.
            let (bytes, size) = (files.take().1, block.entry.size());
            assert!(bytes < size * 3 / 2, "shard {range} read {bytes} of {size} bytes");
            // The first shards fill the caches.
            assert!(shard < 3 || (bytes == 0) == (limit > 0), "shard {range} read {bytes} bytes");
        }
    }
}
