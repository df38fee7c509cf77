//! Tests for the number of requests and sequential round trips of cold reads. Tokio's clock is paused
//! and only the bucket takes time, so the elapsed time counts round trips exactly.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use futures::future::join_all;
use object_store::memory::InMemory;
use tokio::time::Instant;
use varve_block::{BlockEntry, BlockReader, BlockSpec, BlockWriter};
use varve_bucket::catalog::Cause;
use varve_bucket::{Bucket, CacheConfig, Catalog, CatalogConfig, Change, FileCache, paths};
use varve_model::rollup::{Resolution, Rollup, RollupNeeds};
use varve_model::{DAY_MS, FloatSamples, Labels, Matcher, TenantId, TimeRange};
use varve_runtime::config::ByteSize;
use varve_testkit::FaultyStore;
use xxhash_rust::xxh3::xxh3_64;

use crate::common::{START_MS, catalog, clock, cut, new_id, over, shipment, tenant};

const LATENCY: Duration = Duration::from_millis(30);
const DAY: TimeRange = TimeRange { start: 0, end: DAY_MS };

fn store_and_bucket() -> (FaultyStore, Bucket) {
    let store = FaultyStore::new(Arc::new(InMemory::new()));
    (store.clone(), over(Arc::new(store)))
}

/// Runs `read`, and returns its number of sequential round trips and its number of requests.
async fn cost(store: &FaultyStore, read: impl Future<Output = ()>) -> (u128, usize) {
    store.delay(LATENCY);
    store.take_log();
    let started = Instant::now();
    Box::pin(read).await;
    (started.elapsed().as_millis() / LATENCY.as_millis(), store.take_log().len())
}

/// Uploads a block of 600 series with incompressible labels and values. Groups of four series share
/// their timestamps.
async fn upload_day(bucket: &Bucket, resolution: Resolution) -> BlockEntry {
    let noise = |a: i64, b: i64| xxh3_64(&(a << 32 | b).to_le_bytes());
    let dir = tempfile::tempdir().unwrap();
    let mut spec = BlockSpec::new(new_id(START_MS), tenant(), DAY);
    spec.resolution = resolution;
    let mut writer = BlockWriter::create(dir.path(), spec).unwrap();
    for i in 0..600 {
        let (pod, uid): (_, String) =
            (format!("{i:03}"), (0..8).map(|n| noise(n, i).to_string()).collect());
        let labels = Labels::from_pairs([("__name__", "m"), ("pod", &pod), ("uid", &uid)]).unwrap();
        let mut floats = FloatSamples::default();
        for n in 0..120 {
            let time = n * 720_000 + 1 + (noise(i / 4, n) % 500_000) as i64;
            floats.push(time, noise(i, n) as f64, 0);
        }
        if resolution == Resolution::Raw {
            writer.push(&labels, floats, Default::default(), &[]).unwrap();
        } else {
            let mut rollup = Rollup::default();
            rollup.extend(resolution, &floats, &Default::default());
            writer.push_rollup(&labels, rollup, floats.times).unwrap();
        }
    }
    let entry = writer.finish().unwrap().entry;
    for name in entry.files.keys() {
        let bytes = fs::read(dir.path().join(name)).unwrap();
        bucket.put(&paths::block_file(&tenant(), entry.id, name), bytes.into()).await.unwrap();
    }
    entry
}

/// Selects one series from a block with a new reader.
async fn select_one(cache: &FileCache, block: &BlockEntry, range: TimeRange) {
    let reader = BlockReader::new(block.clone(), Arc::new(cache.files(&tenant(), block)));
    let matchers = vec![Matcher::equal("__name__", "m"), Matcher::equal("pod", "300")];
    let count = |count, batch: usize| async move { Ok(count + batch) };
    let found = match block.resolution {
        0 => reader.select(matchers, range).map_ok(|b| b.len()).try_fold(0, count).await,
        _ => {
            let needs = RollupNeeds { samples: true, sum: true, max: true, ..Default::default() };
            let batches = reader.select_rollups(matchers, range, needs);
            batches.map_ok(|b| b.len()).try_fold(0, count).await
        }
    };
    assert_eq!(found.unwrap(), 1);
}

/// Opens a cache whose pages are so small that most files need several requests.
async fn small_page_cache(bucket: &Bucket) -> FileCache {
    let config = CacheConfig { page_size: ByteSize(4096), ..CacheConfig::default() };
    FileCache::open(bucket.clone(), config).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn select_needs_three_round_trips_and_two_after_the_warm_up() {
    for resolution in [Resolution::Raw, Resolution::Hour] {
        let (store, bucket) = store_and_bucket();
        let blocks = [upload_day(&bucket, resolution).await];
        for range in [DAY, TimeRange::new(0, DAY_MS / 2)] {
            let cache = small_page_cache(&bucket).await;
            let cold = cost(&store, select_one(&cache, &blocks[0], range)).await;
            assert_eq!(cold.0, 3, "{resolution:?} {range:?}");
            assert_eq!(cost(&store, select_one(&cache, &blocks[0], range)).await, (0, 0));

            let (cache, tenant) = (small_page_cache(&bucket).await, tenant());
            let warm_up = |budget| {
                let warm_up = cache.warm_up(&tenant, &blocks, budget);
                cost(&store, async { warm_up.await.unwrap() })
            };
            assert_eq!(warm_up(0).await, (0, 0));
            let (round_trips, footers) = warm_up(1 << 20).await;
            assert_eq!(round_trips, 1);
            assert_eq!(warm_up(1 << 20).await, (0, 0));
            let warm = cost(&store, select_one(&cache, &blocks[0], range)).await;
            assert_eq!(warm.0, 2, "{resolution:?} {range:?}");
            // Each file needs one more request, and `samples.parquet` may need two.
            assert!(warm.1 <= footers + 1, "{resolution:?} {range:?}: {warm:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn warmed_footers_of_a_replaced_block_are_fetched_again() {
    let (_, bucket) = store_and_bucket();
    let block = upload_day(&bucket, Resolution::Raw).await;
    let path = paths::block_file(&tenant(), block.id, "samples.parquet");
    let intact = bucket.get(&path, u64::MAX).await.unwrap();
    bucket.put(&path, vec![0; intact.len()].into()).await.unwrap();
    let cache = small_page_cache(&bucket).await;
    cache.warm_up(&tenant(), std::slice::from_ref(&block), u64::MAX).await.unwrap();
    bucket.put(&path, intact).await.unwrap();
    select_one(&cache, &block, DAY).await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_queries_share_one_check_of_the_catalog() {
    let ((store, bucket), clock, tenant) = (store_and_bucket(), clock(), tenant());
    let (writer, reader) = (catalog(&bucket, &clock), catalog(&bucket, &clock));
    writer.commit(&tenant, shipment(&bucket, &clock, cut(0, 0, 0)).await).await.unwrap();
    reader.newest(&tenant).await.unwrap();
    clock.advance(Duration::from_secs(1));
    let panels = async {
        for snapshot in join_all((0..40).map(|_| reader.newest(&tenant))).await {
            assert_eq!(snapshot.unwrap().version(), 1);
        }
    };
    assert_eq!(cost(&store, panels).await, (1, 1));
}

#[tokio::test(start_paused = true)]
async fn leaves_on_disk_are_used_only_if_they_are_intact_and_in_the_bucket() {
    let ((store, bucket), clock, tenant) = (store_and_bucket(), clock(), tenant());
    let writer = catalog(&bucket, &clock);
    for window in 0..5 {
        writer.commit(&tenant, shipment(&bucket, &clock, cut(0, window, 0)).await).await.unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    // Returns the number of blocks that a new process finds, and the number of leaves that it fetches.
    let restart = async |dir: &Path| {
        let catalog = catalog(&bucket, &clock);
        catalog.keep_leaves_in(dir.to_owned());
        store.take_log();
        let blocks = catalog.warm_up(&tenant, u64::MAX).await.map(|blocks| blocks.len()).ok();
        // A paused clock advances only after the files have been written.
        tokio::time::sleep(LATENCY).await;
        let is_leaf = |call: &&String| call.starts_with("get ") && call.contains("/leaf/");
        (blocks, store.take_log().iter().filter(is_leaf).count())
    };
    assert_eq!(restart(dir.path()).await, (Some(5), 5));
    assert_eq!(restart(dir.path()).await, (Some(5), 0));

    let files = fs::read_dir(dir.path().join("team-a.leaves")).unwrap();
    let files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    fs::write(&files[0], "junk").unwrap();
    fs::copy(&files[2], &files[1]).unwrap();
    assert_eq!(restart(dir.path()).await, (Some(5), 2));

    writer.commit(&tenant, shipment(&bucket, &clock, cut(1, 0, 0)).await).await.unwrap();
    assert_eq!(restart(dir.path()).await, (Some(6), 1));

    for leaf in bucket.list(&paths::leaves(&tenant)).await.unwrap() {
        bucket.delete(&leaf.path).await.unwrap();
    }
    assert_eq!(restart(dir.path()).await.0, None);
}

#[tokio::test(start_paused = true)]
async fn leaves_of_emptied_windows_do_not_accumulate_on_disk() {
    for is_committer in [true, false] {
        let ((_, bucket), clock, tenant) = (store_and_bucket(), clock(), tenant());
        let (dir, writer) = (tempfile::tempdir().unwrap(), catalog(&bucket, &clock));
        let querier = if is_committer { writer.clone() } else { catalog(&bucket, &clock) };
        querier.keep_leaves_in(dir.path().to_owned());
        let mut previous = Vec::new();
        for window in 0..10 {
            let change = shipment(&bucket, &clock, cut(0, window, 0)).await;
            let expired = std::mem::replace(&mut previous, change.add.clone());
            writer.commit(&tenant, change).await.unwrap();
            if window > 0 {
                writer.commit(&tenant, Change::remove(Cause::Retention, &expired)).await.unwrap();
            }
            if !is_committer {
                querier.refresh(&tenant).await.unwrap().all_blocks().await.unwrap();
            }
            // A paused clock advances only after the files have been written.
            tokio::time::sleep(LATENCY).await;
        }
        let files = fs::read_dir(dir.path().join("team-a.leaves")).unwrap().count();
        assert!((1..=2).contains(&files), "{files} files");
    }
}

#[tokio::test(start_paused = true)]
async fn catalog_directory_stays_within_its_size_limit() {
    let ((_, bucket), clock, tenant) = (store_and_bucket(), clock(), tenant());
    let dir = tempfile::tempdir().unwrap();
    let (removed, version) = (dir.path().join("removed.leaves"), dir.path().join("b.json.zst"));
    fs::create_dir(&removed).unwrap();
    fs::write(removed.join("0.json.zst"), vec![0; 1 << 20]).unwrap();
    fs::write(&version, "a last known version").unwrap();
    let config = CatalogConfig { disk_cache_size: ByteSize(32 << 10), ..CatalogConfig::default() };
    let querier = Catalog::open(bucket.clone(), clock.clone(), config).unwrap();
    querier.keep_leaves_in(dir.path().to_owned());
    // A paused clock advances only after the file operations have finished.
    tokio::time::sleep(LATENCY).await;
    assert!(!removed.exists());
    for window in 0..20 {
        querier.commit(&tenant, shipment(&bucket, &clock, cut(0, window, 0)).await).await.unwrap();
        tokio::time::sleep(LATENCY).await;
        // Each file occupies 4 KiB.
        let files = fs::read_dir(dir.path().join("team-a.leaves")).unwrap().count();
        assert!((1..8).contains(&files), "{files} files");
    }
    assert!(version.exists());
}

#[tokio::test(start_paused = true)]
async fn warm_up_reads_only_the_newest_leaves_that_fit_its_budget() {
    let ((store, bucket), clock, tenant) = (store_and_bucket(), clock(), tenant());
    let (writer, mut newest_first) = (catalog(&bucket, &clock), Vec::new());
    for window in 0..20 {
        let change = shipment(&bucket, &clock, cut(0, window, 0)).await;
        newest_first.push(change.add[0].id);
        writer.commit(&tenant, change).await.unwrap();
    }
    store.take_log();
    let blocks = catalog(&bucket, &clock).warm_up(&tenant, 18 << 10).await.unwrap();
    assert_eq!(blocks.iter().map(|block| block.id).collect::<Vec<_>>(), newest_first[..4]);
    assert_eq!(store.take_log().iter().filter(|call| call.contains("/leaf/")).count(), 4);
}

#[tokio::test(start_paused = true)]
async fn warm_up_of_many_tenants_is_limited_to_the_queried_tenants() {
    let ((_, bucket), clock) = (store_and_bucket(), clock());
    let catalog = catalog(&bucket, &clock);
    let tenants: Vec<_> = (100..200).map(|n| TenantId::new(&format!("t{n}")).unwrap()).collect();
    let create = async |tenants: &[TenantId]| {
        for tenant in tenants {
            bucket.put(&paths::hint(tenant), "{}".into()).await.unwrap();
        }
    };
    let record_queries = async |tenants: &[TenantId]| {
        for tenant in tenants {
            bucket.put(&paths::queried(tenant).join("1.json"), "{}".into()).await.unwrap();
        }
    };
    create(&tenants[..2]).await;
    assert_eq!(catalog.tenants_to_warm_up().await.unwrap(), tenants[..2]);
    create(&tenants).await;
    record_queries(&tenants[97..]).await;
    assert_eq!(catalog.tenants_to_warm_up().await.unwrap(), tenants[97..]);
    record_queries(&tenants).await;
    assert_eq!(catalog.tenants_to_warm_up().await.unwrap().len(), 64);
}
